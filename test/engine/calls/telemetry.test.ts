/** Telemetry of a node: one event for each call, entry and write, and never a value. */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'node:test'
import { createMachine } from '../../../core/machine/index.ts'
import { nodeListener } from '../../../runtime/lifecycle/node-events.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { createTelemetry, type TelemetryEvents, type TelemetryName } from '../../../core/telemetry.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const NAMES: readonly TelemetryName[] = [
  'api.put',
  'api.get',
  'api.get_with_ttl',
  'api.ttl',
  'api.delete',
  'api.touch',
  'api.increment',
  'api.put_if',
  'api.delete_if',
  'api.put_many',
  'api.get_many',
  'api.delete_many',
  'api.touch_many',
  'api.txn',
  'operation.apply',
  'log.append',
  'ttl.cleanup',
  'snapshot.created',
  'snapshot.loaded',
  'snapshot.installed',
  'storage.space',
]

/** A plugin that records all events. */
function listener(): { heard: [TelemetryName, object][]; config: never } {
  const heard: [TelemetryName, object][] = []
  const definition = definePlugin({
    name: 'ear',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      for (const name of NAMES) ctx.telemetry.on(name, (payload: object) => void heard.push([name, payload]))
    },
  })
  return { heard, config: { use: [definition], plugins: { ear: true } } as never }
}

test('every call of the store emits one event with its result', async (t) => {
  const { heard, config } = listener()
  const db = await memoryNode(t, config)
  heard.length = 0
  await db.put('a', 'CANARY', { ttl: 100 })
  await db.get('a')
  await db.get('a', { consistency: 'eventual' })
  await db.getEntry('a')
  await db.ttl('a')
  await db.touch('a', 5)
  await db.increment('n')
  await db.putIf('a', 'CANARY', { condition: () => true })
  await db.deleteIf('a', { ifRevision: 0 })
  await db.delete('a')
  await db.putMany([{ key: 'b', value: 'CANARY' }])
  await db.getMany(['b', 'c'])
  await db.touchMany([{ key: 'b', ttl: 5 }])
  await db.deleteMany(['b'])
  await db.txn(async (tx) => tx.put('c', 'CANARY'))
  await db.with({ timeoutMs: 30_000 }).get('c')
  await rejection(db.put('', 1))
  const calls = heard.filter(([name]) => name.startsWith('api.'))
  assert.deepEqual(
    calls.map(([name]) => name),
    [
      'api.put',
      'api.get',
      'api.get',
      'api.get_with_ttl',
      'api.ttl',
      'api.touch',
      'api.increment',
      'api.put_if',
      'api.delete_if',
      'api.delete',
      'api.put_many',
      'api.get_many',
      'api.touch_many',
      'api.delete_many',
      'api.txn',
      'api.get',
      'api.put',
    ],
  )
  const first = calls[0]?.[1] as TelemetryEvents['api.put']
  assert.deepEqual(
    { ...first, durationMs: 0 },
    { key: 'a', hasTtl: true, compressed: false, result: 'ok', durationMs: 0 },
  )
  const last = calls.at(-1)?.[1] as TelemetryEvents['api.put']
  assert.deepEqual([last.result, last.code], ['error', 'INVALID_KEY'])
  assert.equal((calls[2]?.[1] as TelemetryEvents['api.get']).consistency, 'eventual')
  assert.deepEqual((calls[7]?.[1] as TelemetryEvents['api.put_if']).hasCondition, true)
  assert.ok(heard.some(([name]) => name === 'operation.apply'))
  assert.ok(!JSON.stringify(heard).includes('CANARY'), 'no value in any payload')
})

test('a call whose options are not an object is refused in the same way with and without a listener', async (t) => {
  const { heard, config } = listener()
  for (const db of [await memoryNode(t), await memoryNode(t, config)]) {
    assert.equal((await rejection(db.putIf('a', 1, 'text' as never))).code, 'INVALID_OPTION')
    assert.equal((await rejection(db.deleteIf('a', 5 as never))).code, 'INVALID_OPTION')
  }
  const codes = heard
    .filter(([name]) => name.endsWith('_if'))
    .map(([, event]) => 'code' in event && event.code)
  assert.deepEqual(codes, ['INVALID_OPTION', 'INVALID_OPTION'])
})

