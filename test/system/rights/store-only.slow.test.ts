// Operations with `isStoreOnly`: a token adds no round trip, and a revocation still holds. On the simulated clock.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Store, definePlugin, operation } from '../../../engine/plugin.ts'
import { simulated } from './fixture.ts'
import { outcomeOf } from './operations.ts'

const READ = { summary: 'a test', access: [{ permission: 'read', key: 'a' }], effect: 'read' } as const
const ALL = ['read', 'write', 'delete'] as const

type Probed = Store &
  Record<'fromMemory' | 'failWithSecret' | 'nested' | 'sendMail' | 'note', () => Promise<unknown>>
type Call = (store: Probed) => Promise<unknown>

async function start(t: TestContext) {
  const mails: string[] = []
  const probe = definePlugin({
    name: 'probe',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      fromMemory: operation({ ...READ, isStoreOnly: true, run: () => 'secret' }),
      failWithSecret: operation({
        ...READ,
        isStoreOnly: true,
        run: () => Promise.reject(new Error('secret')),
      }),
      nested: operation({
        ...READ,
        isStoreOnly: true,
        effect: 'write',
        touches: 'all',
        run: ({ store }) => store.limits.count({ key: 'n', by: 1, ttl: 600 }),
      }),
      sendMail: operation({ ...READ, run: () => mails.push('sent') }),
      note: operation({
        ...READ,
        access: 'store',
        effect: 'write',
        touches: () => [{ space: 'probe', key: 'n' }],
        run: ({ space }) => space.put('n', 1),
      }),
    },
    setup() {},
  })
  const plugins = {
    cache: true,
    coordination: true,
    'event-stream': true,
    auth: { embedded: 'trusted' },
    probe: true,
  } as const
  const cluster = await simulated(t, { seed: 1, config: { log: { level: 'silent' }, use: [probe], plugins } })
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  const { db } = leader
  for (const permission of ALL)
    await db.roles.create({ name: `may-${permission}`, grants: [{ prefix: '*', permissions: [permission] }] })
  const { id, token } = await db.tokens.create({ name: 'app', roles: ALL.map((name) => `may-${name}`) })
  const store = follower.db.with({ token }) as Probed
  await store.cache('pages').set('/', 'home')
  /** The follower accepts the calls before it learns of the change. */
  const afterUnseen = async (change: () => Promise<unknown>, calls: () => Promise<string>[]) => {
    cluster.partition([follower.name])
    await change()
    cluster.heal()
    return Promise.all(calls())
  }
  return { cluster, db, follower, id, token, store, mails, afterUnseen }
}

test('a token adds no round trip', async (t) => {
  const { cluster, db, follower, token } = await start(t)
  await db.locks.enqueue({ name: 'held', id: 'other', ttl: 600 })
  const calls: Record<string, Call> = {
    hit: (store) => store.cache('pages').get('/'),
    set: (store) => store.cache('pages').set('/other', 'page'),
    limit: (store) => store.limit('api', { limit: 1e6, window: 600 }),
    'refused limit': (store) => store.limit('login', { limit: 1, window: 600 }),
    lock: async (store) => (await store.lock('free')).release(),
    'held lock': (store) => outcomeOf(store.lock('held', { waitMs: 0 })),
    scan: (store) => store.caches.list(),
    history: (store) => store.history({ key: 'a' }),
    nested: (store) => store.nested(),
    message: (store) => store.publish('news', 1),
    "access: 'store'": (store) => store.note(),
  }
  const meanMs = async (call: Call, store: Store) => {
    await call(store as Probed)
    const began = cluster.now
    for (let count = 0; count < 40; count++) await call(store as Probed)
    return (cluster.now - began) / 40
  }
  for (const store of [db, follower.db])
    for (const [name, call] of Object.entries(calls)) {
      const [plain, withToken] = [await meanMs(call, store), await meanMs(call, store.with({ token }))]
      assert.ok(withToken <= 1.2 * plain + 0.1, `${name}: ${withToken} ms, and ${plain} without a token`)
    }
})

test('a revoked token gets no answer from the memory of a follower, and starts nothing outside of the store', async (t) => {
  const { db, id, store, mails, afterUnseen } = await start(t)
  const login = () => store.limit('login', { limit: 1, window: 600 })
  const { revision } = await store.put('a', 1)
  await login()
  assert.equal(await store.fromMemory(), 'secret')
  const outcomes = await afterUnseen(
    () => db.tokens.revoke({ id }),
    () =>
      [
        store.fromMemory(),
        store.failWithSecret(),
        store.sendMail(),
        store.cache('pages').get('/'),
        login(),
        store.history({ key: 'a' }),
        store.revert({ key: 'a', revision }),
        store.note(),
      ].map(outcomeOf),
  )
  assert.deepEqual(outcomes, Array(8).fill('UNAUTHORIZED'))
  assert.deepEqual(mails, [])
})

test('a write needs all permissions of its operation, not only its own', async (t) => {
  const { db, id, store, afterUnseen } = await start(t)
  const outcomes = await afterUnseen(
    () => db.roles.revoke({ id, role: 'may-delete' }),
    () => [outcomeOf(store.locks.enqueue({ name: 'job', id: 'a' }))],
  )
  assert.deepEqual(outcomes, ['FORBIDDEN'])
  assert.deepEqual(await db.locks.list(), [])
})

const COUNTERS = {
  operations: async (store: Store) => (await store.limits.count({ key: 'calls', by: 1, ttl: 600 })).count,
  'plain writes': (store: Store) => store.increment('calls').then((done) => (done.ok ? done.value : 0)),
}

for (const [name, add] of Object.entries(COUNTERS))
  test(`${name} keep their order while other tokens are revoked`, async (t) => {
    const { cluster, db, store } = await start(t)
    const others = await Promise.all(
      Array.from({ length: 10 }, () => db.tokens.create({ name: 'other', roles: ['may-read'] })),
    )
    const counts = [add(store)]
    await counts[0]
    const revoking = (async () => {
      for (const { id } of others) await db.tokens.revoke({ id })
    })()
    while (counts.length < 300) {
      counts.push(add(store))
      await cluster.advance(0.1)
    }
    await revoking
    assert.deepEqual(
      await Promise.all(counts),
      counts.map((_, at) => at + 1),
    )
  })

test('a stream cannot have isStoreOnly', () => {
  const follow = operation({ ...READ, isStoreOnly: true, stream: true, async *run() {} })
  assert.throws(
    () =>
      definePlugin({ name: 'probe', version: '1.0.0', apiVersion: 1, operations: { follow }, setup() {} }),
    {
      code: 'PLUGIN_INVALID',
      message: /operations\.follow\.isStoreOnly/,
    },
  )
})
