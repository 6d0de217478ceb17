// Metrics go to the meter provider of the application, whenever it registers one.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { metrics } from '@opentelemetry/api'
import {
  AggregationTemporality,
  InMemoryMetricExporter,
  MeterProvider,
  PeriodicExportingMetricReader,
} from '@opentelemetry/sdk-metrics'
import { tracedNode } from './node.ts'

const exporter = new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE)
const reader = new PeriodicExportingMetricReader({ exporter })

test('a provider registered after open counts each call once', async (t) => {
  const { db, lines } = await tracedNode(t, { metrics: true }, { query: true })
  const said = lines.filter(({ msg }) => /no meter provider answers/.test(String(msg)))
  assert.equal(said.length, 1)
  await db.put('before', 1)
  const provider = new MeterProvider({ readers: [reader] })
  t.after(() => provider.shutdown())
  metrics.setGlobalMeterProvider(provider)
  await db.put('a', 1)
  await db.deleteWhere({ prefix: 'a' })
  // This plugin polls the status of its node.
  const polled = await tracedNode(t, { metrics: true }, { prometheus: { listen: false } })
  await polled.db.plugin('prometheus').text()
  await reader.forceFlush()
  const found = exporter
    .getMetrics()
    .flatMap(({ scopeMetrics }) => scopeMetrics.flatMap((scope) => scope.metrics))
  const durations = found.find(({ descriptor }) => descriptor.name === 'db.client.operation.duration')
  const counts = durations!.dataPoints.map(({ attributes, value }) => [
    attributes['db.operation.name'],
    (value as { readonly count: number }).count,
  ])
  assert.deepEqual(counts, [
    ['put', 1],
    ['deleteWhere', 1],
  ])
})
