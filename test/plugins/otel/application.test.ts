// In an application with its own tracer provider: Concord uses it, and does not change it.

import assert from 'node:assert/strict'
import { type TestContext, beforeEach, test } from 'node:test'
import * as api from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  TracerProvider,
} from '@opentelemetry/sdk-trace'
import { type RequestStart, definePlugin } from '../../../engine/plugin.ts'
import { conventionsFor } from '../../../plugins/otel/conventions.ts'
import { RequestSpans } from '../../../plugins/otel/requests.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { tracedNode } from './node.ts'

const { SpanStatusCode, context, trace } = api
const exporter = new InMemorySpanExporter()
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] })
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
trace.setGlobalTracerProvider(provider)
const tracer = trace.getTracer('application')

const byText = (one: string | undefined, other: string | undefined) => (one! < other! ? -1 : 1)
const ended = (name: string): ReadableSpan[] =>
  exporter.getFinishedSpans().filter((span) => span.name === name)
const inSpan = <R>(name: string, work: () => Promise<R>): Promise<R> =>
  tracer.startActiveSpan(name, (span) => work().finally(() => span.end()))

beforeEach(() => exporter.reset())

test("the application's provider is logged once and survives close", async (t) => {
  const { db, lines } = await tracedNode(t, { exporter: 'otlp' })
  const said = lines.filter(({ msg }) => /tracer provider/.test(String(msg)))
  assert.deepEqual(
    said.map(({ level, msg, provider: name }) => [level, msg, name]),
    [
      [
        30,
        "spans go to the tracer provider of the application; plugins.otel.exporter: 'otlp' is ignored",
        'TracerProvider',
      ],
    ],
  )
  await db.close()
  tracer.startSpan('after').end()
  assert.equal(ended('after').length, 1)
})

test('a call span has its parent and status, but no keys or values', async (t) => {
  const { db } = await tracedNode(t)
  await inSpan('outer', () => db.put('CANARY', 'CANARY', { ttl: 60 }))
  await rejection(db.put('CANARY', () => 'CANARY'))
  await db.putMany([
    { key: 'CANARY', value: 1 },
    { key: 'CANARY2', value: 1 },
  ])
  const [outer] = ended('outer')
  const [good, bad] = ended('concord.api.put')
  assert.equal(good?.parentSpanContext?.spanId, outer?.spanContext().spanId)
  const { 'concord.revision': revision, ...attributes } = good!.attributes
  assert.equal(typeof revision, 'number')
  assert.deepEqual(attributes, {
    'db.system.name': 'concord',
    'db.operation.name': 'put',
    'concord.operation': 'put',
    'concord.result': 'ok',
    'concord.has_ttl': true,
    'concord.node': (await db.status()).node.name,
  })
  assert.deepEqual(bad?.status, { code: SpanStatusCode.ERROR, message: 'INVALID_VALUE' })
  assert.equal(bad?.attributes['error.type'], 'INVALID_VALUE')
  const [many] = ended('concord.api.put_many')
  assert.equal(many?.attributes['db.operation.name'], 'BATCH put')
  assert.equal(many?.attributes['db.operation.batch.size'], 2)
  const told = exporter
    .getFinishedSpans()
    .map(({ name, attributes: all, events, status }) => [name, all, events, status])
  assert.doesNotMatch(JSON.stringify(told), /CANARY/)
})

test('the key is an attribute if the config allows it', async (t) => {
  const { db } = await tracedNode(t, { keys: 'plain' })
  await db.put('a', 1)
  const { db: other } = await tracedNode(t, { keys: 'hash' })
  await other.put('a', 1)
  const keys = ended('concord.api.put').map(({ attributes }) => attributes['concord.key'])
  assert.deepEqual(keys, ['a', 'sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb'])
})

test('batched writes share one span that links to all', async (t) => {
  const { db } = await tracedNode(t)
  exporter.reset()
  await Promise.all(['a', 'b', 'c'].map((key) => db.put(key, 1)))
  const writes = ended('concord.api.put').map((span) => span.spanContext())
  await until('the spans have ended', () => ended('concord.raft.apply').length > 0)
  const batches = ended('concord.raft.batch')
  assert.deepEqual(
    batches.map(({ parentSpanContext }) => parentSpanContext?.spanId).toSorted(byText),
    writes.map(({ spanId }) => spanId).toSorted(byText),
  )
  const [first, ...others] = batches
  assert.deepEqual(
    first?.links.map(({ context: linked }) => linked.spanId).toSorted(byText),
    writes.map(({ spanId }) => spanId).toSorted(byText),
  )
  for (const other of others) {
    assert.deepEqual(
      other.links.map(({ context: linked }) => linked.spanId),
      [first?.spanContext().spanId],
    )
  }
  assert.equal(ended('concord.raft.apply').length, 1)
})

