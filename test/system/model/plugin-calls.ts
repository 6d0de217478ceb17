/** The calls of the plugins query, event-stream and coordination that end within their step. */
import type { Query } from '../../../plugins/query/index.ts'
import type { Value } from '../../../runtime/index.ts'
import type { Call, Calls, Draw } from './draw.ts'
import { ANY_TIME, between, rejected } from './expected.ts'
import { type Change, DAY, type Model, type Stored, entryOf, ttlLeft } from './model.ts'
import { listed, writing } from './store-calls.ts'

const fieldOf = ({ value }: Stored): number => (value as { readonly n?: number } | null)?.n ?? NaN

/** A selection, and the keys that it finds in the model. */
function selection(draw: Draw, prefix: string = draw.prefix()) {
  const n = draw.below(5)
  const [fields, accepts] = draw.pick<
    [Pick<Query, 'where' | 'suffix' | 'glob'>, (stored: Stored) => boolean]
  >([
    [{}, () => true],
    [{ where: { path: 'n', gte: n } }, (stored) => fieldOf(stored) >= n],
    [{ where: { not: { path: 'n', eq: n } } }, (stored) => fieldOf(stored) !== n],
    [{ where: { path: [], eq: new Date(5) } }, ({ value }) => value instanceof Date],
    [{ suffix: '1' }, ({ key }) => key.endsWith('1')],
    [{ glob: '*/ü*' }, ({ key }) => key.includes('/ü')],
  ])
  return { input: { prefix, ...fields }, find: (model: Model) => model.list(prefix).filter(accepts) }
}

/** The last change of the key at each revision, newest first. */
function changesOf(model: Model, key: string): Change[] {
  const changes = model.changes.filter((change) => change.key === key)
  return [...new Map(changes.map((change) => [change.revision, change])).values()].reverse()
}

/** The change whose value the key had where the history ends. */
function earliestOf(model: Model, key: string): Change | undefined {
  const change = changesOf(model, key).find(({ revision }) => revision <= model.compacted)
  return change?.type === 'delete' ? undefined : change
}

const LIMIT = 4
const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const LIMITED = ['login/ada', 'login/bob'] as const

/** Marks the entry of `Model.counters` that stands for the block of a counter. */
const BLOCKED = ' blocked'

function limiting(draw: Draw, cost: number, blockFor = 0): Call {
  const [key, algorithm] = [draw.pick(LIMITED), draw.pick(ALGORITHMS)]
  // No watch shows whether a counter has changed, so only a retry can resolve an unknown outcome.
  const write = { ...draw.write(), ...(draw.situation.isDisturbed && { requestId: draw.name }) }
  const options = { limit: LIMIT, window: DAY, algorithm, cost, blockFor, ...write }
  return writing(
    options,
    (db) => db.limit(key, options),
    (model) => {
      const counter = `${key} ${algorithm}`
      const before = model.counters.get(counter) ?? 0
      const wasBlocked = model.counters.has(counter + BLOCKED)
      const ok = cost < 0 || (!wasBlocked && before + Math.max(1, cost) <= LIMIT)
      if (!ok && !wasBlocked && blockFor > 0) model.count(counter + BLOCKED, 1)
      const isBlocked = model.counters.has(counter + BLOCKED)
      const used = ok ? Math.max(0, before + cost) : before
      const isChange = ok && (cost > 0 || (cost < 0 && model.counters.has(counter)))
      // A fixed window goes on when all its units were given back.
      if (isChange) model.count(counter, used > 0 || algorithm === 'fixed-window' ? used : undefined)
      const resetMs = isBlocked || model.counters.has(counter) ? between(1, DAY * 1000) : 0
      return { ok, remaining: isBlocked ? 0 : LIMIT - used, resetMs, used }
    },
  )
}

