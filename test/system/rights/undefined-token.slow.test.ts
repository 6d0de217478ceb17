// A `token` that is present and undefined is anonymous, however many permissions the store has by itself.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import { type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const token = `sk_concord_${'u'.repeat(32)}`
const key = 'other/secret'

type Options = { readonly token?: undefined }
type Call = (db: Store, options: Options) => Promise<unknown>

const CALLS: Readonly<Record<string, Call>> = {
  get: (db, options) => db.get(key, options),
  put: (db, options) => db.put(key, 1, options),
  putIf: (db, options) => db.putIf(key, 1, { condition: () => true, ...options }),
  txn: (db, options) => db.txn((tx) => tx.get(key), options),
  entries: (db, options) => db.entries({ prefix: 'other/', ...options }).toArray(),
  query: (db, options) => db.query({ prefix: 'other/', ...options }).toArray(),
  'count with a surplus argument': (db, options) =>
    Reflect.apply(db.count, db, [{ prefix: 'other/' }, options]),
  watch: async (db, options) => {
    const watch = db.watch({ prefix: 'other/', snapshot: true, ...options })
    await watch.next()
    await watch.return?.()
  },
  mirror: async (db, options) => (await db.mirror({ prefix: 'other/', ...options })).close(),
  services: async (db, options) => (await db.services('other', options)).close(),
  publish: (db, options) => db.publish('other', 1, options),
  subscribe: async (db, options) => (await db.subscribe('other', () => {}, options)).close(),
  lock: (db, options) => db.lock('other', options, () => {}),
  elect: async (db, options) => (await db.elect('other', options)).close(),
  leader: (db, options) => db.leader('other', options),
  observeLeader: async (db, options) => (await db.observeLeader('other', options)).close(),
  schedule: async (db, options) => (await db.schedule('other', '0 0 1 1 *', () => {}, options)).close(),
  limit: (db, options) => db.limit('other', { limit: 1000, window: 60, ...options }),
  'limit with permits': (db, options) =>
    db.limit('many', { limit: 1000, window: 60, reserve: 50, ...options }),
  'cache.set': (db, options) => db.cache('other').set('k', 1, options),
  'cache.getOrSet': (db, options) => db.cache('other').getOrSet('k', () => 1, options),
  'cache.delete': (db, options) => db.cache('other').delete('k', options),
  'cluster.members': (db, options) => db.cluster.members(options),
  'an adapter': (db, options) => keyvStore(db.with(options)).get('k'),
}

const configOf = (auth: object | false): Config => ({
  storage: 'memory',
  log: { level: 'silent' },
  plugins: { auth, query: true, 'event-stream': true, coordination: true, cache: true },
})

async function opened(t: TestContext, config: Config): Promise<Store> {
  const db = await open(config)
  atEnd(t, () => db.close())
  await db.ready()
  return db
}

async function client(t: TestContext, config: Config, options: { readonly lazy: boolean }): Promise<Store> {
  const node = await memoryNode(t, { ...config, plugins: { ...config.plugins, http: { port: 0 } } })
  await node.ready()
  const db = await connect(node.plugin('http').url!, { token, ...options })
  atEnd(t, () => db.close())
  return db
}

/** Each store may do everything in a call that mentions no token. */
const STORES: Readonly<Record<string, (t: TestContext, config: Config) => Promise<Store>>> = {
  'a trusted application': opened,
  'a trusted thread': (t, config) => opened(t, { ...config, thread: true }),
  'a store with a token': async (t, config) => (await opened(t, config)).with({ token }),
  'a shared node': async (t, config) =>
    (await opened(t, { ...config, storage: { dir: await temporary(t) }, shared: true })).with({ token }),
  'a client': (t, config) => client(t, config, { lazy: false }),
  'a lazy client': (t, config) => client(t, config, { lazy: true }),
}

for (const [kind, start] of Object.entries(STORES)) {
  test(`${kind}: token: undefined is anonymous`, async (t) => {
    const embedded = kind.includes('trusted') ? { embedded: 'trusted' } : {}
    const db = await start(t, configOf({ bootstrapToken: token, ...embedded }))
    const anonymous = db.with({ token: undefined })
    const refused = { code: 'UNAUTHORIZED' }
    await assert.rejects(db.tokens.list({ token: undefined }), refused)
    for (const [name, call] of Object.entries(CALLS)) {
      await call(db, {})
      await assert.rejects(call(db, { token: undefined }), refused, name)
      await assert.rejects(call(anonymous.with({ timeoutMs: undefined }), {}), refused, name)
    }
    await anonymous.with({ token }).put(key, 2)
    assert.equal(await anonymous.get(key, { token }), 2)
    const inTransaction = db.txn((tx) => Reflect.apply(tx.get, tx, [key, { token: undefined }]))
    await assert.rejects(inTransaction, { code: 'INVALID_OPTION', message: /db\.with\(\{ token \}\)/ })
  })

  test(`${kind}: token: undefined changes nothing while auth is off`, async (t) => {
    const db = await start(t, configOf(false))
    for (const call of Object.values(CALLS)) {
      await call(db, { token: undefined })
      await call(db.with({ token: undefined }), {})
    }
    assert.equal(await db.txn((tx) => Reflect.apply(tx.get, tx, [key, { token: undefined }])), 1)
  })
}

test('a local read refuses token: undefined, unless auth is off', async (t) => {
  const trusted = await memoryNode(t, configOf({ embedded: 'trusted' }))
  const unprotected = await memoryNode(t, configOf(false))
  for (const read of ['get', 'getEntry'] as const) {
    const readFrom = ({ local }: typeof trusted): unknown =>
      Reflect.apply(local[read], local, [key, { token: undefined }])
    assert.throws(() => readFrom(trusted), { code: 'INVALID_OPTION' })
    assert.equal(readFrom(unprotected), undefined)
  }
})

test('a waiter for a lock is woken with the token of its store', async (t) => {
  const db = (await opened(t, configOf({ bootstrapToken: token }))).with({ token })
  // The TTL is so long that no renewal tells the waiter of its turn.
  const first = await db.lock('turn', { ttl: 3600 })
  const second = db.lock('turn', { ttl: 3600 }, () => 'held')
  await until('the waiter', async () => (await db.locks.list({ name: 'turn' }))[0]?.waiters.length === 1)
  await first.release()
  assert.equal(await second, 'held')
})
