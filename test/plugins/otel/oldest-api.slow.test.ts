// An application with the oldest `@opentelemetry/api` that Concord supports: Concord uses the copy of the
// application.

import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'
import { test } from 'node:test'
import type { Context, Span, SpanContext, Tracer } from '@opentelemetry/api'
import { connect } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import { tracedNode } from './node.ts'

registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier === '@opentelemetry/api' ? 'opentelemetry-api-1.0' : specifier, context),
})
const api = await import('@opentelemetry/api')
const { AsyncLocalStorageContextManager } = await import('@opentelemetry/context-async-hooks')

test("spans nest under the application's, and changes carry the trace", async (t) => {
  assert.equal('metrics' in api, false, 'this is the oldest')
  const ended: { name: string; parent: string | undefined; context: SpanContext }[] = []
  const tracer = {
    startSpan(name: string, _options: unknown, within: Context = api.context.active()) {
      const parent = api.trace.getSpanContext(within)
      const spanId = (ended.length + 1).toString(16).padStart(16, '0')
      const context = { traceId: parent?.traceId ?? 'a'.repeat(32), spanId, traceFlags: 1 }
      const nothing = () => span
      const end = () => void ended.push({ name, parent: parent?.spanId, context })
      const span = {
        isRecording: () => true,
        spanContext: () => context,
        end,
        setStatus: nothing,
      } as never as Span
      return Object.assign(span, { setAttribute: nothing, setAttributes: nothing })
    },
  } as never as Tracer
  api.context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  api.trace.setGlobalTracerProvider({ getTracer: () => tracer })
  const { db, warnings } = await tracedNode(t, true, { 'event-stream': true })
  const watch = db.watch({ prefix: 'a' })
  await watch.next()
  await db.put('a', 1)
  const { value: batch } = await watch.next()
  const put = ended.find(({ name }) => name === 'concord.api.put')!
  assert.equal(batch?.changes[0]?.trace, `00-${put.context.traceId}-${put.context.spanId}-01`)
  await until('the spans have ended', () =>
    ended.some(({ name, parent }) => name === 'concord.raft.batch' && parent === put.context.spanId),
  )
  assert.deepEqual(warnings(), [])

  const { db: other } = await tracedNode(t, true, { http: { port: 0 } })
  const remote = await connect(other.plugin('http').url!)
  t.after(() => remote.close())
  const caller = { traceId: 'c'.repeat(32), spanId: 'd'.repeat(16), traceFlags: 1 }
  await api.context.with(api.trace.setSpanContext(api.context.active(), caller), () => remote.get('a'))
  const ofClient = ended.filter(({ context }) => context.traceId === caller.traceId)
  assert.deepEqual(
    ofClient.map(({ name }) => name),
    ['concord.api.get', 'get'],
    'a client finds it as well',
  )
  await assert.rejects(tracedNode(t, { metrics: true }), {
    code: 'PLUGIN_FAILED',
    message: /api 1\.3 or later/,
  })
})
