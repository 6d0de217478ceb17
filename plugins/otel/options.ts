/** Options in the config under `plugins.otel`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { WithoutFalse } from '../with-defaults.ts'

/** How spans are exported; `none`: through the tracer provider of the application. */
export type Exporter = 'none' | 'stdout' | 'otlp' | 'otlp-grpc' | 'zipkin'

export interface OtelOptions {
  /**
   * Decides how spans are exported. `otlp` means OTLP over HTTP. With `none`, Concord sets up no exporter, and uses
   * your application's tracer provider. If your application registers a provider before `open()`, Concord uses it
   * whatever this option says. The default comes from `OTEL_TRACES_EXPORTER`. If that is not set, it is `otlp` when an
   * `OTEL_*` variable names an OTLP endpoint, and `none` otherwise.
   */
  readonly exporter?: Exporter | undefined
  /**
   * The URL to which spans are sent. The default comes from `OTEL_EXPORTER_OTLP_ENDPOINT`. If that is not set, the
   * exporter uses its usual URL on this machine.
   */
  readonly endpoint?: string | undefined
  /** Headers sent with each export, such as the API key of a vendor. */
  readonly headers?: { readonly [name: string]: string } | false
  /**
   * The fraction of traces to record, such as 0.01 for one in a hundred. It applies only to traces that begin on this
   * node. A trace that a caller began is recorded if the caller records it. If your application has its own tracer
   * provider, that provider's sampler can still drop the selected traces. The default comes from `OTEL_TRACES_SAMPLER`,
   * or is 1 if that is not set.
   */
  readonly sampleRatio?: number | undefined
  /**
   * Limits how many of the traces that begin on this node are recorded per second. After a quiet period, a burst of
   * this many traces can be recorded at once. Default 100.
   */
  readonly tracesPerSecond?: number | undefined
  /**
   * The service name in the exported data. The default comes from `OTEL_SERVICE_NAME`, or is `concord` if that is not
   * set.
   */
  readonly serviceName?: string | undefined
  /**
   * If true, the plugin also records OpenTelemetry metrics, such as the durations of store calls, of HTTP requests and
   * of writes to the store's log. By default, metrics are on only if `OTEL_METRICS_EXPORTER` names an exporter.
   */
  readonly metrics?: boolean | undefined
  /**
   * Decides whether a span shows the keys that its call named. `none` leaves them out, `hash` shows their SHA-256
   * hashes, and `plain` shows them as they are. Default `none`.
   */
  readonly keys?: 'none' | 'hash' | 'plain' | undefined
}

export interface OtelConfig extends WithoutFalse<OtelOptions, 'headers'> {
  readonly tracesPerSecond: number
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
        'Decides how spans are exported. `otlp` means OTLP over HTTP, and `none` leaves exporting to your application. The option is ignored if your application registers its own tracer provider before `open()`. The default comes from environment variables. If `OTEL_TRACES_EXPORTER` is set, it names the exporter. If only an OTLP endpoint is set, such as `OTEL_EXPORTER_OTLP_ENDPOINT`, spans are exported with OTLP. If neither is set, the default is `none`.',
    },
    endpoint: {
      type: 'string',
      pattern: '^https?://',
      'x-expected': 'a URL such as "http://collector:4318"',
      description:
        'The URL to which spans are sent. The default comes from `OTEL_EXPORTER_OTLP_ENDPOINT`. If that is not set, the exporter uses its usual URL on this machine.',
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
        'The fraction of new traces to record, such as 0.01 for one in a hundred. A call that is part of an existing trace is recorded whenever that trace is. If your application has its own tracer provider, its sampler can drop further traces. The default comes from `OTEL_TRACES_SAMPLER`, or is 1 if that is not set.',
    },
    tracesPerSecond: {
      type: 'integer',
      minimum: 1,
      maximum: 1_000_000,
      description:
        'Limits how many of the traces that begin on this node are recorded per second. After a quiet period, a burst of this many traces can be recorded at once.',
      default: 100,
    },
    serviceName: {
      type: 'string',
      minLength: 1,
      description:
        'The service name in the exported data. The default comes from `OTEL_SERVICE_NAME`, or is `concord` if that is not set.',
    },
    metrics: {
      type: 'boolean',
      description:
        "If true, the plugin also records OpenTelemetry metrics, such as the durations of store calls, of HTTP requests and of writes to the store's log. By default, metrics are on only if `OTEL_METRICS_EXPORTER` names an exporter.",
    },
    keys: {
      enum: ['none', 'hash', 'plain'],
      description:
        'Decides whether a span shows the keys that its call named. `none` leaves them out, `hash` shows their SHA-256 hashes, and `plain` shows them as they are.',
      default: 'none',
    },
  },
})
