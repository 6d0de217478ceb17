// What a cache does while its store is unreachable, and afterwards.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import mountedDriver, { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { type Cache, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { outcome } from '../../support/outcome.ts'
import { freePorts } from '../../support/ports.ts'
import { rounds } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'

const UNAVAILABLE = { code: /NO_LEADER|TIMEOUT|_LOST|NOT_READY/ }
const LOCAL = { consistency: 'eventual' } as const
const TOLERANT = { onError() {} }
const names = (length: number) => Array.from({ length }, (_, at) => `n${at}`)

/** A follower that can be cut off. The cache `a` has the items `k`, with a tag, and `other`. */
async function follower(t: TestContext, plugins = {}) {
  const config = { plugins: { cache: true, ...plugins }, log: { level: 'silent' } } as const
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [alone, third] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const { db } = alone!
  await db.cache('a').set('k', 'old', { tags: ['tag'] })
  await db.cache('a').set('other', 'kept')
  return {
    cluster,
    db,
    elsewhere: leader.db.cache('a'),
    cut: () => cluster.partition([alone!.name], [leader.name, third!.name]),
    heal: () => (cluster.heal(), cluster.advance(20_000)),
  }
}

const REMOVALS: Record<string, (cache: Cache) => Promise<unknown>> = {
  delete: (cache) => cache.delete('k'),
  invalidate: (cache) => cache.invalidate({ tags: ['tag'] }),
  clear: (cache) => cache.clear(),
  set: (cache) => cache.set('k', 'new'),
}

for (const [name, remove] of Object.entries(REMOVALS))
  for (const defaults of [undefined, TOLERANT])
    test(`a failed ${name} is applied after the outage, ${defaults ? 'with' : 'without'} onError`, async (t) => {
      const { cluster, db, elsewhere, cut, heal } = await follower(t)
      await db.cache('b').set('k', 'of another cache')
      cut()
      const removing = remove(db.cache('a', defaults))
      await (defaults ? removing : assert.rejects(removing, UNAVAILABLE))
      // Several attempts fail, each after 5 s.
      await cluster.advance(rounds(20_000, 60_000))
      assert.equal(await db.cache('a').get('k', LOCAL), undefined)
      assert.equal(await db.cache('b').get('k', LOCAL), 'of another cache')
      assert.equal(await elsewhere.get('k'), 'old')
      await heal()
      assert.equal(await elsewhere.get('k'), undefined)
      assert.equal(await db.cache('a', defaults).get('other'), name === 'clear' ? undefined : 'kept')
      assert.equal(await db.cache('a', defaults).set('k', 'newer'), true)
      await cluster.advance(20_000)
      assert.equal(await db.cache('a').get('k'), 'newer')
    })

test('with onError no call rejects, and in a known outage none waits', async (t) => {
  const { cluster, db, cut } = await follower(t)
  const errors: string[] = []
  const cache = db.cache<string>('a', {
    onError({ code }) {
      errors.push(code)
      throw new Error('a broken handler')
    },
  })
  cut()
  assert.equal(await cache.get('k'), undefined)
  for (let round = 0; round < 100; round++) {
    const startedMs = cluster.now
    const results = [
      await cache.get('k'),
      await cache.lookup('k'),
      await cache.getOrSet('k', () => 'loaded'),
      await cache.set('k', 'new'),
      await cache.delete('k'),
      await cache.keys(),
      await cache.invalidate({ tags: ['tag'] }),
      await cache.clear(),
    ]
    assert.deepEqual(results, [
      undefined,
      { value: undefined, ticket: '' },
      'loaded',
      false,
      false,
      [],
      undefined,
      undefined,
    ])
    assert.equal(cluster.now, startedMs)
    await cluster.advance(300)
  }
  assert.equal(errors.length, 801)
  await assert.rejects(cache.clear({ prefix: 'a' } as never), /cache\.clear: found "prefix"/)
})

