// Background work of Concord creates no spans, even if the application traces every HTTP request of its
// process. The application's functions that such work calls keep their spans.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { Socket } from 'node:net'
import { beforeEach, test } from 'node:test'
import { promisify } from 'node:util'
import { context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'
import { connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { tracedNode } from './node.ts'
import { receiver } from './receiver.ts'

const FIVE_MINUTES_MS = 300_000

const exporter = new InMemorySpanExporter()
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }))
// Like instrumentations of HTTP: a span for each outgoing request, as a child of the current span.
let requests = 0
subscribe('http.client.request.start', () => {
  requests++
  trace.getTracer('http').startSpan('http request').end()
})
// Like instrumentations of sockets.
let connections = 0
Socket.prototype.connect = new Proxy(Socket.prototype.connect, {
  apply(original, socket, given) {
    if (JSON.stringify(given).includes('"port"')) {
      connections++
      trace.getTracer('net').startSpan('connection').end()
    }
    return Reflect.apply(original, socket, given) as Socket
  },
})
const names = () => exporter.getFinishedSpans().map(({ name }) => name)
beforeEach(() => exporter.reset())

test('three idle nodes create no spans for five minutes', async (t) => {
  const plugins = { otel: true, 'event-stream': true }
  const cluster = await testCluster({ config: { plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.put('a', 1)
  assert.ok(names().includes('concord.api.put'))
  // The followers apply the write, too.
  await cluster.advance(1000)
  exporter.reset()
  await cluster.advance(FIVE_MINUTES_MS)
  assert.deepEqual(names(), [])
})

test('connections between members create no spans', async (t) => {
  const { startAll } = await localCluster(t, ['n1', 'n2', 'n3'], { plugins: { otel: true } })
  const before = connections
  const [db] = await startAll()
  await db!.put('a', 1)
  assert.ok(connections > before, 'they are seen')
  assert.equal(names().includes('connection'), false)
})

test('requests of an exporter create no spans', async (t) => {
  const to = await receiver(t)
  const { db } = await tracedNode(t, { exporter: 'otlp', endpoint: to.http, metrics: true })
  await db.put('a', 1)
  const before = requests
  await db.close()
  assert.ok(to.metrics.length > 0)
  assert.ok(requests > before, 'they are seen')
  assert.equal(names().includes('http request'), false)
})

test('connections of a client create no spans, even within a span', async (t) => {
  const { db } = await tracedNode(t, true, { http: { port: 0 } })
  const before = requests
  const remote = await trace.getTracer('application').startActiveSpan('application', async (span) => {
    const connected = await connect(db.plugin('http').url!)
    span.end()
    return connected
  })
  atEnd(t, () => remote.close())
  assert.ok(requests > before, 'they are seen')
  await remote.put('a', 1)
  await until('the spans have ended', async () => names().includes('application'))
  assert.equal(names().includes('http request'), false)
})

test('a scheduled backup creates no spans, but a requested one does', async (t) => {
  const isTraced: boolean[] = []
  const hear = () => void isTraced.push(trace.getTracer('upload').startSpan('upload').isRecording())
  const dir = await temporary(t)
  const { db } = await tracedNode(t, true, { backup: { dir, schedule: '* * * * * *' } })
  subscribe('concord.backup.finished', hear)
  t.after(() => unsubscribe('concord.backup.finished', hear))
  await until('a backup has run', () => isTraced.length > 0)
  assert.equal(isTraced[0], false)
  await until('a backup is traced', async () => {
    await db.backup.create().catch(() => undefined) // a scheduled one may be under way
    return isTraced.includes(true)
  })
})

test('jobs, leaders, subscribers and listeners have traces of their own, also without the plugin', async (t) => {
  const db = await memoryNode(t, { plugins: { coordination: true, 'event-stream': true } })
  const tracer = trace.getTracer('application')
  const called = new Set<string>()
  const spanOf = (name: string) => (): void => {
    if (!called.has(name)) tracer.startSpan(name).end()
    called.add(name)
  }
  /** Gives up the key of its guard, and fails when Concord has noticed the loss. */
  const losing =
    (name: string) =>
    async ({ signal, guard }: { signal: AbortSignal; guard: { key: string } }): Promise<void> => {
      signal.addEventListener('abort', spanOf(`${name}: abort`))
      await db.delete(guard.key)
      spanOf(name)()
      await until('the loss', () => signal.aborted)
      throw new Error('lost')
    }
  await tracer.startActiveSpan('start', async () => {
    await db.schedule('job', '0 3 1 1 *', losing('job'), { onError: spanOf('job: error') })
    await db.elect('leader', { onLeader: losing('leader'), onError: spanOf('leader: error') })
    const handler = (): never => (spanOf('subscriber')(), assert.fail())
    await db.subscribe('news', handler, { onError: spanOf('subscriber: error') })
    ;(await db.mirror({ prefix: 'flags/' })).on('change', spanOf('mirror'))
  })
  await db.schedules.run({ name: 'job' })
  await db.publish('news', 1)
  await db.put('flags/a', 1)
  await assert.rejects(db.lock('holder', losing('holder')), { message: 'lost' })
  await until('all functions are called', () => called.size === 11)
  assert.deepEqual(names(), [...called])
  assert.ok(exporter.getFinishedSpans().every((span) => span.parentSpanContext === undefined))
})

test('renewals and the warning of a long wait create no spans', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins: { otel: true, coordination: true } } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.elect('leader', { ttl: 3 })
  await db.register('api', { address: 'a', ttl: 3 })
  void db.lock('leader', { ttl: 3 }).catch(() => undefined)
  await cluster.advance(500)
  exporter.reset()
  await cluster.advance(60_000)
  await db.locks.renew({ name: 'leader', id: 'other', fencingToken: 1 })
  assert.deepEqual(names(), [])
})

test('of the schedule of a client, the node traces only the calls of the job', async (t) => {
  const { db } = await tracedNode(t, true, { coordination: true, http: { port: 0 } })
  const url = db.plugin('http').url!
  // This client's process has no OpenTelemetry.
  const program = `
    import { connect } from 'concord-kv'
    const db = await connect(process.argv[1])
    await db.elect('leader')
    await db.elect('leader')
    await new Promise((ran) => db.schedule('a', '* * * * * *', () => db.put('a', 1).then(ran)))
    process.exit()`
  const remote = await connect(url)
  atEnd(t, () => remote.close())
  await Promise.all([
    promisify(execFile)(process.execPath, ['--input-type=module', '-e', program, url]),
    new Promise((ran) => void remote.schedule('b', '* * * * * *', () => remote.delete('b').then(ran))),
  ])
  await remote.close()
  const calls = new Set(names().filter((name) => name.startsWith('concord.api.')))
  assert.deepEqual(calls, new Set(['concord.api.put', 'concord.api.delete']))
})
