/**
 * Loads OpenTelemetry's npm packages. They are optional peer dependencies of Concord, so any of them may be missing.
 * A missing package becomes an error that says what to install.
 *
 * The plugin always needs `@opentelemetry/api`, and must share it with the application. That import is therefore
 * written plainly, so that a bundler can see it.
 *
 * The SDK, which records spans and metrics, and the exporters, which send them to a receiver, are loaded only if the
 * config or the `OTEL_*` environment variables select an exporter. Their imports are hidden from bundlers, so that a
 * build without these packages succeeds without warnings.
 */
import type * as Grpc from '@grpc/grpc-js'
import type * as OfApi from '@opentelemetry/api'
import type * as OfAsyncHooks from '@opentelemetry/context-async-hooks'
import type * as OfResources from '@opentelemetry/resources'
import type * as OfMetrics from '@opentelemetry/sdk-metrics'
import type * as OfTraces from '@opentelemetry/sdk-trace'
import { missingPackage, type NeededPackage } from '../../engine/plugin.ts'
import type { Exporter, OtelConfig } from './options.ts'

export type Api = typeof OfApi

/** @throws `PLUGIN_FAILED` - the package is not installed. */
export async function loadApi(): Promise<Api> {
  try {
    return await import('@opentelemetry/api')
  } catch (error) {
    throw missingPackage(error, 'plugin "otel"', '@opentelemetry/api')
  }
}

/**
 * The npm packages that each exporter needs for sending spans and for sending metrics. `stdout` needs none, because its
 * exporters are part of the SDK.
 */
const EXPORTERS: { readonly [E in Exporter]: readonly [spans?: string, metrics?: string] } = {
  none: [],
  stdout: [],
  otlp: ['@opentelemetry/exporter-trace-otlp-proto', '@opentelemetry/exporter-metrics-otlp-proto'],
  'otlp-grpc': ['@opentelemetry/exporter-trace-otlp-grpc', '@opentelemetry/exporter-metrics-otlp-grpc'],
  zipkin: ['@opentelemetry/exporter-zipkin'],
}
/** The packages that record spans, whichever exporter sends them. */
const SDK = [
  '@opentelemetry/sdk-trace',
  '@opentelemetry/context-async-hooks',
  '@opentelemetry/resources',
] as const
/** The packages that record metrics, whichever exporter sends them. */
const METRICS = ['@opentelemetry/sdk-metrics', '@opentelemetry/resources'] as const

/**
 * Lists the packages that must be installed for this config, each with the setting that needs it. An exporter that is
 * selected only by an `OTEL_*` variable adds nothing to the list, because such a variable must not stop a node from
 * starting.
 */
export function packages({ exporter = 'none', metrics, headers }: OtelConfig): NeededPackage[] {
  const api = { name: '@opentelemetry/api', version: metrics === true ? '^1.3' : '^1' }
  if (exporter === 'none') return [api]
  const [ofSpans, ofMetrics] = EXPORTERS[exporter]
  const hasMetrics = metrics === true && exporter !== 'zipkin'
  const needed = (user: string, names: readonly (string | undefined)[]): NeededPackage[] =>
    names.flatMap((name) => (name === undefined ? [] : [{ name, for: user }]))
  return [
    api,
    ...needed(`plugins.otel.exporter: '${exporter}'`, [...SDK, ofSpans]),
    ...needed('plugins.otel.metrics', hasMetrics ? [...METRICS, ofMetrics] : []),
    ...needed('plugins.otel.headers over gRPC', exporter === 'otlp-grpc' && headers ? ['@grpc/grpc-js'] : []),
  ]
}

export interface TracePackages {
  readonly sdk: typeof OfTraces
  readonly asyncHooks: typeof OfAsyncHooks
  readonly resources: typeof OfResources
  /** Module of the exporter; undefined for stdout. */
  readonly exporter: object | undefined
}

/**
 * Loads the packages for exporting spans.
 *
 * @throws `PLUGIN_FAILED` - a package is not installed; the message names all packages that the exporter needs.
 */
export async function loadSdk(exporter: Exporter): Promise<TracePackages> {
  const [spans] = EXPORTERS[exporter]
  const names = spans === undefined ? SDK : [...SDK, spans]
  const modules = await loadAll(`plugins.otel.exporter: '${exporter}'`, names)
  const [sdk, asyncHooks, resources, ofExporter] = modules as [
    typeof OfTraces,
    typeof OfAsyncHooks,
    typeof OfResources,
    object?,
  ]
  return { sdk, asyncHooks, resources, exporter: ofExporter }
}

export interface MetricPackages {
  readonly sdk: typeof OfMetrics
  readonly resources: typeof OfResources
  /** Module of the exporter; undefined for stdout. */
  readonly exporter: object | undefined
}

/**
 * Loads the packages for exporting metrics.
 *
 * @throws `PLUGIN_FAILED` - a package is not installed.
 */
export async function loadMetrics(exporter: Exporter): Promise<MetricPackages> {
  const [, metrics] = EXPORTERS[exporter]
  const names = metrics === undefined ? METRICS : [...METRICS, metrics]
  const modules = await loadAll('plugins.otel.metrics', names)
  const [sdk, resources, ofExporter] = modules as [typeof OfMetrics, typeof OfResources, object?]
  return { sdk, resources, exporter: ofExporter }
}

/**
 * Loads gRPC's own package, which is needed to send the configured `headers` over gRPC.
 *
 * @throws `PLUGIN_FAILED` - the package is not installed.
 */
export async function loadGrpc(): Promise<typeof Grpc> {
  const [grpc] = await loadAll('plugins.otel.headers over gRPC', ['@grpc/grpc-js'])
  return grpc as typeof Grpc
}

/** @param user the setting that needs the packages, for the error message. */
async function loadAll(user: string, names: readonly string[]): Promise<object[]> {
  try {
    return await Promise.all(names.map(load))
  } catch (error) {
    throw missingPackage(error, user, ...names)
  }
}

/** Each comment makes one bundler (webpack, Turbopack, Vite) ignore the import. */
const load = (name: string): Promise<object> =>
  import(/* webpackIgnore: true */ /* turbopackIgnore: true */ /* @vite-ignore */ name) as Promise<object>
