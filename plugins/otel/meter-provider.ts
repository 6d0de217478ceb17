/** The provider for metrics; provider.ts is its counterpart for spans. */
import type { MeterProvider, PeriodicExportingMetricReaderOptions } from '@opentelemetry/sdk-metrics'
import { ConcordError, type Context } from '../../core/plugin.ts'
import { Connections, shutDown } from './connections.ts'
import { exportOptions, resourceOf } from './endpoint.ts'
import type { OtelConfig } from './options.ts'
import { loadMetrics, type Api } from './packages.ts'

interface SharedMeters {
  users: number
  readonly provider: MeterProvider
  /** Exports remaining metrics; never rejects. */
  readonly shutDown: () => Promise<void>
}

let shared: SharedMeters | undefined

const NO_PROVIDER =
  "plugins.otel.metrics: no meter provider answers, so no metrics are recorded until the application registers one. To export them without one, set plugins.otel.exporter to 'otlp', 'otlp-grpc' or 'stdout'"

/**
 * Creates a meter provider, unless the application has one. Returns a function that shuts it down with the last node
 * of the process.
 */
export async function meterProviderFor(
  api: Api,
  config: OtelConfig,
  { clock, log, onReady }: Pick<Context, 'clock' | 'log' | 'onReady'>,
): Promise<() => Promise<void>> {
  const { exporter } = config
  if (!('metrics' in api)) {
    throw new ConcordError('PLUGIN_FAILED', 'plugins.otel.metrics needs @opentelemetry/api 1.3 or later')
  }
  const hasMeterProvider = (): boolean => api.metrics.getMeter('concord-kv') !== api.createNoopMeter()
  if (exporter === 'none' || exporter === 'zipkin' || (hasMeterProvider() && shared === undefined)) {
    // The application may register its own provider after it has opened the store.
    onReady(() => {
      if (!hasMeterProvider()) log.warn(NO_PROVIDER)
    })
    return async () => {}
  }
  if (shared === undefined) {
    const { sdk, resources, exporter: found } = await loadMetrics(exporter)
    const connections = new Connections()
    const { OTLPMetricExporter } = (found ?? {}) as {
      OTLPMetricExporter: new (options: object) => PeriodicExportingMetricReaderOptions['exporter']
    }
    const sender =
      found === undefined
        ? new sdk.ConsoleMetricExporter()
        : new OTLPMetricExporter(await exportOptions(config, 'metrics', connections))
    if (exporter === 'otlp-grpc') connections.track(sender, 'sockets', api)
    const readers = [new sdk.PeriodicExportingMetricReader({ exporter: sender })]
    const provider = new sdk.MeterProvider({ resource: resourceOf(resources, config), readers })
    api.metrics.setGlobalMeterProvider(provider)
    shared = { users: 0, provider, shutDown: () => shutDown(() => provider.shutdown(), connections, clock) }
  }
  const own = shared
  own.users++
  return async () => {
    if (--own.users > 0) return
    shared = undefined
    if (api.metrics.getMeterProvider() === own.provider) api.metrics.disable()
    await own.shutDown()
  }
}
