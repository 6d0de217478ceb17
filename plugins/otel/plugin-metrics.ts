/**
 * Exports the metrics that plugins declare with `ctx.metrics`. Gauges are read at each collection. Counters and histograms
 * get each value at once, so that the provider still has them when it is flushed after the node has closed.
 */
import type { Attributes, Meter, MeterProvider, ObservableResult } from '@opentelemetry/api'
import type { Context, DeclaredMetric, Timer } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import { meterProviderInUse } from './meter-provider.ts'

/** OpenTelemetry writes units in UCUM, where other words are annotations in braces. */
const UNITS = new Map([
  ['seconds', 's'],
  ['milliseconds', 'ms'],
  ['microseconds', 'us'],
  ['bytes', 'By'],
  ['ratio', '1'],
  ['percent', '%'],
])

/** The API has no event for a provider that the application registers after it has opened the store. */
const PROVIDER_CHECK_MS = 1000

const unitOf = ({ unit }: DeclaredMetric): string =>
  unit === undefined ? '' : (UNITS.get(unit) ?? `{${unit}}`)

/** Returns a function that takes the gauges off the provider, which may outlive the node. */
export function exportPluginMetrics(api: Api, ctx: Context, version: string): () => void {
  // Nodes in one process share the provider.
  const node = { 'concord.node': ctx.node.id }
  const recorders = new Map<DeclaredMetric, (value: number, attributes: Attributes) => void>()
  const removeCallbacks: (() => void)[] = []
  let provider: MeterProvider | undefined
  let timer: Timer | undefined

  const metrics = ctx.metrics.subscribe((metric, value, labels) => {
    followProvider()
    recorders.get(metric)!(value, { ...labels, ...node })
  })

  function followProvider(): void {
    const found = meterProviderInUse(api)
    if (found === provider) return
    provider = found
    for (const remove of removeCallbacks.splice(0)) remove()
    const meter = found.getMeter('concord-kv', version)
    for (const metric of metrics) createInstrument(meter, metric)
  }

  function createInstrument(meter: Meter, metric: DeclaredMetric): void {
    const name = `concord.${metric.plugin}.${metric.name}`
    const options = { description: metric.help, unit: unitOf(metric) }
    if (metric.type === 'counter') {
      const counter = meter.createCounter(name, options)
      recorders.set(metric, (amount, attributes) => counter.add(amount, attributes))
    } else if (metric.type === 'histogram') {
      const advice = { explicitBucketBoundaries: [...metric.buckets] }
      const histogram = meter.createHistogram(name, { ...options, advice })
      recorders.set(metric, (value, attributes) => histogram.record(value, attributes))
    } else {
      const gauge = meter.createObservableGauge(name, options)
      const observe = (result: ObservableResult): void => {
        for (const { value, labels } of metric.read()) result.observe(value, { ...labels, ...node })
      }
      gauge.addCallback(observe)
      removeCallbacks.push(() => gauge.removeCallback(observe))
    }
  }

  function checkRegularly(): void {
    followProvider()
    timer = ctx.clock.after(PROVIDER_CHECK_MS, checkRegularly)
  }

  ctx.onReady(() => {
    if (metrics.some(({ type }) => type === 'gauge')) checkRegularly()
  })
  return () => {
    ctx.clock.cancel(timer)
    for (const remove of removeCallbacks.splice(0)) remove()
  }
}