test('a backlog that is too large becomes a clear', async (t) => {
  const { db, elsewhere, cut, heal } = await follower(t)
  const cache = db.cache('a', TOLERANT)
  // Each exceeds one limit: of keys, tags, bytes and backlogs.
  const floods = [
    () => names(rounds(65_537, 100_000)).map((key) => cache.delete(key)),
    () => names(10_001).map((tag) => cache.invalidate({ tags: [tag] })),
    () => names(200).map((key) => cache.delete(key.padEnd(100_000))),
    () => [...names(1024), 'a'].map((name) => db.cache(name, TOLERANT).delete('k')),
  ]
  for (const flood of floods) {
    await db.cache('a').set('other', 'kept')
    cut()
    await cache.get('k')
    await Promise.all(flood())
    assert.equal(await db.cache('a').get('other', LOCAL), undefined)
    await heal()
    assert.deepEqual(await elsewhere.keys(), [])
  }
})

test('a removal is repeated with the rights of its caller, also after its signal has aborted', async (t) => {
  const { cluster, db, cut, heal } = await follower(t, { auth: { embedded: 'trusted' } })
  const tokenFor = async (permission: 'read' | 'write') =>
    (
      await db
        .plugin('auth')
        .createToken({ name: permission, grants: [{ prefix: 'cache/a', permissions: [permission] }] })
    ).token
  const [reader, writer] = [await tokenFor('read'), await tokenFor('write')]
  cut()
  const request = new AbortController()
  const deleting = db.with({ signal: request.signal }).cache('a').delete('k', { token: writer })
  request.abort()
  await assert.rejects(deleting, { name: 'AbortError' })
  await cluster.advance(3000)
  await db.cache('a', TOLERANT).clear({ token: reader })
  await assert.rejects(db.cache('a').clear({ signal: request.signal }), { name: 'AbortError' })
  await heal()
  assert.deepEqual([await db.cache('a').get('k'), await db.cache('a').get('other')], [undefined, 'kept'])
})

test('the adapters store without failing, report failed removals, and forget none of their steps', async (t) => {
  const { db, cut, heal } = await follower(t)
  const [keyv, driver] = [keyvStore(db, { cache: 'a' }), storageDriver(db, { cache: 'a' })]
  await Promise.all([keyv.set('n299', 'old'), driver.setItem('pages:a', 'old')])
  cut()
  assert.deepEqual([await keyv.get('n299'), await keyv.set('new', 1)], [undefined, false])
  await driver.setItem('new', '1')
  await assert.rejects(keyv.deleteMany(names(300)), UNAVAILABLE)
  await assert.rejects(driver.clear('pages:'), UNAVAILABLE)
  await heal()
  assert.deepEqual(await db.cache('a').keys(), ['k', 'other'])
})

test('setMany outlasts a store that is silent for two seconds, and ends in an outage', async (t) => {
  const { cluster, db, cut } = await follower(t)
  const keyv = keyvStore(db, { cache: 'b' })
  const entries = names(1000).map((key) => ({ key, value: 1 }))
  cut()
  await cluster.advance(10_000)
  const storing = keyv.setMany(entries)
  await cluster.advance(2000)
  cluster.heal()
  assert.deepEqual(new Set(await cluster.settle(storing)), new Set([true]))
  cut()
  const startedMs = cluster.now
  assert.deepEqual(new Set(await cluster.settle(keyv.setMany(entries))), new Set([false]))
  assert.ok(cluster.now - startedMs < 6000)
})

test('a driver whose database is down at the start misses, and reports its removals', async (t) => {
  const [port] = await freePorts(1)
  const storage = { postgres: { url: `postgres://app@127.0.0.1:${port}/app` } }
  const driver = mountedDriver({
    cache: 'a',
    open: { storage, plugins: { cache: true }, log: { level: 'silent' } },
  })
  atEnd(t, () => driver.dispose())
  assert.deepEqual([await driver.getItem('k'), await driver.setItem('k', '1')], [null, undefined])
  await assert.rejects(driver.removeItem('k'), { code: 'CANNOT_CONNECT' })
})

