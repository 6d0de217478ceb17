/** Under a unique index, writes to different keys keep their order if one takes a value that the other has or takes. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, type OperationCall, sleep } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { memoryNode } from '../../support/node.ts'

const INDEX = { name: 'n', prefix: 'u/', path: 'n', unique: true } as const
/** Large enough to be compressed in the thread pool. */
const LARGE = 'large '.repeat(20_000)

const set = declared({
  effect: 'write',
  access: 'store',
  input: { key: { type: 'string' }, n: { type: 'integer' } },
  touches: ({ key }: { key: string }) => [{ key }],
  async run({ store, service }: OperationCall<Context>, { key, n }: { key: string; n: number }) {
    await sleep(service.clock, 5)
    return store.put(key, { n })
  },
})

const hook = ({ hooks, clock }: Context) =>
  hooks.write.tap(({ writes: [write] }) =>
    write?.op === 'put' && Object(write.value).isSlow ? sleep(clock, 5) : undefined,
  )
const use = [
  pluginOf({ set }, 'sample', { setup: (ctx: Context) => ctx }),
  pluginOf({}, 'hook', { setup: hook }),
]
const start = (t: TestContext, plugins?: object) =>
  memoryNode(t, { use, plugins: { sample: true, query: true, ...plugins } } as Config)

/** Each gives an existing key the value `n`. */
const PUTS: Record<string, (db: Store, key: string, n: number) => Promise<unknown>> = {
  put: (db, key, n) => db.put(key, { n }),
  'a put that a hook or compression may delay': (db, key, n) => db.put(key, { n, isSlow: true, text: LARGE }),
  putMany: (db, key, n) => db.putMany([{ key, value: { n } }]),
  txn: (db, key, n) => db.txn({ success: [{ op: 'put', key, value: { n } }] }),
  putIf: (db, key, n) => db.putIf(key, { n }, { condition: () => true }),
}
/** Each frees the value of a key. */
const FREES: Record<string, (db: Store, key: string) => Promise<unknown>> = {
  delete: (db, key) => db.delete(key),
  deleteIf: (db, key) => db.deleteIf(key, { condition: () => true }),
  deleteWhere: (db, key) => db.deleteWhere({ prefix: key }),
  'an operation': (db, key) => call(db, 'set', { key, n: 9 }),
  ...Object.fromEntries(
    Object.entries(PUTS).map(([name, put]) => [name, (db: Store, key: string) => put(db, key, 9)]),
  ),
}

const outcomesOf = (...calls: Promise<unknown>[]) =>
  Promise.all(
    calls.map((made) =>
      made.then(
        () => 'done',
        ({ code }) => code,
      ),
    ),
  )
const reset = (db: Store) =>
  db.putMany([
    { key: 'u/a', value: { n: 1 } },
    { key: 'u/b', value: { n: 2 } },
  ])

for (const plugins of [{}, { hook: true }, { compression: true }]) {
  const variant = Object.keys(plugins)[0] ?? 'no delay'

  test(`a value is free only for the writes after the one that frees it, with ${variant}`, async (t) => {
    const db = await start(t, plugins)
    await db.indexes.create(INDEX)
    for (const [freeName, free] of Object.entries(FREES)) {
      for (const [putName, put] of Object.entries(PUTS)) {
        await reset(db)
        const after = await outcomesOf(free(db, 'u/a'), put(db, 'u/b', 1))
        await reset(db)
        const before = await outcomesOf(put(db, 'u/b', 1), free(db, 'u/a'))
        assert.deepEqual(
          [...after, ...before],
          ['done', 'done', 'NOT_UNIQUE', 'done'],
          `${freeName}, ${putName}`,
        )
      }
    }
  })

  test(`the earlier write gets a value, also before the index is created or dropped, with ${variant}`, async (t) => {
    const db = await start(t, plugins)
    for (const [firstName, first] of Object.entries(PUTS)) {
      for (const [secondName, second] of Object.entries(PUTS)) {
        await reset(db)
        await db.indexes.create(INDEX)
        const outcomes = await outcomesOf(first(db, 'u/a', 3), second(db, 'u/b', 3))
        outcomes.push(
          ...(await outcomesOf(first(db, 'u/b', 3), db.indexes.drop({ name: 'n' }), second(db, 'u/b', 3))),
          ...(await outcomesOf(first(db, 'u/a', 4), second(db, 'u/b', 4), db.indexes.create(INDEX))),
        )
        const expected = 'done NOT_UNIQUE, NOT_UNIQUE done done, done done NOT_UNIQUE'
        assert.deepEqual(outcomes, expected.split(/,? /), `${firstName}, ${secondName}`)
      }
    }
  })
}

test('a burst of putIf under a unique index shares entries of the log, and keeps its order', async (t) => {
  const db = await start(t)
  await db.indexes.create(INDEX)
  const keys = Array.from({ length: 300 }, (_, n) => `u/${n}`)
  await Promise.all(keys.map((key) => db.put(key, 'old')))
  const entries = async (): Promise<number> => (await db.status()).stateHash.index
  const before = await entries()
  const outcomes = await outcomesOf(
    ...keys.map((key, n) => db.putIf(key, { n: n >> 1 }, { expected: 'old' })),
  )
  assert.deepEqual(
    outcomes,
    keys.map((_, n) => (n % 2 === 0 ? 'done' : 'NOT_UNIQUE')),
  )
  const written = (await entries()) - before
  assert.ok(written < 30, `${written} entries`)
})

test('an invalid value under a unique index is reported by its own call', async (t) => {
  const db = await start(t)
  await db.indexes.create(INDEX)
  const invalid = () => outcomesOf(db.put('u/b', { n: () => 1 }), db.putMany([null] as never))
  const alone = await invalid()
  const earlier = call(db, 'set', { key: 'u/a', n: 1 })
  assert.deepEqual(await invalid(), alone)
  await earlier
})
