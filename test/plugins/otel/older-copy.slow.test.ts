// An application with the newest `@opentelemetry/api`, while Concord finds the oldest one that it supports:
// both work together.

import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'
import { test } from 'node:test'
import { context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'
import { tracedNode } from './node.ts'

const found = new Set<string>()
registerHooks({
  resolve(specifier, from, next) {
    const isOfConcord = specifier === '@opentelemetry/api' && from.parentURL?.includes('/plugins/otel/')
    const resolved = next(isOfConcord === true ? 'opentelemetry-api-1.0' : specifier, from)
    if (isOfConcord === true) found.add(resolved.url)
    return resolved
  },
})

test('the spans of Concord are children of those of the application', async (t) => {
  const exporter = new InMemorySpanExporter()
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  trace.setGlobalTracerProvider(
    new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
  )
  const { db, warnings } = await tracedNode(t)
  assert.match([...found].join(), /opentelemetry-api-1\.0/)
  await trace.getTracer('application').startActiveSpan('application', async (span) => {
    await db.put('a', 1)
    span.end()
  })
  const spans = exporter.getFinishedSpans()
  const named = (name: string) => spans.find((span) => span.name === name)
  assert.equal(
    named('concord.api.put')?.parentSpanContext?.spanId,
    named('application')?.spanContext().spanId,
  )
  assert.deepEqual(warnings(), [])
})
