// A call through a client in a traced application is one trace: a span of the client, with the spans of the
// node as its children.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, beforeEach, test } from 'node:test'
import { SpanKind, SpanStatusCode, context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  TracerProvider,
} from '@opentelemetry/sdk-trace'
import { type CommandCall, type Context, definePlugin } from '../../../engine/plugin.ts'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import { readEndpointFile } from '../../../runtime/protocol/socket-path.ts'
import { type Config, type Remote, connect } from '../../../runtime/index.ts'
import { RawClient, clientOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'

/** The service of a plugin that makes calls of the store. */
interface Trade {
  once(): Promise<unknown>
}

/** A client can run the commands of plugins, for the command line. */
interface CommandRunner {
  [RUN_COMMAND](name: string, call: object): Promise<unknown>
}

const exporter = new InMemorySpanExporter()
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }))
const tracer = trace.getTracer('application')
beforeEach(() => exporter.reset())

const ended = (name: string): ReadableSpan[] =>
  exporter.getFinishedSpans().filter((span) => span.name === name)
const parentOf = (span: ReadableSpan | undefined) => span?.parentSpanContext?.spanId
const inSpan = <R>(work: () => Promise<R>): Promise<R> =>
  tracer.startActiveSpan('application', (span) => work().finally(() => span.end()))

async function tracedNode(t: TestContext, plugins: Config['plugins'] = {}, use: Config['use'] = []) {
  const home = await temporary(t)
  const node = await fileNode(t, home, { use, plugins: { otel: true, ...plugins } })
  return { dir: join(home, 'data'), node }
}

async function overHttp(t: TestContext): Promise<{ remote: Remote; port: number }> {
  const { node } = await tracedNode(t, { http: { port: 0 } })
  const url = node.plugin('http').url!
  const remote = await connect(url)
  atEnd(t, () => remote.close())
  return { remote, port: Number(new URL(url).port) }
}

test('a call through the socket of a node', async (t) => {
  const { dir, node } = await tracedNode(t, { 'event-stream': true })
  const watch = node.watch({ prefix: 'CANARY' })
  await watch.next()
  const remote = await clientOf(t, dir)
  await inSpan(() => remote.put('CANARY', 'CANARY'))
  await until('the spans have ended', () => ended('concord.api.put').length > 0)
  const [[outer], [client], [server]] = [ended('application'), ended('put'), ended('concord.api.put')]
  assert.deepEqual([client?.kind, server?.kind], [SpanKind.CLIENT, SpanKind.SERVER])
  assert.deepEqual(
    [parentOf(client), parentOf(server)],
    [outer?.spanContext().spanId, client?.spanContext().spanId],
  )
  assert.deepEqual(client?.attributes, { 'db.system.name': 'concord', 'db.operation.name': 'put' })
  const { value: batch } = await watch.next()
  const { traceId, spanId } = server!.spanContext()
  assert.equal(batch?.changes[0]?.trace, `00-${traceId}-${spanId}-01`, 'the change names the write')
  const told = exporter.getFinishedSpans().map(({ name, attributes, status }) => [name, attributes, status])
  assert.doesNotMatch(JSON.stringify(told), /CANARY/)
})

test('a call over HTTP has the address of the endpoint, and a failed one its code', async (t) => {
  const { remote, port } = await overHttp(t)
  await inSpan(() =>
    remote.putMany([
      { key: 'a', value: 1 },
      { key: 'b', value: 1 },
    ]),
  )
  const error = await inSpan(() => rejection(remote.increment('a', { by: 'CANARY' as never })))
  const endpoint = { 'server.address': '127.0.0.1', 'server.port': port }
  assert.deepEqual(ended('BATCH put')[0]?.attributes, {
    'db.system.name': 'concord',
    'db.operation.name': 'BATCH put',
    'db.operation.batch.size': 2,
    ...endpoint,
  })
  const [failed] = ended('increment')
  assert.deepEqual(failed?.status, { code: SpanStatusCode.ERROR, message: error.code })
  assert.equal(failed?.attributes['error.type'], error.code)
})

test('a transaction function is one client span with child calls', async (t) => {
  const { dir } = await tracedNode(t)
  const remote = await clientOf(t, dir)
  await inSpan(() => remote.txn(async (tx) => tx.put('a', [await tx.get('b')])))
  await until('the spans have ended', () => ended('concord.api.txn').length > 1)
  const [client] = ended('txn')
  for (const server of ended('concord.api.txn')) assert.equal(parentOf(server), client?.spanContext().spanId)
})

test('plugin commands and service calls parent their nested calls', async (t) => {
  const trade = definePlugin({
    name: 'trade',
    version: '1.0.0',
    apiVersion: 1,
    commands: [
      { name: 'trade once', summary: 'put once', run: ({ store }: CommandCall) => store.put('a', 1) },
      {
        name: 'trade often',
        summary: 'put often',
        async *run({ store }: CommandCall) {
          yield await store.put('a', 1)
          yield await store.put('a', 2)
        },
      },
    ],
    setup: (ctx: Context): Trade => ({
      once: () => ctx.asOperation('trade.here', {}, () => ctx.store.put('a', 3)),
    }),
  })
  const { dir, node } = await tracedNode(t, { trade: true } as never, [trade])
  const remote = (await clientOf(t, dir)) as unknown as CommandRunner
  const call = { arguments: {}, options: {}, signal: new AbortController().signal }
  await remote[RUN_COMMAND]('trade once', call)
  const records = (await remote[RUN_COMMAND]('trade often', call)) as AsyncIterable<unknown>
  for await (const _ of records);
  await (node.plugin('trade' as never) as Trade).once()
  const puts = () => ended('concord.api.put').map(parentOf)
  await until('the spans have ended', () => puts().length === 4)
  const [once, often, here] = ['once', 'often', 'here'].map((name) => {
    const [span, ...more] = ended(`concord.api.trade.${name}`)
    assert.equal(more.length, 0)
    return span!.spanContext().spanId
  })
  assert.deepEqual(puts(), [once, often, often, here])
})

test('an unsampled caller creates no spans, neither at the client nor at the node', async (t) => {
  const { dir } = await tracedNode(t)
  const remote = await clientOf(t, dir)
  exporter.reset()
  const caller = { traceId: 'a'.repeat(32), spanId: 'b'.repeat(16), traceFlags: 0 }
  await context.with(trace.setSpanContext(context.active(), caller), () => remote.put('a', 1))
  await inSpan(() => remote.put('a', 1))
  await until('the spans have ended', () => ended('concord.api.put').length > 0)
  assert.equal(ended('concord.api.put').length, 1)
  assert.equal(ended('put').length, 1)
})

test('an invalid trace is ignored', async (t) => {
  const { dir } = await tracedNode(t)
  const client = new RawClient(t, (await readEndpointFile(dir))!.path)
  await client.sendHello()
  const odd = [7, 'x', `00-${'0'.repeat(32)}-${'b'.repeat(16)}-01`, null]
  for (const [at, traceparent] of odd.entries()) {
    client.send({ id: at + 1, head: { method: 'get', key: 'a', traceparent, tracestate: odd } })
    const { kind } = await client.message(({ id }) => id === at + 1)
    assert.equal(kind, 4)
  }
  const spans = ended('concord.api.get')
  assert.deepEqual(new Set(spans.map(({ kind }) => kind)), new Set([SpanKind.SERVER]))
  assert.ok(spans.every((span) => parentOf(span) === undefined))
})
