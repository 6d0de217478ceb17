// A stall of the process that is longer than `staleMs` delays calls with a token, and does not fail them.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

const STALL_MS = 1500
const LIMIT = { limit: 100, window: 60 } as const

const outcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'done',
    (error: unknown) => (ConcordError.is(error) ? error.code : String(error)),
  )

/** A cluster, one of its members, and a store of that member with a token that may be revoked. */
async function setUp(t: TestContext, role: 'leader' | 'follower') {
  const plugins = { auth: { embedded: 'trusted' }, coordination: true, 'event-stream': true } as const
  const cluster = await testCluster({ seed: 3, config: { plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { name, db } = cluster.nodes.find((node) => (node.name === leader.name) === (role === 'leader'))!
  const other = cluster.nodes.find((node) => node.name !== name)!.db
  await leader.db.plugin('auth').bootstrap()
  const { id, token } = await leader.db.tokens.create({ name: 'app', roles: ['admin'] })
  const store = db.with({ token })
  await store.put('a', 1)
  await store.limit('first', LIMIT)
  return { cluster, name, store, other, id }
}

test('calls with a token succeed on a member that stalls, whenever the stall begins', async (t) => {
  const { cluster, name, store } = await setUp(t, 'follower')
  for (const afterMs of [0, 1, 2, 3, 4, 6]) {
    const calls = [store.limit('ip', LIMIT), store.tokens.list(), store.put('b', 1), store.get('a')]
    const outcomes = Promise.all(calls.map(outcome))
    await cluster.advance(afterMs)
    cluster.pause(name)
    await cluster.advance(STALL_MS)
    cluster.resume(name)
    assert.deepEqual(await outcomes, ['done', 'done', 'done', 'done'], `after ${afterMs} ms`)
  }
})

test('heartbeats that have waited out a stall do not vouch for a token that was revoked after them', async (t) => {
  const { cluster, name, store, other, id } = await setUp(t, 'follower')
  cluster.slowDisk(name, 300)
  cluster.pause(name)
  await cluster.advance(300)
  await other.tokens.revoke({ id })
  await cluster.advance(STALL_MS)
  cluster.resume(name)
  await cluster.advance(5)
  assert.equal(await outcome(store.get('a', { consistency: 'eventual' })), 'UNAUTHORIZED')
})

for (const role of ['leader', 'follower'] as const) {
  test(`an eventual read waits after a stall of a ${role}, and a token that was revoked meanwhile gets nothing`, async (t) => {
    const { cluster, name, store, other, id } = await setUp(t, role)
    const read = (): Promise<unknown> => store.get('a', { consistency: 'eventual' })
    cluster.pause(name)
    await cluster.advance(STALL_MS)
    cluster.resume(name)
    assert.equal(await read(), 1)

    cluster.pause(name)
    await cluster.advance(3 * STALL_MS)
    await other.tokens.revoke({ id })
    cluster.resume(name)
    const calls = [read(), store.limit('ip', LIMIT), store.put('b', 1)].map(outcome)
    assert.deepEqual(await Promise.all(calls), ['UNAUTHORIZED', 'UNAUTHORIZED', 'UNAUTHORIZED'])
  })
}

test('a watch outlasts stalls in a row, and ends once its node has listened in vain', async (t) => {
  const { cluster, name, store, other } = await setUp(t, 'follower')
  const keys: string[] = []
  const watch = async (): Promise<void> => {
    for await (const { changes } of store.watch({ prefix: 'w/' })) keys.push(...changes.map(({ key }) => key))
  }
  const end = outcome(watch())
  await cluster.advance(100)
  const others = cluster.nodes.map((node) => node.name).filter((one) => one !== name)
  cluster.partition([name], others)
  for (let stalls = 0; stalls < 3; stalls++) {
    cluster.pause(name)
    await cluster.advance(STALL_MS)
    cluster.resume(name)
    await cluster.advance(1)
  }
  cluster.heal()
  await other.put('w/1', 1)
  await cluster.until(() => keys.includes('w/1'))

  cluster.partition([name], others)
  assert.equal(await end, 'NOT_READY')
})