test('the spans of the log are complete when the node has closed', async (t) => {
  const { db } = await tracedNode(t)
  await db.put('a', 1)
  await db.close()
  assert.deepEqual(
    ['concord.raft.fsync', 'concord.raft.batch', 'concord.raft.apply'].map((name) => ended(name).length),
    [1, 1, 1],
  )
})

test('background calls of plugins, probes and unsampled callers create no spans', async (t) => {
  const beat = definePlugin({
    name: 'beat',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      return { beat: () => ctx.store.put('beat', 1) }
    },
  })
  const { db } = await tracedNode(t, true, { http: { port: 0 } })
  const { db: other } = await openWith(t, beat)
  exporter.reset()
  await (other.plugin(beat) as { beat(): Promise<unknown> }).beat()
  const { url } = db.plugin('http')
  assert.equal((await fetch(`${url}/livez`)).status, 200)
  const get = (flags: string) => {
    const traceparent = `00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-${flags}`
    return fetch(`${url}/api/v1/kv/a`, { headers: { traceparent } })
  }
  await get('00')
  await get('01')
  await until('the spans have ended', () => ended('GET /api/v1/kv/:key').length > 0)
  const names = exporter.getFinishedSpans().map(({ name }) => name)
  assert.deepEqual(names, ['concord.api.get', 'GET /api/v1/kv/:key'])
})

async function openWith(t: TestContext, plugin: unknown) {
  const { memoryNode } = await import('../../support/node.ts')
  return { db: await memoryNode(t, { use: [plugin], plugins: { otel: true, beat: true } } as never) }
}

test('a request span fails on 5xx or without a response', () => {
  const requests = new RequestSpans({
    api,
    tracer,
    conventions: conventionsFor('none'),
    node: { name: 'n1' },
    selection: { shouldRecord: () => true },
  })
  for (const status of [200, 404, 503, undefined]) {
    const route = `/${status}`
    requests.startSpan({ method: 'GET', route, scheme: 'http', headers: {} } as RequestStart)!.ended(status)
  }
  assert.deepEqual(
    exporter.getFinishedSpans().map(({ name, status }) => [name, status.code]),
    [
      ['GET /200', SpanStatusCode.UNSET],
      ['GET /404', SpanStatusCode.UNSET],
      ['GET /503', SpanStatusCode.ERROR],
      ['GET /undefined', SpanStatusCode.ERROR],
    ],
  )
})

test('a request span has conventional attributes, with route for path', async (t) => {
  const { db } = await tracedNode(t, true, { http: { port: 0 } })
  const url = new URL(db.plugin('http').url!)
  await fetch(`${url.origin}/api/v1/kv/CANARY`, { headers: { 'user-agent': 'a test' } })
  await until('the spans have ended', () => ended('GET /api/v1/kv/:key').length > 0)
  assert.deepEqual(ended('GET /api/v1/kv/:key')[0]?.attributes, {
    'http.request.method': 'GET',
    'http.route': '/api/v1/kv/:key',
    'http.response.status_code': 404,
    'url.scheme': 'http',
    'url.path': '/api/v1/kv/:key',
    'user_agent.original': 'a test',
    'client.address': '127.0.0.1',
    'server.address': '127.0.0.1',
    'server.port': Number(url.port),
    'concord.node': (await db.status()).node.name,
  })
})