export const PLUGIN_CALLS: Calls = {
  query(draw) {
    const [{ input, find }, isLoop] = [selection(draw), draw.oneIn(2)]
    const order = draw.pick(['ascending', 'descending'])
    const part = { ...draw.maybe({ limit: draw.below(4) }), ...draw.maybe({ offset: 1 }) }
    return {
      run: (db) => listed(db.query({ ...input, order, ...part }), isLoop),
      expect(model) {
        const found = order === 'ascending' ? find(model) : find(model).reverse()
        return {
          found: found.slice(part.offset).slice(0, part.limit).map(entryOf),
          revision: model.storeRevision,
        }
      },
      isStream: true,
    }
  },

  queryPage(draw) {
    const [{ input, find }, limit, values] = [selection(draw), 1 + draw.below(4), draw.oneIn(2)]
    return {
      run: (db) => db.queryPage({ ...input, limit, values }),
      expect(model) {
        const found = find(model).map((stored) => (values ? stored : { ...stored, value: undefined }))
        const more = found.length > limit
        const next = more && { next: found[limit - 1]!.key }
        return { entries: found.slice(0, limit).map(entryOf), more, ...next, revision: model.storeRevision }
      },
    }
  },

  count(draw) {
    const { input, find } = selection(draw)
    return { run: (db) => db.count(input), expect: (model) => find(model).length }
  },

  // In the table of differences.
  'count with code'(draw) {
    const prefix = draw.prefix()
    const code = draw.pick([{ regex: /1$/ }, { where: (_: unknown, { key }: Stored) => key.endsWith('1') }])
    return {
      run: (db) => db.count({ prefix, ...code }),
      expect: (model) =>
        draw.situation.kind.access === 'node'
          ? model.list(prefix).filter(({ key }) => key.endsWith('1')).length
          : rejected('INVALID_ARGUMENT'),
    }
  },

  explain(draw) {
    const { input, find } = selection(draw)
    return { run: async (db) => (await db.explain(input)).matches, expect: (model) => find(model).length }
  },

  deleteWhere(draw) {
    const [{ input, find }, dryRun, limit] = [selection(draw, draw.group()), draw.oneIn(3), 1 + draw.below(3)]
    return {
      run: (db) => db.deleteWhere({ ...input, dryRun, limit }),
      expect(model) {
        const keys = find(model)
          .slice(0, limit)
          .map(({ key }) => key)
        if (!dryRun) model.commit(keys.map((key) => ({ op: 'delete', key })))
        return {
          deleted: dryRun ? 0 : keys.length,
          matches: keys.length,
          first: keys[0] ?? null,
          last: keys.at(-1) ?? null,
          segments: keys.length === 0 ? [] : [{ prefix: input.prefix, keys: keys.length }],
        }
      },
      isAlone: true,
    }
  },

  history(draw) {
    const [key, limit] = [draw.key(), draw.pick([2, 1000])]
    return {
      run: (db) => db.history({ key, limit }),
      expect(model) {
        const kept = changesOf(model, key).filter(({ revision }) => revision > model.compacted)
        const earliest = kept.length > limit ? undefined : earliestOf(model, key)
        return {
          changes: kept.slice(0, limit).map(({ type, revision, version, value, ttl, requestId, actor }) => ({
            type,
            revision,
            time: ANY_TIME,
            version,
            ...(type !== 'delete' && { value, ttl: ttlLeft(ttl) }),
            ...(requestId !== undefined && { requestId }),
            ...(actor !== undefined && { actor }),
          })),
          current: model.revisionOf(key),
          next: kept.length > limit ? between(kept[limit]!.revision + 1, kept[limit - 1]!.revision) : null,
          oldest: model.compacted,
          ...(earliest && { earliest: { revision: earliest.revision, value: earliest.value } }),
        }
      },
      isAlone: true,
    }
  },

  revert(draw) {
    const key = draw.key()
    const [revision, ttl, ifRevision] = [draw.pastRevision(key), draw.ttl(), draw.revisionOf(key)]
    const options = { key, revision, ttl, ifRevision, ...draw.maybe({ requestId: draw.name }) }
    return writing(
      options,
      (db) => db.revert(options),
      (model) => {
        const isKept = revision > model.compacted || revision === earliestOf(model, key)?.revision
        if (!isKept) return rejected('COMPACTED')
        const change = changesOf(model, key).find((one) => one.revision === revision)
        if (change === undefined || change.type === 'delete') return rejected('INVALID_ARGUMENT')
        const put = { op: 'put', key, value: change.value as Value, ttl } as const
        return model.commitIf(put, ifRevision, ifRevision === 0 ? 'present' : 'changed')
      },
    )
  },

  compactHistory(draw) {
    const { model: now, neededAfter, repeatable } = draw.situation
    const revision = Math.max(now.compacted, Math.min(draw.pastRevision(), neededAfter))
    return {
      async run(db) {
        // The retry of a transaction does not get values that are deleted.
        repeatable.length = 0
        // `unreached` depends on the speed of the machine.
        return (await db.compactHistory({ revision })).revision
      },
      expect(model) {
        model.compacted = revision
        return revision
      },
      isAlone: true,
    }
  },

  limit: (draw) => limiting(draw, draw.pick([0, 1, 1, 2])),

  // Two orders of these calls and others can have equal results, but leave different counters.
  'limit with a negative cost': (draw) => ({ ...limiting(draw, -2), isAlone: true }),

  'limit with blockFor': (draw) => ({ ...limiting(draw, 3, DAY), isAlone: true }),

  'limits.count'(draw) {
    const [key, mode, by] = [
      draw.pick(['mail/ada', 'mail/bob']),
      draw.pick(['add', 'set', 'extend'] as const),
      draw.below(5) - 1,
    ]
    const write = { ...draw.write(), ...(draw.situation.isDisturbed && { requestId: draw.name }) }
    const call = writing(
      write,
      (db) => db.limits.count({ key, mode, by, ttl: DAY, ...write }),
      (model) => {
        const before = model.counters.get(`${key} count`)
        const existed = before !== undefined
        if (!existed && mode === 'extend') return { ok: true, count: 0, resetMs: 0, existed }
        const count = (mode === 'set' ? 0 : (before ?? 0)) + by
        model.count(`${key} count`, count)
        return { ok: true, count, resetMs: between(1, DAY * 1000), existed }
      },
    )
    return { ...call, isAlone: true }
  },

  'limits.list'(draw) {
    const prefix = draw.pick(['login/', 'login/a'])
    return {
      run: (db) => db.limits.list({ prefix }),
      expect: ({ counters }) => ({
        counters: LIMITED.filter((key) => key.startsWith(prefix)).flatMap((key) =>
          ALGORITHMS.flatMap((algorithm) => {
            const used = counters.get(`${key} ${algorithm}`)
            const isBlocked = counters.has(`${key} ${algorithm}${BLOCKED}`)
            if (used === undefined && !isBlocked) return []
            return {
              key,
              algorithm,
              window: DAY,
              used: used ?? 0,
              resetMs: ANY_TIME,
              blockedMs: isBlocked ? between(1, Infinity) : 0,
            }
          }),
        ),
        next: null,
      }),
      isAlone: true,
    }
  },

  'limits.resetPrefix'(draw) {
    const prefix = draw.pick(['login/', 'login/b'])
    const call = writing(
      {},
      (db) => db.limits.resetPrefix({ prefix }),
      (model) => {
        const counters = [...model.counters.keys()].filter((counter) => counter.startsWith(prefix))
        for (const counter of counters) model.count(counter, undefined)
        return { count: new Set(counters.map((counter) => counter.split(' ')[0])).size }
      },
    )
    return { ...call, isAlone: true }
  },

  resetLimit(draw) {
    const [key, options] = [draw.pick(LIMITED), draw.write()]
    const call = writing(
      options,
      (db) => db.resetLimit(key, options),
      (model) => {
        const counters = [...model.counters.keys()].filter((counter) => counter.startsWith(`${key} `))
        for (const counter of counters) model.count(counter, undefined)
        return counters.length > 0
      },
    )
    return { ...call, isAlone: true }
  },
}
