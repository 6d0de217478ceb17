// close() and the exit of a process that holds locks, on each kind of store.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, connect, open, type Store } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { track } from './lock-fixture.ts'

type Closable = Store & { close(): Promise<void> }

const ttl = 3600
const configIn = (dir: string, shutdownMs = 60_000): Config => ({
  storage: { dir, fsync: 'never' },
  log: { level: 'silent' },
  shutdownMs,
  plugins: { coordination: true },
})

const KINDS: Readonly<Record<string, (config: Config) => Promise<Closable>>> = {
  'a node': (config) => open(config),
  'the owner of a shared node': openParty,
  'a node on a thread': (config) => open({ ...config, thread: true }),
}

/** Holds `job` with a function that never ends, and waits for it a second time. */
async function holdAndWait(db: Store): Promise<void> {
  // The store lists a holder before its caller knows of the grant, and close() would then reject the call.
  await new Promise<void>((began) => void db.lock('job', { ttl }, () => new Promise(() => began())))
  track(db.lock('job', { ttl }))
  await until('one holds and one waits', async () => (await db.locks.list())[0]?.waiting === 1)
}

async function locksLeftIn(dir: string): Promise<unknown[]> {
  const db = await open(configIn(dir))
  try {
    return await db.locks.list()
  } finally {
    await db.close()
  }
}

for (const [kind, openStore] of Object.entries(KINDS)) {
  test(`${kind} leaves no lock and no waiter behind, although its job outlasts shutdownMs`, async (t) => {
    const dir = await temporary(t)
    const db = await openStore(configIn(dir, 50))
    atEnd(t, () => db.close())
    await holdAndWait(db)
    await db.close()
    assert.deepEqual(await locksLeftIn(dir), [])
  })
}

const WITH_MESSAGES = { coordination: true, cache: true, 'event-stream': true } as const

/** Opens a store of each kind with all plugins that have methods. */
const STORES: Readonly<Record<string, (t: TestContext) => Promise<Closable>>> = {
  ...Object.fromEntries(
    Object.entries(KINDS).map(([kind, openStore]) => [
      kind,
      async (t: TestContext) =>
        openStore({ ...configIn(await temporary(t), 600_000), plugins: WITH_MESSAGES }),
    ]),
  ),
  async 'a client'(t) {
    const dir = await temporary(t)
    await fileNode(t, dir, { ...configIn(dir), plugins: WITH_MESSAGES })
    return connect(dir, { shutdownMs: 600_000 })
  },
}

