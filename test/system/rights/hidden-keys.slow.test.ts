// No result or error depends on keys that the caller may not read: two stores that differ only in such keys give a narrow
// token the same answers.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { ConcordError, definePlugin, type Store } from '../../../engine/plugin.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { configWith, fill, putAll, simulated, users } from './fixture.ts'
import { calls, recordsOf, resultOf } from './operations.ts'

holdTimeDuringRealWork()

const narrowToken = async (db: Store): Promise<string> =>
  (
    await db.tokens.create({
      name: 'narrow',
      grants: [{ prefix: 'app/', permissions: ['read', 'write', 'delete'] }],
    })
  ).token

const AUTH = { auth: { embedded: 'trusted' } } as const

/** Revisions, which count the writes to all keys; clocks, random ids, and the resources of the node. */
const OF_NODE =
  /^(?:revision|createRevision|clusterTime|wallTime|time|wallMs|ttl|id|node|leader|clusterId|incarnation|memory|audit-log|backup|console|\w*Index|index)$/

function comparable(name: string, result: unknown): string {
  if (name === 'pubsub.position' && typeof result === 'number') return 'a revision'
  const isStatus = /status|members/.test(name)
  const isLeftOut = (field: string): boolean =>
    (OF_NODE.test(field) && (isStatus || field !== 'index')) || (name === 'history' && field === 'current')
  return JSON.stringify(result, (field, value: unknown) => (isLeftOut(field) ? undefined : value))
}

const PLANS = ['app/', ''].flatMap((prefix) => [
  { prefix, where: { path: 'group', eq: 'a' } },
  { prefix, where: { path: 'email', eq: 'aaa/1@example.org' } },
  { prefix, where: { path: 'rank', lt: 50 } },
  {
    prefix,
    where: {
      and: [
        { path: 'group', eq: 'a' },
        { path: 'rank', eq: 2 },
      ],
    },
  },
  { prefix, order: { by: 'rank' }, limit: 3 },
  { prefix, order: 'descending' as const, limit: 3 },
])

/** @param foreign keys that the token may not read. */
async function answersBeside(
  t: TestContext,
  foreign: (prefix: string) => ReturnType<typeof users>,
): Promise<Record<string, string>> {
  const cluster = await simulated(t, {
    nodes: 1,
    config: configWith(undefined, { compression: { threshold: 64 } }),
  })
  const { db } = cluster.node('n1')
  const fixture = await fill(db, 100)
  for (const prefix of ['aaa/', 'zzz/']) await putAll(db, foreign(prefix))
  await db.count({ where: { and: ['group', 'rank', 'email'].map((path) => ({ path, eq: 0 })) } })
  const store = db.with({ token: await narrowToken(db) })
  const answers: Record<string, string> = {}
  const failure = ({ code, message, details }: ConcordError): unknown => ({ code, message, details })
  for (const plan of PLANS) {
    answers[`query ${JSON.stringify(plan)}`] = comparable('query', await recordsOf(store.query(plan)))
    answers[`explain ${JSON.stringify(plan)}`] = comparable('explain', await store.explain(plan))
  }
  // Reads come first, because the writes delete what they would find.
  for (const call of calls.toSorted((a, b) => Number(b.effect === 'read') - Number(a.effect === 'read')))
    answers[call.title] = comparable(call.name, await resultOf(call, store, fixture, Infinity).catch(failure))
  await cluster.close()
  return answers
}

