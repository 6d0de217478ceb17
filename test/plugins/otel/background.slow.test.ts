// Background work of Concord creates no spans, even if the application traces every HTTP request of its
// process.

import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { Socket } from 'node:net'
import { beforeEach, test } from 'node:test'
import { context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'
import { connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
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
