/** The store's own calls. A further call is one more entry: its arguments, how it is made, and what the model does. */
import { isDeepStrictEqual } from 'node:util'
import type { Concord, ConcordError, Store, TxnOperation, Value } from '../../../runtime/index.ts'
import type { Call, Calls, Draw } from './draw.ts'
import { between, rejected, rejectedWith } from './expected.ts'
import { FENCE, type Model, PREFIX, type Stored, type Write, entryOf, sumOf, ttlLeft } from './model.ts'

/** A write that is one command. */
export const writing = (options: Write, run: Call['run'], expect: Call['expect']): Call => ({
  run,
  expect: (model) => model.write(options, () => expect(model)),
  requestId: options.requestId,
})

/** Reads a listing in one of the two ways, with the revision of its view. */
export async function listed(
  entries: AsyncIterable<unknown> & { readonly revision: unknown; toArray(): Promise<unknown[]> },
  isLoop: boolean,
): Promise<object> {
  const found = isLoop ? [] : await entries.toArray()
  if (isLoop) for await (const entry of entries) found.push(entry)
  return { found, revision: entries.revision }
}

const isSmall = (value: unknown): boolean => typeof value === 'number' && value < 5

/** A condition on the value is evaluated before the write, so the guard counts only if the condition holds. */
function ifValue(
  draw: Draw,
  operation: TxnOperation,
  send: (db: Store, options: never) => Promise<unknown>,
): Call {
  const other = draw.value()
  const current = draw.situation.model.keys.get(operation.key)?.value as Value | undefined
  const expected = draw.oneIn(4) || current === undefined ? other : current
  const isFunction = draw.oneIn(2)
  const holds = ({ value }: Stored): boolean =>
    isFunction ? isSmall(value) : isDeepStrictEqual(value, expected)
  const options = { ...draw.write(FENCE), ...(isFunction ? { condition: isSmall } : { expected }) }
  return {
    run: (db) => send(db, options as never),
    expect(model) {
      const stored = model.keys.get(operation.key)
      if (stored !== undefined && holds(stored))
        return model.write(options, () => model.commitIf(operation, stored.revision))
      return model.write({ requestId: options.requestId }, () => model.commitIf(operation, -1))
    },
    requestId: options.requestId,
  }
}

/** Whether an increment is impossible, which refuses the whole transaction. */
const isImpossible = (model: Model, operations: readonly TxnOperation[]): boolean =>
  model
    .clone()
    .commit(operations)
    .some((result) => 'reason' in result)

const reasonOf = ({ details }: ConcordError): unknown => details?.['reason']

const OWN_ERROR = new Error('the function has thrown')

