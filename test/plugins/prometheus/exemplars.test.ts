// Exemplars lead from a slow bucket to the trace of a call in it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scraped } from './node.ts'
import { read } from './page.ts'
import { recordTraces } from './traces.ts'

test('OpenMetrics buckets carry their last traced call as exemplar', async (t) => {
  const exporter = recordTraces()
  const { db } = await scraped(t, { listen: true, port: 0 }, { plugins: { otel: true } })
  await db.put('a', 1)
  await db.put('a', 1, { ttl: 60 })
  const url = db.plugin('prometheus').url!
  const accept = 'application/openmetrics-text'
  const metrics = read(await (await fetch(url, { headers: { accept } })).text(), 'openmetrics')
  const found = metrics
    .get('concord_request_duration_seconds')!
    .samples.filter(({ exemplar }) => exemplar !== undefined)
  const spans = exporter.getFinishedSpans().filter(({ name }) => name === 'concord.api.put')
  assert.equal(spans.length, 2)
  const known = spans.map((span) => {
    const { traceId: trace_id, spanId: span_id } = span.spanContext()
    return JSON.stringify({ trace_id, span_id })
  })
  assert.ok(found.length > 0)
  for (const { labels, exemplar } of found) {
    assert.equal(labels['operation'], 'put')
    assert.ok(known.includes(JSON.stringify(exemplar!.labels)))
    assert.ok(exemplar!.value > 0 && exemplar!.value <= Number(labels['le']!.replace('+Inf', 'Infinity')))
  }
  read(await (await fetch(url)).text())
})
