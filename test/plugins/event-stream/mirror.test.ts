/** `db.mirror` through outages, expiry and invalid values. test/system/contract has what holds on every surface. */
import assert from 'node:assert/strict'
import { cp, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { inspect } from 'node:util'
import * as valibot from 'valibot'
import { z } from 'zod'
import type { Mirror } from '../../../plugins/index.ts'
import { type Config, connect, open } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { fails } from '../../support/outcome.ts'
import { displace } from './keeping.ts'
import { config } from './store.ts'

const on: Config = { plugins: { 'event-stream': true } }

/** The events of a mirror as text: `a=1 b=undefined`, `stale`, `invalid a`. */
function eventsOf(mirror: Mirror): string[] {
  const events: string[] = []
  mirror.on('change', ({ changes }) =>
    events.push(
      changes
        .map(({ key, value }) => `${key}=${JSON.stringify(value)}`)
        .toSorted()
        .join(' '),
    ),
  )
  mirror.on('invalid', ({ key }) => events.push(`invalid ${key}`))
  for (const event of ['stale', 'fresh', 'error'] as const) mirror.on(event, () => events.push(event))
  return events
}

describe('a mirror', () => {
  test('without localExpiry drops a key at once that was deleted while it had to reload', async (t) => {
    const [dir, elsewhere] = [await temporary(t), await temporary(t)]
    const before = await fileNode(t, dir, on)
    await before.put('m/deleted', 1, { ttl: 3600 })
    const client = await connect(join(dir, 'data'))
    atEnd(t, () => client.close())
    const mirror = await client.mirror({ prefix: 'm/', localExpiry: false, heartbeatMs: 100 })
    await before.close()
    await until('the mirror is stale', () => mirror.isStale)

    // The client does not find the node while its directory has another name.
    await rename(join(dir, 'data'), join(elsewhere, 'data'))
    const moved = await fileNode(t, elsewhere, on)
    const { revision } = await moved.delete('m/deleted')
    await moved.compactHistory()
    await moved.close()
    await rename(join(elsewhere, 'data'), join(dir, 'data'))
    await fileNode(t, dir, on)
    await until('the mirror has reloaded', () => mirror.revision >= revision)
    assert.equal(mirror.has('m/deleted'), false)
  })

  test('without localExpiry gives a short-lived key its grace after the store has lost it', async (t) => {
    const [dir, copy] = [await temporary(t), await temporary(t)]
    await (await fileNode(t, dir, on)).close()
    await cp(dir, copy, { recursive: true })
    const before = await fileNode(t, dir, on)
    await before.put('m/renewed', 1, { ttl: 60 })
    const client = await connect(join(dir, 'data'))
    atEnd(t, () => client.close())
    const mirror = await client.mirror({ prefix: 'm/', localExpiry: false, heartbeatMs: 100 })
    await before.close()
    await until('the mirror is stale', () => mirror.isStale)

    await rm(join(dir, 'data'), { recursive: true })
    await rename(join(copy, 'data'), join(dir, 'data'))
    const keysWhenFresh = new Promise((resolve) => mirror.on('fresh', () => resolve([...mirror.keys()])))
    await fileNode(t, dir, on)
    await until('the mirror has reloaded', () => !mirror.isStale)
    assert.deepEqual(await keysWhenFresh, ['m/renewed'])
  })

  test('that is cut off keeps its keys, expires them on time, and announces what it missed', async (t) => {
    const cluster = await testCluster({ nodes: 3, config: on })
    t.after(() => cluster.close())
    const { db, name: leader } = await cluster.leader()
    const follower = cluster.nodes.find(({ name }) => name !== leader)!
    await db.put('m/stays', 1)
    await db.put('m/renewed', 1, { ttl: 6 })
    await db.put('m/far', 1, { ttl: 40 * 86_400 })
    const mirror = await follower.db.mirror({ prefix: 'm/', stripPrefix: true })
    const patient = await follower.db.mirror({ prefix: 'm/', localExpiry: false })
    const events = eventsOf(mirror)
    await db.put('m/short', 1, { ttl: 10 })
    const expiresAt = cluster.now + 10_000
    await cluster.advance(4000)
    assert.ok(mirror.staleMs <= 1000 && !mirror.isStale)

    cluster.partition([follower.name])
    await db.touch('m/renewed', 60)
    const { revision } = await db.put('m/missed', 1)
    await cluster.advance(expiresAt - cluster.now - 100)
    assert.deepEqual([...mirror.keys()].toSorted(), ['far', 'short', 'stays'])
    assert.ok(mirror.isStale && mirror.staleMs > 3000)
    await cluster.advance(200)
    assert.equal(mirror.has('short'), false)
    assert.equal(patient.size, 4)
    await fails(mirror.reached(revision, { timeoutMs: 50 }), 'TIMEOUT', /current \d+ ms ago/)

    cluster.heal()
    await cluster.until(() => !mirror.isStale && mirror.revision > revision)
    const expected = [
      'short=1',
      'renewed=undefined',
      'stale',
      'short=undefined',
      'renewed=1',
      'missed=1',
      'fresh',
    ]
    assert.deepEqual(events, expected)
    await cluster.until(() => !patient.has('m/short'))
  })

  test('does not drop a renewed key because its process was paused', async (t) => {
    const cluster = await testCluster({ nodes: 3, config: on })
    t.after(() => cluster.close())
    const { db, name: leader } = await cluster.leader()
    const follower = cluster.nodes.find(({ name }) => name !== leader)!
    await db.put('k', 1, { ttl: 1 })
    const events = eventsOf(await follower.db.mirror({ prefix: '' }))
    cluster.pause(follower.name)
    await db.touch('k', 60)
    await cluster.advance(2000)
    cluster.resume(follower.name)
    await cluster.advance(500)
    assert.deepEqual(events, [])
  })

  test('H90: of a client expires keys without a node, and reloads when the missed changes are gone', async (t) => {
    const clock = stopSystemClock(t)
    const dir = await temporary(t)
    const start = async () => {
      const node = await open({
        ...config(dir, { retainBytes: 65_536, retainMs: 0 }),
        storage: { dir, fsync: 'never' },
      })
      atEnd(t, () => node.close())
      return node
    }
    const first = await start()
    await first.putMany(['same', 'changed', 'deleted'].map((key) => ({ key: `m/${key}`, value: { n: 1 } })))
    await first.put('m/short', 1, { ttl: 5 })
    const client = await connect(dir)
    atEnd(t, () => client.close())
    const mirror = await client.mirror({ prefix: 'm/', stripPrefix: true })
    const [events, same] = [eventsOf(mirror), mirror.get('same')]
    await first.close()
    await clock.advanceUntil('the key has expired', () => !mirror.has('short'), 200)
    assert.deepEqual(events.splice(0), ['stale', 'short=undefined'])

    // The clock stands still, so the client does not connect yet.
    const second = await start()
    await second.put('m/changed', 2)
    await second.deleteMany(['m/deleted', 'm/short'])
    await displace(second)
    await clock.advanceUntil('the mirror is current', () => !mirror.isStale, 200)
    assert.deepEqual(events, ['changed=2 deleted=undefined', 'fresh'])
    assert.equal(mirror.get('same'), same)
  })

  for (const heartbeatMs of [1000, 6000]) {
    test(`of a busy prefix follows a cluster time that has gone back, with heartbeatMs ${heartbeatMs}`, async (t) => {
      const clock = stopSystemClock(t)
      // A node measures its downtime by the wall clock, so the cluster time stands still while the node is down.
      const wallMs = systemPorts.clock.wallMs()
      systemPorts.clock.wallMs = () => wallMs
      const dir = await temporary(t)
      const start = () => fileNode(t, dir, { ...on, storage: { dir, fsync: 'never' } })
      const first = await start()
      const client = await connect(dir)
      atEnd(t, () => client.close())
      const mirror = await client.mirror({ prefix: '', heartbeatMs })
      await first.close()
      await clock.advance(60_000)
      const node = await start()
      const write = async () => (await node.put('alive', true, { ttl: 30 })).revision
      await clock.advanceUntil('the mirror is back', () => write().then(() => mirror.revision > 0), 250)
      for (let ms = 0; ms < 3 * heartbeatMs; ms += 250) {
        await clock.advance(250)
        await mirror.reached(await write())
      }
      assert.deepEqual([mirror.has('alive'), mirror.isStale], [true, false])
    })
  }

  test('that lags behind is stale, although heartbeats wait among its changes', async (t) => {
    const clock = stopSystemClock(t)
    const dir = await temporary(t)
    const node = await fileNode(t, dir, { ...on, storage: { dir, fsync: 'never' } })
    const client = await connect(dir)
    atEnd(t, () => client.close())
    const gate = Promise.withResolvers<boolean>()
    const schema = z.number().refine(() => gate.promise)
    const mirror = await client.mirror({ prefix: '', schema, heartbeatMs: 100 })
    const isStale: boolean[] = []
    mirror.on('change', () => isStale.push(mirror.isStale))
    for (let n = 1; n <= 20; n++) {
      await client.put('a', n)
      await client.get('a')
      await clock.advance(50)
    }
    gate.resolve(true)
    await mirror.reached((await node.put('a', 0)).revision)
    assert.deepEqual([isStale[9], isStale[20]], [true, false])
  })

  test('shows a new order of fields and items, and keeps a value that is written again', async (t) => {
    const db = await memoryNode(t, on)
    const mirror = await db.mirror({ prefix: '' })
    for (const valueOf of [
      (items: number[]) => new Map(items.map((n) => [n, true])),
      (items: number[]) => Object.fromEntries(items.map((n) => [`field ${n}`, true])),
      (items: number[]) => ({ nested: [new Set(items.map((n) => new Date(n)))] }),
    ]) {
      const mirrored = async (items: number[]): Promise<unknown> => {
        await mirror.reached((await db.put('a', valueOf(items))).revision)
        return mirror.get('a')
      }
      assert.equal(await mirrored([1, 2]), await mirrored([1, 2]))
      assert.equal(inspect(await mirrored([2, 1]), { depth: 9 }), inspect(valueOf([2, 1]), { depth: 9 }))
    }
  })

  test('shows a restore as one change', async (t) => {
    const db = await memoryNode(t, { plugins: { ...on.plugins, backup: { dir: await temporary(t) } } })
    await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
    const { name } = await db.backup.create()
    await db.putMany(['b', 'c'].map((key) => ({ key, value: 2 })))
    const events = eventsOf(await db.mirror({ prefix: '', heartbeatMs: 60_000 }))
    await db.backup.restore({ name })
    await until('the mirror has changed', () => events.length > 0)
    assert.deepEqual(events, ['b=1 c=undefined'])
  })

  test('holds the output of its schema, and the last valid value of a key', async (t) => {
    const db = await memoryNode(t, on)
    const schemas = {
      zod: z.object({ n: z.number(), unit: z.string().default('s') }),
      valibot: valibot.objectAsync({ n: valibot.number(), unit: valibot.optional(valibot.string(), 's') }),
    }
    for (const [prefix, schema] of Object.entries(schemas)) {
      await db.put(`${prefix}bad`, 'text')
      await db.put(`${prefix}a`, { n: 1 })
      const mirror = await db.mirror({ prefix, stripPrefix: true, schema, heartbeatMs: 60_000 })
      t.after(() => mirror.close())
      const events = eventsOf(mirror)
      assert.deepEqual([...mirror.invalid.keys()], ['bad'])
      await db.put(`${prefix}a`, { n: 'two' })
      await mirror.reached((await db.touch(`${prefix}a`, 600)).revision)
      const typed: { n: number; unit: string } | undefined = mirror.get('a')
      assert.deepEqual(typed, { n: 1, unit: 's' })
      assert.match(mirror.invalid.get('a')![0]!.message, /number/)
      await db.delete(`${prefix}a`)
      await mirror.reached((await db.put(`${prefix}bad`, { n: 3 })).revision)
      assert.deepEqual(events, ['invalid a', 'a=undefined', 'bad={"n":3,"unit":"s"}'])
      assert.equal(mirror.invalid.size, 0)
    }
  })

  test('survives a schema and listeners that throw, and freezes only its own copy', async (t) => {
    const db = await memoryNode(t, on)
    const schema = z.unknown().refine((value) => value !== 0 || assert.fail('zero'))
    const mirror = await db.mirror({ prefix: '', schema })
    mirror.on('change', () => assert.fail('at once'))
    mirror.on('change', () => Promise.reject(new Error('later')))
    const watch = db.watch()
    t.after(() => watch[Symbol.asyncDispose]())
    await watch.next()
    await db.put('a', { list: [] })
    await mirror.reached((await db.put('a', 0)).revision)
    assert.ok(Object.isFrozen(mirror.get('a')))
    assert.equal(Object.isFrozen((await watch.next()).value!.changes[0]!.value), false)
    assert.deepEqual(mirror.invalid.get('a'), [{ message: 'zero' }])
  })

  test('keeps the last whole revision beyond its limits, and catches up when the keys fit again', async (t) => {
    const db = await memoryNode(t, on)
    const mirror = await db.mirror({ prefix: '', maxKeys: 2, maxBytes: 2000, heartbeatMs: 60_000 })
    const events = eventsOf(mirror)
    // Replaced and deleted values no longer count.
    for (let i = 0; i < 5; i++) {
      await db.put('a', String(i).repeat(1000))
      await db.delete('a')
    }
    await mirror.reached((await db.put('a', 'x'.repeat(1000))).revision)
    events.length = 0
    await db.putMany(['b', 'c'].map((key) => ({ key, value: 1 })))
    await until('the mirror is stale', () => mirror.isStale)
    await fails(Promise.reject(mirror.error), 'BATCH_TOO_LARGE', /more than 2 keys\. Raise maxKeys/)
    assert.deepEqual([...mirror.keys()], ['a'])
    await fails(db.mirror({ prefix: '', maxBytes: 1000 }), 'BATCH_TOO_LARGE', /1000 bytes\. Raise maxBytes/)
    await until('no watch is left', () => db.plugin('event-stream').stats().watches === 0)

    await mirror.reached((await db.delete('b')).revision, { timeoutMs: 60_000 })
    assert.deepEqual(events, ['error', 'stale', 'c=1', 'fresh'])
    assert.deepEqual([mirror.isStale, mirror.error], [false, undefined])
  })

  test('ends by close, by its signal, and with its store', async (t) => {
    const db = await memoryNode(t, on)
    await db.put('a', 1)
    const stop = new AbortController()
    const [closed, aborted, last] = await Promise.all(
      [undefined, stop.signal, undefined].map((signal) => db.mirror({ prefix: '', signal })),
    )
    const waits = Promise.all([
      fails(closed!.reached(9), 'STOPPED', /mirror has been closed/),
      assert.rejects(aborted!.reached(9), { name: 'AbortError' }),
      fails(last!.reached(9, { timeoutMs: 60_000 }), 'STOPPED', /store has been closed/),
    ])
    await closed!.close()
    stop.abort()
    await until('one watch is left', () => db.plugin('event-stream').stats().watches === 1)
    await db.close()
    await waits
    assert.deepEqual([last!.get('a'), last!.isStale, last!.error], [1, true, undefined])
  })

  test('needs a leader to load, unless it reads eventually', async (t) => {
    const cluster = await testCluster({ nodes: 3, config: on })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    await db.put('a', 1)
    cluster.partition(['n1'])
    await cluster.advance(10_000)
    await assert.rejects(db.mirror({ prefix: '' }), { code: 'NO_LEADER' })
    const mirror = await db.mirror({ prefix: '', consistency: 'eventual' })
    await cluster.advance(1100)
    assert.deepEqual([mirror.get('a'), mirror.isStale], [1, true])
  })

  test('refuses invalid options, and names the line of config that it needs', async (t) => {
    const db = await memoryNode(t, on)
    for (const [options, message] of [
      ['flags/', /options: found "flags\/", expected an object/],
      [{}, /prefix: found undefined/],
      [{ prefix: '', shema: 1 }, /"shema".*"schema"/],
      [{ prefix: '', schema: { type: 'object' } }, /schema: found an object, expected a Standard Schema/],
      [{ prefix: '', heartbeatMs: 5 }, /heartbeatMs: found 5, expected a whole number from 100/],
      [{ prefix: '', consistency: 'weak' }, /consistency: found "weak"/],
    ] as const) {
      await fails(db.mirror(options as never), 'INVALID_OPTION', message)
    }
    const mirror = await db.mirror({ prefix: '' })
    await fails(mirror.reached({ revision: 1 } as never), 'INVALID_ARGUMENT', /revision: found an object/)
    assert.throws(() => mirror.on('changed' as never, () => 0), /event: found "changed"/)
    const without = await memoryNode(t)
    await fails(without.mirror({ prefix: '' }), 'PLUGIN_NOT_ENABLED', /^db\.mirror .*"event-stream": true/)
  })
})