describe('keys that the caller may not read', () => {
  test('change no answer of any operation', async (t) => {
    const few = await answersBeside(t, (prefix) => users(prefix, 1, () => 'c'))
    const many = await answersBeside(t, (prefix) => [
      ...users(prefix, 400, () => 'a').map(({ key, value }) => ({
        key,
        value: { ...value, rank: value.rank % 3 },
      })),
      ...users(`${prefix}long/`, 1, () => 'x'.repeat(5000)),
    ])
    assert.deepEqual(many, few)
    assert.match(few['status']!, /"keys":102\b/)
    assert.match(few['explain']!, /"index":"group"/, 'a narrow token still gets an index')
  })

  test('are not named by a unique violation', async (t) => {
    const db = await memoryNode(t, { plugins: { ...AUTH, query: true } })
    await db.indexes.create({ name: 'email', path: 'email', unique: true })
    await db.putMany([
      { key: 'secret', value: { email: 'taken' } },
      { key: 'app/own', value: { email: 'own' } },
    ])
    const store = db.with({ token: await narrowToken(db) })
    const writes = (value: { email: string }) => [
      store.put('app/k', value),
      store.putIf('app/k', value, { ifAbsent: true }),
      store.putMany([{ key: 'app/k', value }]),
      store.txn({ success: [{ op: 'put', key: 'app/k', value }] }),
      store.txn((tx) => tx.put('app/k', value)),
    ]
    const message = '"app/k" would have the same value as another key, and the index "email" is unique'
    const hidden = { code: 'NOT_UNIQUE', message, details: { index: 'email', key: 'app/k' } }
    await Promise.all(writes({ email: 'taken' }).map((write) => assert.rejects(write, hidden)))
    const named = { details: { index: 'email', key: 'app/k', other: 'app/own' } }
    await Promise.all(writes({ email: 'own' }).map((write) => assert.rejects(write, named)))
    await store.put('app/k', { email: 'free' })
  })

  test('are not named by a unique violation under the rules of another plugin', async (t) => {
    const rules = definePlugin({
      name: 'rules',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.hooks.authorize.tap(({ access }) => {
          if (access.some(({ permission, key }) => permission === 'read' && key === 'secret'))
            throw new ConcordError('FORBIDDEN', 'no')
        })
      },
    })
    const db = await memoryNode(t, { use: [rules], plugins: { rules: true, query: true } as never })
    await db.indexes.create({ name: 'email', path: 'email', unique: true })
    await db.put('secret', { email: 'taken' })
    await assert.rejects(db.put('k', { email: 'taken' }), { details: { index: 'email', key: 'k' } })
  })

  test('are not named when a unique index cannot be created', async (t) => {
    const index = { name: 'email', path: 'email', unique: true }
    const dir = await temporary(t)
    const before = await fileNode(t, dir, { plugins: AUTH })
    await before.putMany(['secret/1', 'secret/2'].map((key) => ({ key, value: { email: 'same' } })))
    await before.close()
    const db = await fileNode(t, dir, { plugins: { ...AUTH, query: { indexes: [index] } } })
    await assert.rejects(
      db.put('k', 1),
      ({ message }: Error) => /two keys/.test(message) && !/secret/.test(message),
    )
    const reportOf = async (store: Store): Promise<string> =>
      JSON.stringify((await store.status()).reports['query'])
    await until('the status names the keys', async () => (await reportOf(db)).includes('secret/1'))
    assert.match(await reportOf(db.with({ token: await narrowToken(db) })), /two keys have the same value/)
    const { token } = await db.tokens.create({
      name: 'operator',
      grants: [{ prefix: '*', permissions: ['admin'] }],
    })
    await assert.rejects(db.indexes.create({ ...index, token }), {
      message: /two keys/,
      details: { index: 'email' },
    })
  })

  test('are never the cursor of an interrupted read', async (t) => {
    const db = await memoryNode(t, { limits: { iteratorBytes: 1 << 20 }, plugins: { ...AUTH, query: true } })
    await putAll(db, [...users('app/', 1), ...users('secret/', 6000)])
    const large = Array.from({ length: 30 }, (_, at) => ({ key: `zzz/${at}`, value: 'x'.repeat(50_000) }))
    const store = db.with({ token: await narrowToken(db) })
    const cursorOf = async (reader: AsyncIterator<{ readonly key: string }>): Promise<unknown> => {
      await db.putMany(large)
      assert.equal((await reader.next()).value?.key, 'app/0')
      await db.putMany(large)
      return reader.next().then(
        () => 'none',
        (error: ConcordError) => error.details?.['cursor'],
      )
    }
    assert.equal(await cursorOf(store.entries()), 'app/0')
    // A fast machine may finish the scan in its first step.
    assert.match(String(await cursorOf(store.query())), /^(?:app\/0|none)$/)
  })

  test('do not reveal their size through the limit of a transaction', async (t) => {
    const db = await memoryNode(t, { plugins: AUTH })
    await db.put('secret', 'x'.repeat(200_000))
    const gets = Array.from({ length: 400 }, () => ({ op: 'get', key: 'secret' }) as const)
    const request = { success: [{ op: 'put', key: 'app/k', value: 1 } as const, ...gets] }
    assert.equal((await rejection(db.txn(request))).code, 'BATCH_TOO_LARGE')
    assert.equal((await rejection(db.txn(request, { token: await narrowToken(db) }))).code, 'FORBIDDEN')
  })
})