for (const [kind, openStore] of Object.entries(STORES)) {
  test(`${kind} waits for a handler, and meanwhile accepts the calls that end by themselves`, async (t) => {
    const db = await openStore(t)
    atEnd(t, () => db.close())
    const [began, mayGoOn] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const job = async (): Promise<unknown[]> => {
      await mayGoOn.promise
      const cache = db.with({ timeoutMs: 20_000 }).cache('prices')
      await cache.set('tea', 3)
      await cache.delete('tea')
      const price = await cache.getOrSet('tea', () => 4)
      const { ok } = await db.limit('tea', { limit: 1, window: 60 })
      const lasting = [
        db.lock('other'),
        db.elect('other'),
        db.observeLeader('other'),
        db.schedule('other', '@daily', () => {}),
        db.subscribe('other', () => {}),
        db.mirror({ prefix: 'other/' }),
        db.register('other', { address: 'here' }),
      ]
      await Promise.all(lasting.map((opening) => assert.rejects(opening, { code: 'STOPPED' })))
      return [price, ok]
    }
    let working: Promise<unknown[]> | undefined
    let unawaited: Promise<unknown> | undefined
    await db.subscribe('prices', async () => {
      began.resolve()
      await (working = job())
      unawaited = db.cache('prices').getOrSet('coffee', () => db.publish('coffee', 5).then(() => 5))
    })
    await db.publish('prices', 'tea')
    await began.promise
    const closing = db.close()
    await db.put('a', 1)
    mayGoOn.resolve()
    await closing
    assert.deepEqual([await working, await unawaited], [[4, true], 5])
    await assert.rejects(db.cache('prices').get('tea'), { code: 'STOPPED' })
  })

  for (const isFirst of [true, false]) {
    test(`${kind} does not wait for a handler that calls close() ${isFirst ? 'first' : 'again'}`, async (t) => {
      const db = await openStore(t)
      atEnd(t, () => db.close())
      const [began, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      await db.subscribe('stop', async () => {
        began.resolve()
        await db.put('a', 1)
        ended.resolve(db.close())
        await ended.promise
      })
      track(db.publish('stop', true))
      await began.promise
      if (!isFirst) void db.close()
      await ended.promise
    })
  }
}

for (const jobOwner of ['the application', 'a plugin']) {
  test(`with autopilot, the application and its plugins can publish while close() waits for a job of ${jobOwner}`, async (t) => {
    const pluginStore = Promise.withResolvers<Store>()
    const prices = definePlugin({
      name: 'prices',
      version: '1.0.0',
      apiVersion: 1,
      setup: (ctx) => pluginStore.resolve(ctx.store),
    })
    const cluster = await localCluster(t, ['a'])
    const plugins = { ...WITH_MESSAGES, autopilot: { ephemeral: true }, prices: true }
    const db = await cluster.start('a', { use: [prices], plugins, shutdownMs: 600_000 })
    const stores = [db, await pluginStore.promise] as const
    const [began, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const job = (): Promise<void> => {
      began.resolve()
      return mayEnd.promise
    }
    track(stores[jobOwner === 'a plugin' ? 1 : 0].lock('job', job))
    await began.promise
    const closing = db.close()
    await Promise.all(stores.map((store) => store.publish('prices', 'tea'))).finally(mayEnd.resolve)
    await closing
    for (const store of stores) await assert.rejects(store.publish('prices', 'tea'), { code: 'STOPPED' })
  })
}

test('a client releases its locks after its own shutdownMs', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, configIn(dir))
  for (const lazy of [false, true]) {
    const client = await connect(dir, { lazy, shutdownMs: 50 })
    await holdAndWait(client)
    await client.close()
    assert.deepEqual(await node.locks.list(), [])
  }
  for (const shutdownMs of [-1, 0.5, 2 ** 31, '1' as never])
    await assert.rejects(connect(dir, { shutdownMs }), { code: 'INVALID_OPTION', message: /shutdownMs/ })
})

test('a closing process takes over from an owner that closes first, so that its job can end', async (t) => {
  const dir = await temporary(t)
  const owner = await openParty(configIn(dir))
  atEnd(t, () => owner.close())
  const other = await openParty(configIn(dir))
  atEnd(t, () => other.close())
  const began = Promise.withResolvers<void>()
  const job = other.lock('job', { ttl }, async ({ signal, guard }) => {
    began.resolve()
    await once(signal, 'abort')
    await owner.close()
    await other.put('checkpoint', 17, { guard })
  })
  await began.promise
  await Promise.all([other.close(), assert.rejects(job, { code: 'LOCK_LOST' })])
  assert.deepEqual(await locksLeftIn(dir), [])
})

test('the handle of a lock lets a client exit, although it listens for its removal', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, configIn(dir))
  const program = `
    const { connect } = await import(${JSON.stringify(import.meta.resolve('../../../dist/runtime/index.js'))})
    const db = await connect(${JSON.stringify(dir)}, { lazy: true })
    const [removed] = await Promise.all(['removed', 'kept'].map((name) => db.lock(name, { ttl: 3600 })))
    const alive = setInterval(() => {}, 1000)
    removed.signal.addEventListener('abort', () => clearInterval(alive))
    await db.delete(removed.guard.key)`
  await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], { timeout: 60_000 })
  assert.deepEqual(
    (await node.locks.list()).map(({ name }) => name),
    ['kept'],
  )
})
