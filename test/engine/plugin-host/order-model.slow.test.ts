// Calls that are not awaited have the results of the same calls one after another, which a `Map` predicts. They run on a
// follower of a simulated cluster. Keys below `u/` may be under a unique index. `SEED=17` repeats one run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, type OperationCall, sleep } from '../../../engine/plugin.ts'
import type { Concord, ConcordError, Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd } from '../../support/node.ts'
import { type RandomInteger, pick, seededIntegers, seeds } from '../../support/seeds.ts'
import { all, call, declared, pluginOf } from './surfaces.ts'

type Call = OperationCall<Context>
/** The index covers `n`. The plugin's hook delays the write by `ms`. */
type Stored = number | { readonly n: number; readonly ms: number }
interface Input {
  key: string
  from: string
  ms: number
}

const INDEX = { name: 'n', prefix: 'u/', path: 'n', unique: true } as const
const KEYS = ['a/0', 'a/1', 'b/0', 'b/1', 'u/a/0', 'u/a/1', 'u/b/0', 'u/b/1']

/** Each indexed key has values of its own, because an operation is not ordered with the calls on other keys. */
const valueFor = (key: string, n: number, ms = 0): Stored =>
  key.startsWith('u/') ? { n: 3 * KEYS.indexOf(key) + (n % 3), ms } : n
const numberIn = (value: unknown = 0): number => Object(value).n ?? value
const successor = ({ key, ms }: Input, value: unknown): Stored => valueFor(key, numberIn(value) + 1, ms)

const input = { key: { type: 'string' }, from: { type: 'string' }, ms: { type: 'integer' } }
const touches = ({ key, from }: Input) => [{ key }, { key: from, isRead: true }]
const writing = (more: object, run: (call: Call, input: Input) => unknown) =>
  declared({ effect: 'write', access: 'store', input, touches, run, ...more })

async function copy({ store, service }: Call, given: Input) {
  const value = await store.get(given.from)
  if (given.ms > 0) await sleep(service.clock, given.ms)
  return store.put(given.key, successor(given, value))
}

/** Each writes the successor of `from` to `key`. */
const COPIES = {
  copy: writing({}, copy),
  everything: writing({ touches: 'all' }, copy),
  fromLocal: writing({}, ({ store }, given) =>
    store.put(given.key, successor(given, (store as Concord).local.get(given.from))),
  ),
  byService: writing({}, async ({ service: { store } }, given) =>
    store.put(given.key, successor(given, await store.get(given.from))),
  ),
  nested: writing({}, ({ store }, given) => call(store, 'copy', given)),
  twice: writing({}, async ({ store }, given) => {
    const value = await store.get(given.from)
    await store.put(given.key, -1)
    return store.put(given.key, successor(given, value))
  }),
  inTxn: writing({}, ({ store }, given) =>
    store.txn(async (tx) => tx.put(given.key, successor(given, await tx.get(given.from)))),
  ),
}
const putOne = ({ store }: Call, { key, ms }: Input) => store.put(key, valueFor(key, 1, ms))
/** Each writes 1 to `key`. */
const ONES = { plain: writing({}, putOne), pipelined: writing({ order: 'pipelined' }, putOne) }

const pluginWith = (hasHook: boolean) =>
  pluginOf({ ...COPIES, ...ONES }, 'sample', {
    setup(ctx: Context) {
      if (hasHook)
        ctx.hooks.write.tap(({ writes: [write] }) => {
          const { ms = 0 } = Object(write?.op === 'put' && write.value)
          return ms > 0 ? sleep(ctx.clock, ms) : undefined
        })
      return ctx
    },
  })

/** How a call ends: `done`, `not met` for a condition, or the code of its error. */
type Outcome = string

class Model {
  readonly values = new Map<string, Stored>()
  hasIndex = false

  put(key: string, value: Stored): Outcome {
    this.values.set(key, value)
    return 'done'
  }

  delete(...keys: string[]): Outcome {
    for (const key of keys) this.values.delete(key)
    return 'done'
  }
}

interface Made {
  readonly title: string
  readonly result: Promise<unknown>
  readonly expected: Outcome
  readonly writes: readonly string[]
  readonly reads: readonly string[]
}