test('the sample ratio applies to requests that begin here', async (t) => {
  const { db } = await tracedNode(t, { sampleRatio: 0 }, { http: { port: 0 } })
  const url = `${db.plugin('http').url}/api/v1/kv/a`
  const mine = await fetch(url)
  assert.match(mine.headers.get('traceparent')!, /^00-[0-9a-f]{32}-[0-9a-f]{16}-00$/)
  const traceparent = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`
  await fetch(url, { headers: { traceparent } })
  await until('the spans have ended', () => ended('GET /api/v1/kv/:key').length > 0)
  const traces = exporter.getFinishedSpans().map((span) => span.spanContext().traceId)
  assert.deepEqual(new Set(traces), new Set(['a'.repeat(32)]))
})

test('a request with B3 headers continues their trace', async (t) => {
  const { db } = await tracedNode(t, true, { http: { port: 0 } })
  const { url } = db.plugin('http')
  const traceId = '0af7651916cd43dd8448eb211c80319c'
  const several = { 'x-b3-traceid': traceId, 'x-b3-spanid': 'b7ad6b7169203331', 'x-b3-sampled': '1' }
  const one = { b3: `${traceId}-b7ad6b7169203331-1` }
  for (const headers of [several, one]) {
    const answer = await fetch(`${url}/api/v1/kv/a`, { headers })
    assert.match(answer.headers.get('traceparent')!, new RegExp(`^00-${traceId}-[0-9a-f]{16}-01$`))
  }
  for (const headers of [{ b3: '0' }, { 'x-b3-sampled': '0' }]) {
    const answer = await fetch(`${url}/api/v1/kv/a`, { headers })
    assert.match(answer.headers.get('traceparent')!, /-00$/, 'not to be recorded')
  }
})

test('log lines have the ids of the current span', async (t) => {
  const talker = definePlugin({
    name: 'talker',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ({
      talk() {
        ctx.log.info({ n: 1 }, 'with fields')
        ctx.log.info('a message')
        ctx.log.error(new Error('an error'))
      },
    }),
  })
  const { pino } = await import('pino')
  const lines: Record<string, unknown>[] = []
  const logger = pino({}, { write: (line: string) => void lines.push(JSON.parse(line) as never) })
  const { memoryNode } = await import('../../support/node.ts')
  const db = await memoryNode(t, {
    log: { logger },
    use: [talker],
    plugins: { otel: true, talker: true },
  } as never)
  const { talk } = db.plugin(talker)
  lines.length = 0
  const ids = await inSpan('outer', async () => {
    talk()
    const otel = db.plugin('otel')
    return [otel.currentTraceId(), otel.currentSpanId()]
  })
  talk()
  const found = lines.map(({ msg, trace_id: traceId, span_id: spanId }) => [msg, traceId, spanId])
  const none = [undefined, undefined]
  assert.deepEqual(found, [
    ['with fields', ...ids],
    ['a message', ...ids],
    ['an error', ...ids],
    ['with fields', ...none],
    ['a message', ...none],
    ['an error', ...none],
  ])
})

test('the manual API', async (t) => {
  const { db } = await tracedNode(t)
  const otel = db.plugin('otel')
  assert.equal(otel.enabled(), true)
  assert.equal(otel.currentTraceId(), undefined)
  const result = await otel.withSpan('checkout', { items: 2 }, async () => {
    otel.setAttribute('step', 'pay')
    otel.setAttributes({ total: 3, paid: true })
    otel.addEvent('paid', { by: 'card' })
    const child = otel.startSpan('child')
    assert.equal(child.spanContext().traceId, otel.currentTraceId())
    otel.endSpan(child)
    otel.setStatus('ok')
    await db.put('a', 1)
    return 7
  })
  assert.equal(result, 7)
  const failure = new Error('no')
  const fails = () => {
    throw failure
  }
  assert.throws(() => otel.withSpan('sync', fails), failure)
  assert.equal(await rejection(otel.withSpan('async', async () => fails())), failure)
  // Like the queries of other libraries.
  // oxlint-disable-next-line unicorn/no-thenable
  const query = { then: (done: (rows: number) => void) => void setImmediate(done, 3) }
  const rows = otel.withSpan('query', () => query)
  assert.equal(ended('query').length, 0, 'it runs until the query has its answer')
  assert.equal(await rows, 3)
  assert.equal(ended('query').length, 1)
  assert.throws(() => otel.withSpan('nothing', {}, undefined as never), { code: 'INVALID_ARGUMENT' })
  const [span] = ended('checkout')
  assert.deepEqual(span?.attributes, { items: 2, step: 'pay', total: 3, paid: true })
  assert.deepEqual(
    span?.events.map(({ name, attributes }) => [name, attributes]),
    [['paid', { by: 'card' }]],
  )
  assert.equal(ended('concord.api.put')[0]?.parentSpanContext?.spanId, span?.spanContext().spanId)
  for (const name of ['sync', 'async']) {
    const [failed] = ended(name)
    assert.equal(failed?.status.code, SpanStatusCode.ERROR)
    assert.equal(failed?.events[0]?.name, 'exception')
  }
})