describe("a plugin's `visible`", () => {
  /** A store with a narrow token, on a node where a plugin also limits the keys. */
  async function narrowStore(
    t: TestContext,
    visible: ((key: string) => unknown) | undefined,
  ): Promise<Store> {
    const filter = definePlugin({
      name: 'filter',
      version: '1.0.0',
      apiVersion: 1,
      setup: ({ hooks }) => hooks.authorize.tap((request) => void (request.visible = visible as never)),
    })
    const db = await memoryNode(t, {
      use: [filter],
      plugins: { ...AUTH, query: true, filter: true } as never,
    })
    await db.putMany(['app/internal', 'app/public', 'secret/public'].map((key) => ({ key, value: 1 })))
    return db.with({ token: await narrowToken(db) })
  }
  async function keysIn(entries: AsyncIterable<{ readonly key: string }>): Promise<string[]> {
    const keys: string[] = []
    for await (const { key } of entries) keys.push(key)
    return keys
  }

  test('shows no key that the token may not read', async (t) => {
    const store = await narrowStore(t, (key) => key.endsWith('public'))
    assert.deepEqual(await keysIn(store.entries()), ['app/public'])
    assert.deepEqual(await keysIn(store.query()), ['app/public'])
    const unfiltered = await narrowStore(t, undefined)
    assert.deepEqual(await keysIn(unfiltered.entries()), ['app/internal', 'app/public'])
  })

  test('hides a key by any falsy result, and must not be asynchronous', async (t) => {
    const matching = await narrowStore(t, (key) => /public$/.exec(key))
    assert.deepEqual(await keysIn(matching.entries()), ['app/public'])
    const late = await narrowStore(t, async () => false)
    await assert.rejects(keysIn(late.entries()), { code: 'PLUGIN_FAILED', message: /"filter".*promise/ })
  })
})

test("a plugin's `visiblePrefixes` lets the status tell nothing of keys that the token may not read", async (t) => {
  let prefixes: string[] | undefined
  const filter = definePlugin({
    name: 'filter',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => hooks.authorize.tap((request) => void (request.visiblePrefixes = prefixes)),
  })
  const db = await memoryNode(t, { use: [filter], plugins: { ...AUTH, filter: true } as never })
  await db.putMany(['app/internal', 'app/public', 'secret/a'].map((key) => ({ key, value: 1 })))
  const token = await narrowToken(db)
  const cases: [string[] | undefined, number][] = [
    [undefined, 2],
    [[''], 2],
    [['app/p', 'secret/'], 1],
    [['secret/'], 0],
  ]
  for (const [given, count] of cases) {
    prefixes = given
    const { keys, stateHash } = await db.status({ token })
    assert.deepEqual([keys, stateHash.hash], [count, ''])
  }
  assert.equal((await db.status()).keys, 1)
})
