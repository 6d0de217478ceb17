/** Options in the config under `plugins.otel`. */
import { optionsSchema } from '../../core/plugin.ts'

/** How spans are exported; `none`: through the tracer provider of the application. */
export type Exporter = 'none' | 'stdout' | 'otlp' | 'otlp-grpc' | 'zipkin'

export interface OtelOptions {
  /**
   * How spans are exported; `otlp` is OTLP over HTTP. `none` registers nothing and uses the tracer provider of the
   * application, which takes precedence over this option if it is registered before `open()`.
   * Default: `OTEL_TRACES_EXPORTER`, else `otlp` if a variable names an endpoint, else `none`.
   */
  readonly exporter?: Exporter | undefined
  /** URL of the receiver. Default: `OTEL_EXPORTER_OTLP_ENDPOINT`, else the exporter's default URL on this machine. */
  readonly endpoint?: string | undefined
  /** Headers sent with each export, such as the API key of a vendor. */
  readonly headers?: { readonly [name: string]: string } | undefined
  /**
   * The share of traces to record, from 0 to 1, among those that begin on this node; a trace that a caller began is recorded if the
   * caller records it. If the application has a tracer provider, its sampler then decides about the selected traces.
   * Default: `OTEL_TRACES_SAMPLER`, else 1.
   */
  readonly sampleRatio?: number | undefined
  /** Maximum number of these traces per second, after a burst of the same number. Default 100. */
  readonly tracesPerSecond?: number | undefined
  /** Service name in the exported data. Default: `OTEL_SERVICE_NAME`, else `concord`. */
  readonly serviceName?: string | undefined
  /** Also records the durations of calls, requests and log operations as metrics. Default: `OTEL_METRICS_EXPORTER`, else false. */
  readonly metrics?: boolean | undefined
  /** Whether spans contain the keys of calls: not at all, as SHA-256, or in plain text. Default `none`. */
  readonly keys?: 'none' | 'hash' | 'plain' | undefined
}

export interface OtelConfig {
  readonly exporter?: Exporter | undefined
  readonly endpoint?: string | undefined
  readonly headers?: { readonly [name: string]: string } | undefined
  readonly sampleRatio?: number | undefined
  readonly tracesPerSecond: number
  readonly serviceName?: string | undefined
  readonly metrics?: boolean | undefined
  readonly keys: 'none' | 'hash' | 'plain'
}

export const options = optionsSchema<OtelOptions, OtelConfig>({
  title: 'OtelOptions',
  type: 'object',
  description: 'Distributed tracing with OpenTelemetry.',
  additionalProperties: false,
  properties: {
    exporter: {
      enum: ['none', 'stdout', 'otlp', 'otlp-grpc', 'zipkin'],
      description:
        'How spans are exported; `otlp` is OTLP over HTTP. `none` uses the tracer provider of the application, which takes precedence over this option if it is registered before `open()`. Default: `OTEL_TRACES_EXPORTER`, else `otlp` if a variable names an endpoint, else `none`.',
    },
    endpoint: {
      type: 'string',
      pattern: '^https?://',
      'x-expected': 'a URL such as "http://collector:4318"',
      description:
        'URL of the receiver. Default: `OTEL_EXPORTER_OTLP_ENDPOINT`, else the default URL of the exporter on this machine.',
    },
    headers: {
      type: 'object',
      additionalProperties: { type: 'string' },
      description: 'Headers sent with each export, such as the API key of a vendor.',
      'x-secret': true,
    },
    sampleRatio: {
      type: 'number',
      minimum: 0,
      maximum: 1,
      description:
        'The share of traces to record among those that begin on this node. If the application has a tracer provider, its sampler then decides about the selected traces. Default: `OTEL_TRACES_SAMPLER`, else 1.',
    },
    tracesPerSecond: {
      type: 'integer',
      minimum: 1,
      maximum: 1_000_000,
      description: 'Maximum number of these traces per second, after a burst of the same number.',
      default: 100,
    },
    serviceName: {
      type: 'string',
      minLength: 1,
      description: 'Service name in the exported data. Default: `OTEL_SERVICE_NAME`, else `concord`.',
    },
    metrics: {
      type: 'boolean',
      description:
        'Also records the durations of calls, requests and log operations as metrics. Default: `OTEL_METRICS_EXPORTER`, else false.',
    },
    keys: {
      enum: ['none', 'hash', 'plain'],
      description: 'Whether spans contain the keys of calls: not at all, as SHA-256, or in plain text.',
      default: 'none',
    },
  },
})
