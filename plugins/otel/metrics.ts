/**
 * Records durations as metrics, in seconds, through the OpenTelemetry API. Each histogram specifies its bucket
 * boundaries: the defaults of the SDK are meant for milliseconds, so that all values would fall into the first
 * bucket.
 */
import type { Histogram, Meter, MeterProvider } from '@opentelemetry/api'
import type { Clock, Context, RequestStart, TelemetryEvents, Tracer } from '../../engine/plugin.ts'
import { operationName } from './conventions.ts'
import { meterProviderInUse } from './meter-provider.ts'
import type { Api } from './packages.ts'

/** Recommended by the semantic conventions. */
const CALL_SECONDS = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10]
const REQUEST_SECONDS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]
const LOG_SECONDS = [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1]

/** Records a request after its response. */
export type RecordRequest = (request: RequestStart, status: number | undefined, durationMs: number) => void

interface Instruments {
  readonly calls: Histogram
  readonly requests: Histogram
  readonly commits: Histogram
  readonly writes: Histogram
}

function instrumentsOf(meter: Meter): Instruments {
  const histogram = (name: string, description: string, bounds: number[]): Histogram =>
    meter.createHistogram(name, { unit: 's', description, advice: { explicitBucketBoundaries: bounds } })
  return {
    calls: histogram('db.client.operation.duration', 'Duration of calls of the store.', CALL_SECONDS),
    requests: histogram(
      'http.server.request.duration',
      'Duration of requests to the HTTP API.',
      REQUEST_SECONDS,
    ),
    commits: histogram(
      'concord.log.commit.duration',
      'From appending an entry to its commit, on the leader.',
      LOG_SECONDS,
    ),
    writes: histogram(
      'concord.log.append.duration',
      'Writes to the log, until they are durable.',
      LOG_SECONDS,
    ),
  }
}

/**
 * Whether a plugin such as `prometheus` polls the state of the node or the cluster. On a node with little traffic, most
 * calls would be of this kind.
 */
const isPoll = ({ caller, actor, operation }: TelemetryEvents['call.finished']): boolean =>
  caller === 'plugin' && actor === undefined && /^(?:cluster\.)?status$/.test(operation)

export function recordMetrics(api: Api, ctx: Context, version: string): RecordRequest {
  let provider: MeterProvider | undefined
  let instruments: Instruments
  /** The application may register its provider after it has opened the store; earlier instruments never record. */
  const current = (): Instruments => {
    const found = meterProviderInUse(api)
    if (found !== provider) {
      provider = found
      instruments = instrumentsOf(found.getMeter('concord-kv', version))
    }
    return instruments
  }
  ctx.telemetry.on('call.finished', (call) => {
    const { code, durationMs, within } = call
    // Counted as part of the operation that made this call.
    if (within !== undefined || isPoll(call)) return
    current().calls.record(durationMs / 1000, {
      'db.system.name': 'concord',
      'db.operation.name': operationName(call),
      ...(code !== 'OK' && { 'db.response.status_code': code, 'error.type': code }),
    })
  })
  ctx.telemetry.on('log.commit', ({ durationMs }) => current().commits.record(durationMs / 1000))
  ctx.telemetry.on('log.append', ({ durationMs }) => current().writes.record(durationMs / 1000))
  return ({ method, route, scheme }, status, durationMs) => {
    current().requests.record(durationMs / 1000, {
      'http.request.method': method,
      'http.route': route,
      'url.scheme': scheme,
      ...(status !== undefined && { 'http.response.status_code': status }),
      ...((status === undefined || status >= 500) && { 'error.type': String(status ?? 'aborted') }),
    })
  }
}

/** Measures all requests, including those without a span. */
export const timed =
  (startSpan: Tracer['request'], record: RecordRequest, clock: Clock): Tracer['request'] =>
  (request) => {
    const startedMs = clock.monotonicMs()
    const span = startSpan(request)
    return {
      headers: span?.headers ?? {},
      run: (work) => (span === undefined ? work() : span.run(work)),
      ended: (status) => {
        span?.ended(status)
        record(request, status, clock.monotonicMs() - startedMs)
      },
    }
  }