/** Makes a random call on the store and on the model. */
function anyCall(db: Store, model: Model, below: RandomInteger): Made {
  const given = { key: pick(below, KEYS), from: pick(below, KEYS), ms: below(2) * below(6) }
  const { key, from, ms } = given
  const value = valueFor(key, below(100), ms)
  const current = model.values.get(key)
  const made = (
    name: string,
    result: Promise<unknown>,
    expected: Outcome,
    writes = [key],
    reads: string[] = [],
  ) => {
    const title = `${name} ${JSON.stringify({ ...given, value })}`
    return { title, result, expected, writes, reads }
  }
  const anyCopy = (): Made => {
    const name = pick(below, Object.keys(COPIES))
    const copied = successor(given, model.values.get(from))
    if (name === 'twice') model.put(key, -1)
    const [writes, reads] = name === 'everything' ? [KEYS, []] : [[key], [from]]
    return made(name, call(db, name, given), model.put(key, copied), writes, reads)
  }
  const kinds: (() => Made)[] = [
    anyCopy,
    anyCopy,
    anyCopy,
    anyCopy,
    () => {
      const name = pick(below, Object.keys(ONES))
      return made(name, call(db, name, given), model.put(key, valueFor(key, 1, ms)))
    },
    () => made('put', db.put(key, value), model.put(key, value)),
    () => made('txn', db.txn({ success: [{ op: 'put', key, value }] }), model.put(key, value)),
    () => made('delete', db.delete(key), model.delete(key)),
    () =>
      made(
        'increment',
        db.increment(key),
        typeof current === 'object' ? 'INVALID_VALUE' : model.put(key, (current ?? 0) + 1),
      ),
    () => {
      const expected = below(4) === 0 ? 'another' : (current ?? 'absent')
      return made(
        'putIf',
        db.putIf(key, value, { expected }),
        expected === current ? model.put(key, value) : 'not met',
      )
    },
    () => {
      const condition = (stored: unknown) => numberIn(stored) !== 1
      const isMet = current !== undefined && condition(current)
      return made('deleteIf', db.deleteIf(key, { condition }), isMet ? model.delete(key) : 'not met')
    },
    () => {
      const prefix = key.slice(0, -1)
      const keys = [`${prefix}0`, `${prefix}1`]
      return made('deleteWhere', db.deleteWhere({ prefix }), model.delete(...keys), keys)
    },
    () =>
      below(2) === 0
        ? made('no writes', db.putMany([]), 'done', [])
        : made(
            'no value',
            db.put(key, () => {}),
            'INVALID_VALUE',
            [],
          ),
    () => {
      if (model.hasIndex && below(3) > 0) return anyCopy()
      model.hasIndex = !model.hasIndex
      if (!model.hasIndex) return made('indexes.drop', db.indexes.drop({ name: INDEX.name }), 'done', [])
      return made('indexes.create', db.indexes.create(INDEX), 'done', [])
    },
  ]
  return pick(below, kinds)()
}

const writesInto = (one: Made, other: Made): boolean =>
  one.writes.some((key) => other.writes.includes(key) || other.reads.includes(key))

async function endOf({ result }: Made): Promise<{ outcome: Outcome; revision?: number }> {
  try {
    const { ok = true, deleted = true, revision } = Object(await result)
    if (!ok) return { outcome: 'not met' }
    return deleted ? { outcome: 'done', revision } : { outcome: 'done' }
  } catch (error) {
    return { outcome: (error as ConcordError).code }
  }
}

for (const seed of seeds(40, 4)) {
  test(`calls that are not awaited have the effect of the same calls one after another, seed ${seed}`, async (t) => {
    const plugins = { sample: true, query: true, ...(seed % 2 === 0 && { auth: { embedded: 'trusted' } }) }
    const cluster = await testCluster({
      nodes: 3,
      seed,
      config: { use: [pluginWith(seed % 4 > 1)], plugins } as object,
    })
    atEnd(t, () => cluster.close())
    const leader = await cluster.leader()
    const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
    for (const { name } of cluster.nodes) cluster.slowDisk(name, 1)
    const below = seededIntegers(seed)
    const model = new Model()
    for (let round = 0; round < 100; round++) {
      const calls: Made[] = []
      const ending = []
      for (let left = 2 + below(10); left > 0; left--) {
        calls.push(anyCall(db, model, below))
        ending.push(endOf(calls.at(-1)!))
        if (below(5) === 0) await cluster.advance(below(4))
      }
      const ends = await Promise.all(ending)
      const lines = calls.map(
        ({ title, expected }, at) => `${title}: ${expected}? ${JSON.stringify(ends[at])}`,
      )
      const program = [`round ${round}`, ...lines].join('\n')
      for (const [at, later] of calls.entries()) {
        assert.equal(ends[at]!.outcome, later.expected, program)
        for (const [earlierAt, earlier] of calls.slice(0, at).entries()) {
          const isPassed = ends[earlierAt]!.revision! > ends[at]!.revision!
          const overlaps = writesInto(earlier, later) || writesInto(later, earlier)
          assert.ok(!(isPassed && overlaps), `call ${at} has passed call ${earlierAt} in ${program}`)
        }
      }
      const entries = await all(db.entries())
      assert.deepEqual(new Map(entries.map(({ key, value }) => [key, value])), model.values, program)
    }
  })
}
