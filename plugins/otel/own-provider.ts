/** Creates the tracer provider from the config, with its sampler and exporter. */
import type { Sampler, SpanExporter, TracerProvider } from '@opentelemetry/sdk-trace'
import { LogThrottle, type Context } from '../../core/plugin.ts'
import { Connections, shutDown } from './connections.ts'
import { exportOptions, resourceOf } from './endpoint.ts'
import type { OtelConfig } from './options.ts'
import type { Api, TracePackages } from './packages.ts'

/** Interval between exports, in milliseconds. Spans that the receiver does not accept are dropped. */
const EXPORT_INTERVAL_MS = 1000
/** Maximum number of spans that wait for an export. */
const MAX_QUEUED_SPANS = 8192

/** Marks spans that the plugin itself has selected for recording. */
export const PRESELECTED = Symbol.for('concord.otel.decided')

export interface OwnProvider {
  readonly provider: TracerProvider
  /** Exports remaining spans; never rejects. */
  readonly shutDown: () => Promise<void>
}

/** @throws `CONFIG_INVALID` - as for `exportOptions`. */
export async function createProvider(
  api: Api,
  config: OtelConfig,
  { sdk, resources, exporter }: TracePackages,
  ctx: Context,
): Promise<OwnProvider> {
  const connections = new Connections()
  const spans =
    exporter === undefined
      ? new sdk.ConsoleSpanExporter()
      : await exporterOf(config, exporter as never, connections, api)
  const ratio = new sdk.TraceIdRatioBasedSampler(config.sampleRatio)
  const root: Sampler = {
    shouldSample: (context, traceId) =>
      context.getValue(PRESELECTED) === true
        ? { decision: sdk.SamplingDecision.RECORD_AND_SAMPLED }
        : ratio.shouldSample(context, traceId),
    toString: () => `ConcordSampler{${config.sampleRatio}}`,
  }
  const provider = new sdk.TracerProvider({
    resource: resourceOf(resources, config),
    sampler: new sdk.ParentBasedSampler({ root }),
    spanProcessors: [
      new sdk.BatchSpanProcessor({
        exporter: withLossWarnings(spans, api, ctx),
        scheduledDelayMillis: EXPORT_INTERVAL_MS,
        maxQueueSize: MAX_QUEUED_SPANS,
      }),
    ],
  })
  return { provider, shutDown: () => shutDown(() => provider.shutdown(), connections, ctx.clock) }
}

type ExporterClass = new (options: object) => SpanExporter

async function exporterOf(
  config: OtelConfig,
  found: { readonly OTLPTraceExporter: ExporterClass; readonly ZipkinExporter: ExporterClass },
  connections: Connections,
  api: Api,
): Promise<SpanExporter> {
  const options = await exportOptions(config, 'traces', connections)
  if (config.exporter === 'zipkin')
    return connections.track(new found.ZipkinExporter(options), 'requests', api)
  const exporter = new found.OTLPTraceExporter(options)
  return config.exporter === 'otlp' ? exporter : connections.track(exporter, 'sockets', api)
}

/**
 * Logs a warning when a receiver does not accept spans: the SDK drops them silently.
 *
 * Wraps an exporter, and logs at most one warning a minute.
 */
function withLossWarnings(
  exporter: SpanExporter,
  { context, ROOT_CONTEXT }: Pick<Api, 'context' | 'ROOT_CONTEXT'>,
  { clock, log }: Pick<Context, 'clock' | 'log'>,
): SpanExporter {
  const throttle = new LogThrottle(clock)
  return {
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        const code: number = result.code
        if (code !== SUCCESS) {
          const lost = throttle.add(spans.length)
          const reason = result.error?.message
          const warn = (): void =>
            log.warn({ lost, reason }, 'spans are lost: the receiver did not accept them')
          // An export runs in the async context of the call that triggered it, but does not belong to its trace.
          if (lost > 0) context.with(ROOT_CONTEXT, warn)
        }
        done(result)
      }),
    shutdown: () => exporter.shutdown(),
    forceFlush: async () => exporter.forceFlush?.(),
  }
}

/** `ExportResultCode.SUCCESS` of `@opentelemetry/core`. */
const SUCCESS = 0