test('log writes, snapshots and their loading are reported, and replays are marked', async (t) => {
  const dir = await temporary(t)
  const before = await fileNode(t, dir)
  await before.put('a', 1)
  await before.cluster.snapshot()
  await before.put('b', 2)
  await before.close()
  const { heard, config } = listener()
  const db = await fileNode(t, dir, config)
  const came = heard.map(([name]) => name).filter((name) => name.startsWith('snapshot.'))
  assert.deepEqual(came, ['snapshot.loaded'], 'no snapshot is installed at a start')
  const replayed = heard.filter(
    ([name, payload]) => name === 'operation.apply' && 'replay' in payload && payload.replay,
  )
  assert.ok(replayed.length > 0)
  heard.length = 0
  await db.put('c', 3, { ttl: 0.001 })
  while (!heard.some(([name]) => name === 'ttl.cleanup'))
    await new Promise((resolve) => setImmediate(resolve))
  await db.cluster.snapshot()
  const names = new Set(heard.map(([name]) => name))
  for (const name of ['log.append', 'operation.apply', 'snapshot.created', 'ttl.cleanup'] as const) {
    assert.ok(names.has(name), name)
  }
  const applied = heard.find(
    ([name]) => name === 'operation.apply',
  )?.[1] as TelemetryEvents['operation.apply']
  assert.deepEqual([applied.commands, applied.replay], [1, false])
})

test('a long log is replayed in order, in slices between which the event loop turns', async (t) => {
  // On a running clock, a slice that has had to wait for the event loop would last longer.
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const before = await fileNode(t, dir)
  for (let n = 0; n < 20; n++) await before.put('a', `${n}`.padEnd(10_000))
  await before.close()
  let pass = 0
  const passes: number[] = []
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.telemetry.on('operation.apply', ({ replay, bytes }) => {
        if (!replay || bytes < 10_000) return
        passes.push(pass)
        setImmediate(() => pass++)
        // Longer than a slice.
        clock.nowMs += 6
      })
    },
  })
  const db = await fileNode(t, dir, { use: [slow], plugins: { slow: true } } as never)
  assert.equal(db.local.get('a'), '19'.padEnd(10_000))
  assert.equal(passes.length, 20)
  assert.ok(new Set(passes).size >= 18, `entries were applied in the passes ${passes.join()}`)
})

test('a leader’s snapshot, a change of role and a full volume are reported', () => {
  const telemetry = createTelemetry('n1')
  const heard: unknown[] = []
  telemetry.on('snapshot.installed', (payload) => heard.push(payload))
  telemetry.on('state.change', (payload) => heard.push(payload))
  telemetry.on('storage.space', (payload) => heard.push(payload))
  const news = nodeListener({
    id: 'n1/x',
    hooks: {} as never,
    log: { info: () => {}, warn: () => {} } as never,
    telemetry,
    peering: undefined,
    configured: undefined,
    hasElections: true,
    node: () => undefined,
  })
  const meta = { index: 7, term: 2, clusterTime: 0, wallTime: 0, membership: {} as never }
  news.installed({ meta, machine: createMachine(), sizeBytes: 100, durationMs: 5 })
  news.leadership({ role: 'follower', term: 2, leader: null, established: false } as never)
  news.space(true)
  news.space(false)
  assert.deepEqual(heard, [
    { index: 7, sizeBytes: 100, durationMs: 5 },
    { role: 'follower', term: 2, leader: null },
    { isFull: true },
    { isFull: false },
  ])
})

test('the same events go to node:diagnostics_channel, with the name of the node', async (t) => {
  const heard: { node?: string; key?: string }[] = []
  const hear = (message: unknown): void => void heard.push(message as object)
  subscribe('concord.api.put', hear)
  t.after(() => unsubscribe('concord.api.put', hear))
  const one = await memoryNode(t, { node: { id: 'left' } })
  const two = await memoryNode(t, { node: { id: 'right' } })
  await one.put('a', 1)
  await two.put('b', 1)
  assert.deepEqual(
    heard.map(({ node, key }) => [node, key]),
    [
      ['left', 'a'],
      ['right', 'b'],
    ],
  )
})

test('cluster.status has the number of keys and their memory', async (t) => {
  const clock = stopSystemClock(t)
  const heard: TelemetryEvents['cluster.status'][] = []
  const recording = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void ctx.telemetry.on('cluster.status', (event) => heard.push(event)),
  })
  const db = await memoryNode(t, { use: [recording], plugins: { listener: true } } as never)
  await db.put('a', 'x'.repeat(100_000))
  await clock.advanceUntil('the event is emitted', () => heard.length > 0, 1000)
  const { usedBytes } = (await db.status()).memory
  assert.ok(usedBytes > 100_000)
  assert.partialDeepStrictEqual(heard[0], { keys: 1, memoryBytes: usedBytes })
})
