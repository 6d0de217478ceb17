/**
 * Sets up tracing for an application that has no OpenTelemetry SDK of its own. This file builds the SDK's "tracer
 * provider", the object that records spans. The provider has a sampler, which decides which traces are recorded, and
 * one or more exporters, which send the spans to a receiver. Each exporter has a queue, so that spans are sent in
 * batches.
 *
 * The settings come from the config (`plugins.otel`) and from the standard `OTEL_*` environment variables.
 * `Variables` reads those, and returns undefined for one that is unset or invalid. provider.ts decides whether this
 * provider is needed, and shares it among the nodes of the process.
 */
import type { SpanExporter, SpanLimits, TracerProvider } from '@opentelemetry/sdk-trace'
import type { Context } from '../../engine/plugin.ts'
import { Connections, shutDown } from './connections.ts'
import { exportOptions, resourceOf } from './endpoint.ts'
import { warnOfLosses } from './losses.ts'
import type { Exporter, OtelConfig } from './options.ts'
import type { Api, TracePackages } from './packages.ts'
import { formatsOf, type Formats } from './propagation.ts'
import { createSampler, samplingOf, type Sampling } from './sampling.ts'
import type { Variables } from './variables.ts'

/** Default interval between exports, in milliseconds. Spans that the receiver does not accept are dropped. */
const EXPORT_INTERVAL_MS = 1000
/** Default maximum number of spans that wait for an export. */
const MAX_QUEUED_SPANS = 8192

export interface OwnProvider {
  readonly provider: TracerProvider
  /** The settings from which the sampler was made. */
  readonly sampling: Sampling
  /** Which formats of trace headers are used in HTTP requests: W3C, B3, both or neither. */
  readonly formats: Formats
  /** Exports remaining spans; never rejects. */
  readonly shutDown: () => Promise<void>
}

/**
 * Creates the provider, but does not register it with the OpenTelemetry API.
 *
 * @param exporters at least one, each with the npm packages that were loaded for it.
 * @throws `CONFIG_INVALID` - the config's `endpoint` is not a valid URL, or one of its `headers` is invalid.
 */
export async function createProvider(
  api: Api,
  config: OtelConfig,
  exporters: ReadonlyMap<Exporter, TracePackages>,
  variables: Variables,
  ctx: Context,
): Promise<OwnProvider> {
  const { sdk, resources } = exporters.values().next().value!
  const connections = new Connections()
  const spanProcessors = []
  for (const [name, { exporter }] of exporters) {
    // `exporter` is the module of the exporter. It is undefined for `stdout`, whose exporter is part of the SDK.
    const spans =
      exporter === undefined
        ? new sdk.ConsoleSpanExporter()
        : await exporterOf(name, config, exporter as never, connections, variables)
    warnOfLosses(spans, 'spans', (batch: readonly unknown[]) => batch.length, api, ctx)
    spanProcessors.push(new sdk.BatchSpanProcessor({ exporter: spans, ...batchOptions(variables) }))
  }
  const sampling = samplingOf(config, variables)
  const provider = new sdk.TracerProvider({
    resource: resourceOf(resources, config, variables),
    sampler: createSampler(sdk, sampling),
    spanLimits: spanLimits(variables),
    spanProcessors,
  })
  return {
    provider,
    sampling,
    formats: formatsOf(variables),
    shutDown: () => shutDown(() => provider.shutdown(), connections, ctx.clock),
  }
}

/**
 * Returns the options for an exporter's queue, which the SDK calls a "batch span processor" (BSP). The defaults
 * `EXPORT_INTERVAL_MS` and `MAX_QUEUED_SPANS` are Concord's own. The others come from OpenTelemetry's specification.
 */
function batchOptions(variables: Variables): object {
  return {
    scheduledDelayMillis: variables.integer('OTEL_BSP_SCHEDULE_DELAY') ?? EXPORT_INTERVAL_MS,
    exportTimeoutMillis: variables.timeout('OTEL_BSP_EXPORT_TIMEOUT') ?? 30_000,
    maxQueueSize: variables.integer('OTEL_BSP_MAX_QUEUE_SIZE', 1) ?? MAX_QUEUED_SPANS,
    maxExportBatchSize: variables.integer('OTEL_BSP_MAX_EXPORT_BATCH_SIZE', 1) ?? 512,
  }
}

/** Limits on the size of a span. The defaults are those of OpenTelemetry's specification. */
function spanLimits(variables: Variables): SpanLimits {
  const attributes = variables.integer('OTEL_ATTRIBUTE_COUNT_LIMIT') ?? 128
  const length = variables.integer('OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT') ?? Infinity
  return {
    attributeCountLimit: variables.integer('OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT') ?? attributes,
    attributeValueLengthLimit: variables.integer('OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT') ?? length,
    eventCountLimit: variables.integer('OTEL_SPAN_EVENT_COUNT_LIMIT') ?? 128,
    linkCountLimit: variables.integer('OTEL_SPAN_LINK_COUNT_LIMIT') ?? 128,
    attributePerEventCountLimit: variables.integer('OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT') ?? attributes,
    attributePerLinkCountLimit: variables.integer('OTEL_LINK_ATTRIBUTE_COUNT_LIMIT') ?? attributes,
  }
}

type ExporterClass = new (options: object) => SpanExporter

/**
 * Creates an exporter from `exporterModule`. The exporter's sockets or requests are recorded in `connections`, so
 * that the shutdown can abort them. For `otlp`, they are recorded by the HTTP agent that `exportOptions` supplies. For
 * the other exporters, `connections.track` records them.
 */
async function exporterOf(
  name: Exporter,
  config: OtelConfig,
  exporterModule: { readonly OTLPTraceExporter: ExporterClass; readonly ZipkinExporter: ExporterClass },
  connections: Connections,
  variables: Variables,
): Promise<SpanExporter> {
  const options = await exportOptions(name, config, 'traces', connections, variables)
  const Class = name === 'zipkin' ? exporterModule.ZipkinExporter : exporterModule.OTLPTraceExporter
  // The constructor reads the environment itself, so the invalid variables are hidden from it.
  const exporter = variables.withoutIgnored(() => new Class(options))
  if (name === 'zipkin') {
    return connections.track(exporter, 'requests', variables.timeout('OTEL_EXPORTER_ZIPKIN_TIMEOUT'))
  }
  return name === 'otlp' ? exporter : connections.track(exporter, 'sockets')
}
