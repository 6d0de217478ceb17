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
import { definePlugin } from '../../../engine/plugin.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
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

test("a plugin's metrics are exported, and its counts outlast the node", async (t) => {
  const shop = definePlugin({
    name: 'shop',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.metrics.counter({ name: 'sales', help: 'Sales.', labels: ['item'] }).add(2, { item: 'tea' })
      ctx.metrics.gauge({ name: 'stock', unit: 'bytes', help: 'Stock.', collect: (set) => set(7) })
      return ctx.metrics.histogram({ name: 'wait', unit: 'seconds', help: 'Waits.', buckets: [1, 10] })
    },
  })
  const own = new PeriodicExportingMetricReader({
    exporter: new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE),
  })
  const provider = new MeterProvider({ readers: [own] })
  t.after(() => provider.shutdown())
  metrics.disable()
  metrics.setGlobalMeterProvider(provider)
  const collected = async () =>
    (await own.collect()).resourceMetrics.scopeMetrics
      .flatMap((scope) => scope.metrics)
      .filter(({ descriptor }) => descriptor.name.startsWith('concord.shop.'))
      .map(({ descriptor: { name, unit }, dataPoints: [point] }) => {
        const { value, attributes } = point!
        return [
          name,
          unit,
          attributes,
          typeof value === 'number' ? value : (value as { buckets: unknown }).buckets,
        ]
      })
  const plugins = { shop: true, otel: { metrics: true } } as object
  const db = await memoryNode(t, { node: { id: 'n1' }, use: [shop], plugins })
  const node = { 'concord.node': 'n1' }
  assert.deepEqual(await collected(), [
    ['concord.shop.sales', '', { item: 'tea', ...node }, 2],
    ['concord.shop.stock', 'By', node, 7],
  ])
  db.plugin(shop).record(5)
  await db.close()
  assert.deepEqual((await collected()).at(-1), [
    'concord.shop.wait',
    's',
    node,
    { boundaries: [1, 10], counts: [0, 1, 0] },
  ])
})

test('the duration of a watch ends at its first record, however long it stays open', async (t) => {
  const clock = stopSystemClock(t)
  const own = new PeriodicExportingMetricReader({
    exporter: new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE),
  })
  const provider = new MeterProvider({ readers: [own] })
  t.after(() => provider.shutdown())
  metrics.disable()
  metrics.setGlobalMeterProvider(provider)
  const { db } = await tracedNode(t, { metrics: true }, { 'event-stream': true })
  for await (const _ of db.watch({ prefix: 'a' })) {
    await clock.advance(60_000)
    break
  }
  await db.close()
  const [watches] = (await own.collect()).resourceMetrics.scopeMetrics
    .flatMap((scope) => scope.metrics)
    .flatMap(({ dataPoints }) => [...dataPoints])
    .filter(({ attributes }) => attributes['db.operation.name'] === 'watch')
  const { count, sum } = watches!.value as { readonly count: number; readonly sum: number }
  assert.deepEqual({ count, sum }, { count: 1, sum: 0 })
})