test('calls in a known outage let the event loop run', async (t) => {
  const db = await connect((await stopped(t)).data, { lazy: true, timeoutMs: 100 })
  atEnd(t, () => db.close())
  const cache = db.cache('a', TOLERANT)
  await cache.get('k')
  let hasRun = false
  setImmediate(() => (hasRun = true))
  await cache.get('k')
  assert.ok(hasRun)
})

test('a burst of sets on a lazy client that finds no node rejects with that cause', async (t) => {
  const clock = stopSystemClock(t)
  const db = await connect(join(await temporary(t), 'data'), { lazy: true, timeoutMs: 200 })
  const cache = db.cache('a')
  // The cache sends only the first few hundred sets. It skips the others, which wait for a shared deletion.
  const sets = names(600).map((key) => outcome(cache.set(key, 'x'.repeat(20_000))))
  await clock.advanceUntil('all sets have ended', () => sets.every((set) => Object.keys(set).length > 0), 500)
  assert.deepEqual([...new Set(sets.map((set) => set.error?.code))], ['CANNOT_CONNECT'])
  const closed = outcome(db.close())
  await clock.advanceUntil('the client has closed', () => Object.keys(closed).length > 0, 500)
})

/** The directory of a stopped node whose cache `a` has one item. */
async function stopped(t: TestContext, key = 'k') {
  const dir = await temporary(t)
  const start = () => fileNode(t, dir, { plugins: { cache: true } })
  const node = await start()
  await node.cache('a').set(key, 'old')
  await node.close()
  return { data: join(dir, 'data'), start }
}

test('a removal from before the first connection holds for the whole process, and close() applies it', async (t) => {
  const { data, start } = await stopped(t)
  const db = await connect(data, { lazy: true })
  atEnd(t, () => db.close())
  await assert.rejects(db.cache('a').delete('k', { timeoutMs: 50 }))
  const node = await start()
  assert.equal(await node.cache('a').get('k'), undefined)
  await db.ready()
  assert.equal(await db.cache('a').get('k'), undefined)
  await db.close()
  assert.equal((await node.caches.get({ name: 'a', key: 'k' })).value, undefined)
})

test('the backlog of one store leaves the caches of another store alone', async (t) => {
  const { data, start } = await stopped(t)
  const node = await start()
  const db = await connect(data)
  atEnd(t, () => db.close())
  assert.equal(await db.cache('a').get('k'), 'old')
  await node.close()
  await db.cache('a', TOLERANT).clear({ timeoutMs: 50 })
  const other = (await memoryNode(t, { plugins: { cache: true } })).cache('a')
  await other.set('k', 1)
  assert.equal(await other.get('k'), 1)
})

test('a driver that could not open its store removes the item later', async (t) => {
  const { data, start } = await stopped(t, 'unstorage/k')
  const owner = await start()
  const driver = mountedDriver({
    cache: 'a',
    open: { storage: { dir: data }, plugins: { cache: true }, log: { level: 'silent' } },
  })
  atEnd(t, () => driver.dispose())
  await assert.rejects(driver.removeItem('k'), { code: 'DIRECTORY_LOCKED' })
  await owner.close()
  await until('the store is open', () => driver.getKeys().catch(() => false))
  assert.equal(await driver.getItem('k'), null)
  await until('the item is gone', async () => (await driver.getKeys()).length === 0)
})

test('backlogs let a process exit whose store never answers', async (t) => {
  const { data } = await stopped(t)
  const script = `
    const { connect } = await import('concord-kv')
    for (const name of ['a', 'b', 'c'])
      await (await connect(${JSON.stringify(data)}, { lazy: true })).cache(name, { onError() {} }).clear()
    console.log('done')`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], {
    cwd: import.meta.dirname,
    signal: t.signal,
  })
  assert.equal(stdout, 'done\n')
})