export const STORE_CALLS: Calls = {
  get(draw) {
    const [key, options] = [draw.key(), draw.read()]
    return { run: (db) => db.get(key, options), expect: (model) => model.keys.get(key)?.value }
  },

  getEntry(draw) {
    const [key, options] = [draw.key(), draw.read()]
    return { run: (db) => db.getEntry(key, options), expect: (model) => entryOf(model.keys.get(key)) }
  },

  getMany(draw) {
    const [keys, options] = [draw.some(draw.key), draw.read()]
    return {
      run: (db) => db.getMany(keys, options),
      expect: (model) => keys.map((key) => model.keys.get(key)?.value),
    }
  },

  ttl(draw) {
    const [key, options] = [draw.key(), draw.read()]
    return {
      run: (db) => db.ttl(key, options),
      expect: ({ keys }) => keys.get(key) && ttlLeft(keys.get(key)!.ttl),
    }
  },

  entries(draw) {
    const [prefix, after, isLoop] = [draw.prefix(), draw.key(), draw.oneIn(2)]
    const options = { prefix, ...draw.maybe({ after }), ...draw.read() }
    const isAfter = ({ key }: Stored): boolean =>
      Buffer.from(key).compare(Buffer.from(options.after ?? '')) > 0
    return {
      run: (db) => listed(db.entries(options), isLoop),
      expect: (model) => ({
        found: model.list(prefix).filter(isAfter).map(entryOf),
        revision: model.storeRevision,
      }),
      isStream: true,
    }
  },

  put(draw) {
    const [key, value] = [draw.key(), draw.value()]
    const options = { ...draw.write(), ...draw.maybe({ ttl: draw.ttl() }) }
    return writing(
      options,
      (db) => db.put(key, value, options),
      (model) => model.commit([{ op: 'put', key, value, ttl: options.ttl }])[0],
    )
  },

  delete(draw) {
    const [key, options] = [draw.key(), draw.write()]
    return writing(
      options,
      (db) => db.delete(key, options),
      (model) => model.commit([{ op: 'delete', key }])[0],
    )
  },

  touch(draw) {
    const [key, ttl, options] = [draw.key(), draw.ttl(), draw.write()]
    return writing(
      options,
      (db) => db.touch(key, ttl, options),
      (model) => model.commit([{ op: 'touch', key, ttl }])[0],
    )
  },

  increment(draw) {
    const key = draw.key()
    const options = { ...draw.write(), ...draw.maybe({ by: draw.by() }), ...draw.maybe({ ttl: draw.ttl() }) }
    return writing(
      options,
      (db) => db.increment(key, options),
      (model) => {
        const [result] = model.commit([{ op: 'increment', key, by: options.by, ttl: options.ttl }])
        return 'reason' in result! ? rejected('INVALID_VALUE') : result
      },
    )
  },

  putMany(draw) {
    const items = draw.some(() => ({
      key: draw.key(),
      value: draw.value(),
      ...draw.maybe({ ttl: draw.ttl() }),
    }))
    const options = { ...draw.write(), ...draw.maybe({ ttl: draw.ttl() }) }
    return writing(
      options,
      (db) => db.putMany(items, options),
      (model) => model.commit(items.map((item) => ({ op: 'put', ttl: options.ttl, ...item }))),
    )
  },

  deleteMany(draw) {
    const [keys, options] = [draw.some(draw.key), draw.write()]
    return writing(
      options,
      (db) => db.deleteMany(keys, options),
      (model) => model.commit(keys.map((key) => ({ op: 'delete', key }))),
    )
  },

  touchMany(draw) {
    const [items, options] = [draw.some(() => ({ key: draw.key(), ttl: draw.ttl() })), draw.write()]
    return writing(
      options,
      (db) => db.touchMany(items, options),
      (model) => model.commit(items.map((item) => ({ op: 'touch', ...item }))),
    )
  },

  'putIf by revision'(draw) {
    const [key, value, ifAbsent] = [draw.key(), draw.value(), draw.oneIn(3)]
    const ifRevision = ifAbsent ? 0 : draw.revisionOf(key)
    const options = { ...draw.write(), ...draw.maybe({ ttl: draw.ttl() }) }
    return writing(
      options,
      (db) => db.putIf(key, value, { ...options, ...(ifAbsent ? { ifAbsent } : { ifRevision }) }),
      (model) =>
        model.commitIf(
          { op: 'put', key, value, ttl: options.ttl },
          ifRevision,
          ifRevision === 0 ? 'present' : 'changed',
        ),
    )
  },

  'deleteIf by revision'(draw) {
    const key = draw.key()
    const options = { ...draw.write(), ifRevision: Math.max(1, draw.revisionOf(key)) }
    return writing(
      options,
      (db) => db.deleteIf(key, options),
      (model) => model.commitIf({ op: 'delete', key }, options.ifRevision),
    )
  },

  'putIf by value'(draw) {
    const [key, value, ttl] = [draw.key(), draw.value(), draw.pick([draw.ttl(), undefined])]
    return ifValue(draw, { op: 'put', key, value, ttl }, (db, options: object) =>
      db.putIf(key, value, { ...options, ttl } as never),
    )
  },

  'deleteIf by value'(draw) {
    const key = draw.key()
    return ifValue(draw, { op: 'delete', key }, (db, options) => db.deleteIf(key, options))
  },

  'txn as data'(draw) {
    const compare = draw
      .some(draw.key)
      .slice(2)
      .map((key) => ({ key, revision: draw.revisionOf(key) }))
    const [success, failure, options] = [draw.some(draw.operation), draw.some(draw.operation), draw.write()]
    return writing(
      options,
      (db) => db.txn({ compare, success, failure }, options),
      (model) => {
        const succeeded = compare.every(({ key, revision }) => model.revisionOf(key) === revision)
        const branch = succeeded ? success : failure
        if (isImpossible(model, branch)) return rejected('INVALID_VALUE')
        const before = model.revision
        const results = model.commit(branch)
        return {
          succeeded,
          revision: model.revision === before ? model.storeRevision : model.revision,
          results,
        }
      },
    )
  },

  'txn as a function'(draw) {
    const [from, to, counter] = [draw.key(), draw.key(), draw.key()]
    const [ending, options] = [
      draw.pick(['move', 'move', 'read', 'throw']),
      draw.maybe({ guard: draw.guard() }),
    ]
    return {
      run: (db) =>
        db.txn(async (tx) => {
          const [[value = null], old] = [await tx.getMany<Value>([from]), await tx.get(to)]
          if (ending === 'read') return [value, old]
          const sum = await tx.increment(counter)
          tx.delete(from)
          tx.put(to, value)
          if (ending === 'throw') throw OWN_ERROR
          return [sum, old, await tx.get(to)]
        }, options),
      expect(model) {
        const [value = null, old, count] = [from, to, counter].map(
          (key) => model.keys.get(key)?.value as Value,
        )
        if (ending === 'read') return [value, old]
        const sum = sumOf(count, 1)
        if (typeof sum === 'string') return rejected('INVALID_VALUE')
        if (ending === 'throw') return rejectedWith(OWN_ERROR)
        return model.write(options, () => {
          model.commit([
            { op: 'increment', key: counter },
            { op: 'delete', key: from },
            { op: 'put', key: to, value },
          ])
          return [sum, old, value]
        })
      },
    }
  },

  'with a guard'(draw) {
    const [key, value, guard] = [draw.key(), draw.value(), draw.guard(draw.key())]
    return writing(
      { guard },
      (db) => db.with({ guard }).with({ consistency: 'strong' }).put(key, value),
      (model) => model.commit([{ op: 'put', key, value }])[0],
    )
  },

  'with two guards'(draw) {
    const [key, value, outer, guard] = [draw.key(), draw.value(), draw.guard(), draw.guard(draw.key())]
    return writing(
      { guard: outer },
      (db) => db.with({ guard: outer }).put(key, value, { guard }),
      (model) => model.write({ guard }, () => model.commit([{ op: 'put', key, value }])[0]),
    )
  },

  'a retry'(draw) {
    const { repeatable } = draw.situation
    return repeatable.at(-1 - draw.below(12)) ?? STORE_CALLS['put']!(draw)
  },

  'a burst of writes, in the order of their calls'(draw) {
    const operations = Array.from({ length: 40 }, () => ({ key: draw.key(), value: draw.below(9) }))
    return {
      run: (db) =>
        Promise.all(
          operations.map(({ key, value }) =>
            value < 6 ? db.put(key, value) : db.increment(key).catch(reasonOf),
          ),
        ),
      expect: (model) =>
        operations.flatMap(({ key, value }) =>
          model
            .commit([{ op: value < 6 ? 'put' : 'increment', key, value }])
            .map((result) => ('reason' in result ? result.reason : result)),
        ),
      isAlone: true,
    }
  },

  'many listings at once'(draw) {
    const prefixes = Array.from({ length: 20 }, draw.group)
    return {
      run: (db) => Promise.all(prefixes.map((prefix) => db.entries({ prefix }).toArray())),
      expect: (model) => prefixes.map((prefix) => model.list(prefix).map(entryOf)),
      isAlone: true,
    }
  },

  status: () => ({
    async run(db) {
      const { revision, ready, node, members } = await db.status({ consistency: 'strong' })
      const lists = [members, await db.cluster.members(), await db.cluster.status()]
      return { revision, ready, isMember: lists.every((list) => list.some(({ id }) => id === node.id)) }
    },
    expect: (model) => ({ revision: model.storeRevision, ready: true, isMember: true }),
    isAlone: true,
  }),

  snapshot: () => ({
    run: async (db) => (await db.cluster.snapshot()).revision,
    // It may join a snapshot in progress.
    expect: (model) => between(0, model.upcoming[0]! - 1),
    isAlone: true,
  }),

  // In the table of differences.
  local(draw) {
    const [key, { access }] = [draw.pick([draw.key(), `${PREFIX}none`]), draw.situation.kind]
    return {
      async run(db) {
        const { local } = db as Partial<Concord>
        return local && [local.get(key), local.getEntry(key)]
      },
      expect({ keys }) {
        if (access === 'node') return [keys.get(key)?.value, entryOf(keys.get(key))]
        return access === 'handle' ? rejected('UNSUPPORTED') : undefined
      },
      isAlone: true,
    }
  },
}
