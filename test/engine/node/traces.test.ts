// The trace of a write: from the plugin that provides it to the changes and events that contain it, on every
// node.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { test } from 'node:test'
import { type Change, type TelemetryEvents, type TracedCall, definePlugin } from '../../../engine/plugin.ts'
import { encodeDelete, encodePut, tracesIn } from '../../../core/machine/index.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

const span = new AsyncLocalStorage<string>()

const EVENTS = ['log.forward', 'log.append', 'log.commit', 'operation.apply'] as const
type Named = (typeof EVENTS)[number]

const spans = definePlugin({
  name: 'spans',
  version: '1.0.0',
  apiVersion: 1,
  setup(ctx) {
    const traces: Record<Named, string[]> = {
      'log.forward': [],
      'log.append': [],
      'log.commit': [],
      'operation.apply': [],
    }
    const changes: Change[] = []
    const started: TelemetryEvents['call.started'][] = []
    const asked: TracedCall[] = []
    const follow = (name: Named) => ctx.telemetry.on(name, (event) => void traces[name].push(...event.traces))
    EVENTS.forEach(follow)
    ctx.telemetry.on('call.started', (call) => void started.push(call))
    ctx.hooks.applied.tap((batch) => void changes.push(...batch.changes))
    ctx.hooks.trace.tap((call) => {
      asked.push(call)
      if (span.getStore() === 'broken') throw new Error('no span')
      return span.getStore()
    })
    return { traces, changes, started, asked }
  },
})

declare module '../../../engine/plugin.ts' {
  interface PluginRegistry {
    spans: typeof spans
  }
}

const config = { use: [spans], plugins: { spans: true, 'event-stream': true } }
const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'

test('a follower’s trace reaches the changes and events of all nodes', async (t) => {
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [follower, other] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const watch = other!.db.watch({ prefix: 'k' })
  await watch.next()
  await span.run(TRACE, () => follower!.db.put('k', 1))
  await follower!.db.put('plain', 1)
  const { value: batch } = await watch.next()
  assert.equal(batch!.changes[0]!.trace, TRACE)
  await cluster.advance(1000)
  for (const { db } of cluster.nodes) {
    const { changes, traces } = db.plugin(spans)
    const named = changes.filter(({ key }) => key === 'k' || key === 'plain').map(({ trace }) => trace)
    assert.deepEqual(named, [TRACE, undefined])
    assert.deepEqual(traces['log.append'], [TRACE])
    assert.deepEqual(traces['operation.apply'], [TRACE])
  }
  assert.deepEqual(follower!.db.plugin(spans).traces['log.forward'], [TRACE])
  assert.deepEqual(leader.db.plugin(spans).traces['log.commit'], [TRACE])
  assert.deepEqual(follower!.db.plugin(spans).traces['log.commit'], [])
})

test('a trace spanning several entries is named once per event', async (t) => {
  const cluster = await testCluster({ config: { ...config, limits: { entryBytes: 1024 } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  const value = 'x'.repeat(1000)
  await span.run(TRACE, () => Promise.all(['a', 'b', 'c'].map((key) => follower.db.put(key, value))))
  assert.equal(leader.db.plugin(spans).traces['log.commit'].length, 3)
  assert.deepEqual(follower.db.plugin(spans).traces['log.forward'], [TRACE])
  assert.deepEqual(leader.db.plugin(spans).traces['log.append'], [TRACE])
})

test('the trace hook runs once per write, in the caller’s context', async (t) => {
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const { changes, asked, started } = db.plugin(spans)
  const calls: [string, () => Promise<unknown>][] = [
    ['put', () => db.put('a', 1)],
    ['putMany', () => db.putMany([{ key: 'b', value: 1 }])],
    ['putIf', () => db.putIf('a', 2, { expected: 1 })],
    ['increment', () => db.increment('a')],
    ['touch', () => db.touch('a', 60)],
    ['txn', () => db.txn(async (tx) => tx.put('c', (await tx.get<number>('a'))!))],
    ['delete', () => db.delete('a')],
  ]
  for (const [name, call] of calls) {
    const before = { changes: changes.length, asked: asked.length }
    await span.run(`of ${name}`, call)
    assert.deepEqual(
      changes.slice(before.changes).map(({ trace }) => trace),
      [`of ${name}`],
    )
    const questions = asked.slice(before.asked)
    assert.deepEqual(
      questions.map(({ operation, call: number }) => [operation, number]),
      [[name, started.at(-1)!.call]],
    )
  }
})

test('a failing trace hook only drops the trace', async (t) => {
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await span.run('broken', () => db.put('a', 1))
  await span.run('x'.repeat(200), () => db.put('b', 1))
  const { changes } = db.plugin(spans)
  assert.deepEqual(
    changes.map(({ key, trace }) => [key, trace]),
    [
      ['a', undefined],
      ['b', undefined],
    ],
  )
})

test('traces are found in an entry behind any optional header fields', () => {
  const entry = new Writer()
  const add = (encode: (writer: Writer) => void) => {
    const command = new Writer()
    encode(command)
    entry.varint(command.length)
    entry.bytes(command.take())
  }
  const trace = TRACE
  add((writer) => encodePut(writer, { space: 0 }, 'k', 'v'.repeat(300), undefined, 1000))
  add((writer) => encodePut(writer, { space: 0, trace }, 'k', 1, 5000, 1000))
  add((writer) =>
    encodeDelete(writer, { space: 0, actor: 'me', requestId: 'r'.repeat(128), trace: 't' }, 'k'),
  )
  add((writer) =>
    encodeDelete(writer, { space: 300, permissions: { space: 16, key: 'g', revision: 2 }, trace }, 'k'),
  )
  assert.deepEqual(tracesIn(entry.take()), [TRACE, 't'])
})
