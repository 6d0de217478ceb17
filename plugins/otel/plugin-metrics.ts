/**
 * Passes the metrics that plugins declare with `ctx.metrics` on to OpenTelemetry. Each metric gets an "instrument",
 * OpenTelemetry's object for recording it, with the name `concord.<plugin>.<metric>`.
 *
 * Instruments belong to a meter provider, which collects their values at intervals and exports them. A gauge is read
 * at each collection. Counters and histograms pass on each value at once, so that the provider still has the values
 * if it is flushed after the node has closed.
 *
 * The provider can change, because the application may register its own after it has opened the store. All
 * instruments are then created again on the new provider.
 */
import type { Attributes, Meter, MeterProvider, ObservableResult } from '@opentelemetry/api'
import type { Context, DeclaredMetric, Timer } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import { meterProviderInUse } from './meter-provider.ts'

/** The codes of units in UCUM, the standard that OpenTelemetry uses. Any other unit goes in braces, as in `{keys}`. */
const UNITS = new Map([
  ['seconds', 's'],
  ['milliseconds', 'ms'],
  ['microseconds', 'us'],
  ['bytes', 'By'],
  ['ratio', '1'],
  ['percent', '%'],
])

/**
 * Time between checks for a new provider, because OpenTelemetry's API does not announce one. Only gauges need this
 * timer. Counters and histograms check whenever they record a value, but nothing would prompt a gauge to check.
 */
const PROVIDER_CHECK_MS = 1000

const unitOf = ({ unit }: DeclaredMetric): string =>
  unit === undefined ? '' : (UNITS.get(unit) ?? `{${unit}}`)

/**
 * Starts passing on the metrics. Returns a function that stops the timer and removes the gauges' callbacks, which is
 * needed because the provider may outlive the node.
 */
export function exportPluginMetrics(api: Api, ctx: Context, version: string): () => void {
  // Each value is labelled with the node's id, because the nodes of one process share the provider.
  const node = { 'concord.node': ctx.node.id }
  const recorders = new Map<DeclaredMetric, (value: number, attributes: Attributes) => void>()
  const removeCallbacks: (() => void)[] = []
  let provider: MeterProvider | undefined
  let timer: Timer | undefined

  // `subscribe` returns the list of declared metrics, and calls back with each value of a counter or histogram.
  const metrics = ctx.metrics.subscribe((metric, value, labels) => {
    followProvider()
    recorders.get(metric)!(value, { ...labels, ...node })
  })

  /** Creates all instruments on the provider that is in use now, unless that has been done already. */
  function followProvider(): void {
    const providerInUse = meterProviderInUse(api)
    if (providerInUse === provider) return
    provider = providerInUse
    for (const remove of removeCallbacks.splice(0)) remove()
    const meter = providerInUse.getMeter('concord-kv', version)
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
