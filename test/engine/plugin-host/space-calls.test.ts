/** A plugin's space treats expired keys, refused increments and wrong arguments as the store does. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { type PluginSpace, definePlugin } from '../../../engine/plugin.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

/** More than one page of a scan. */
const MANY = 300
const NAMES = Array.from({ length: MANY }, (_, at) => `k${1000 + at}`)

const sample = definePlugin({
  name: 'sample',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ space }) => ({ space }),
})

async function newSpace(t: TestContext): Promise<PluginSpace> {
  const db = await memoryNode(t, { use: [sample], plugins: { ['sample' as string]: true } })
  return db.plugin(sample).space
}

// These tests move the clock without running its timers, so the node does not remove the keys that have expired.

test('expired keys neither end a scan nor count towards its limit', async (t) => {
  const clock = stopSystemClock(t)
  const space = await newSpace(t)
  await Promise.all([space.put('a', 1, { ttl: 1 }), ...NAMES.map((key) => space.put(key, 1))])
  clock.nowMs += 2000
  assert.deepEqual([...space.local.scan({ limit: 1 })], [{ key: NAMES[0], value: 1 }])
  const found: string[] = []
  for await (const { key } of space.scan()) found.push(key)
  assert.deepEqual(found, NAMES)
})

test('limits.list and limits.resetPrefix reach the counters behind one that has ended', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { coordination: true } })
  await Promise.all(NAMES.map((key) => db.limit(key, { limit: 1, window: 3600 })))
  await db.limit('k0000', { limit: 1, window: 1 })
  clock.nowMs += 2000
  const first = await db.limits.list({ prefix: 'k', limit: 200 })
  assert.notEqual(first.next, null)
  const second = await db.limits.list({ prefix: 'k', limit: 200, after: first.next! })
  assert.deepEqual(
    [...first.counters, ...second.counters].map(({ key }) => key),
    NAMES,
  )
  assert.equal((await db.limits.resetPrefix({ prefix: 'k' })).count, MANY)
})

test('tokens.list shows the tokens behind those that have expired', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted' } } })
  const create = (name: string, ttl?: number) => db.tokens.create({ name, roles: ['admin'], ttl })
  await Promise.all(NAMES.map((name) => create(name)))
  // Ids are random. With this many tokens that expire, one of them is in the first page.
  await Promise.all(NAMES.slice(0, 50).map((name) => create(`brief-${name}`, 1)))
  clock.nowMs += 2000
  assert.deepEqual((await db.tokens.list()).map(({ name }) => name).sort(), NAMES)
})

test('a transaction with an impossible increment rejects, and writes nothing', async (t) => {
  const space = await newSpace(t)
  await space.put('text', 'x')
  const success = [
    { op: 'put', key: 'other', value: 1 },
    { op: 'increment', key: 'text' },
  ] as const
  await assert.rejects(space.txn({ success }), { code: 'INVALID_VALUE', message: /^operation 1: / })
  assert.equal(await space.get('other'), undefined)
})

test('a scan refuses a range of the wrong type, and a local read the options that it cannot obey', async (t) => {
  const space = await newSpace(t)
  const mistakes = [
    ['a/', /Write \{ prefix: "a\/" \}/],
    [{ prefix: 1 }, /^prefix: found 1/],
    [{ after: {} }, /^after: found an object/],
    [{ limit: 'all' }, /^limit: found "all"/],
  ] as const
  for (const reader of [space, space.local]) {
    for (const [options, message] of mistakes)
      assert.throws(() => reader.scan(options as never), { code: 'INVALID_OPTION', message })
  }
  const get: (key: string, options: object) => unknown = space.local.get.bind(space.local)
  assert.throws(() => get('a', { consistency: 'strong' }), { code: 'INVALID_OPTION' })
})

test('the first writes of a plugin keep their order while its space or its slice is created', async (t) => {
  const plugin = definePlugin({
    name: 'ordered',
    version: '1.0.0',
    apiVersion: 1,
    slice: { version: 1, apply: (space, key: string) => space.put(key, 1) },
    setup: ({ space, slice }) => ({ space, slice }),
  })
  const config = { use: [plugin], plugins: { ['ordered' as string]: true } }
  for (const kind of ['put', 'propose']) {
    const db = await fileNode(t, await temporary(t), config)
    await db.ready()
    const { space, slice } = db.plugin(plugin)
    const keys: string[] = []
    const writes: Promise<unknown>[] = []
    // One write in each turn of the event loop, so that some are made before the creation is applied, and some after.
    while (space.local.get('0') === undefined) {
      const key = String(keys.length)
      keys.push(key)
      writes.push(kind === 'put' ? space.put(key, 1) : slice.propose(key))
      await setImmediate()
    }
    await Promise.all(writes)
    const applied = keys.toSorted((a, b) => space.local.revision(a) - space.local.revision(b))
    assert.deepEqual(applied, keys, kind)
  }
})
