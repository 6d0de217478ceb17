/**
 * Records four durations as OpenTelemetry histograms:
 *
 * - how long a call of the store takes,
 * - how long an HTTP request takes,
 * - how long the leader waits until an entry of the cluster's log is committed (stored by a majority of the nodes),
 * - how long a write of the log to disk takes.
 *
 * HTTP requests are measured here, by `timed`. The other durations come from the node's telemetry events.
 *
 * All values are in seconds. Each histogram therefore specifies its own bucket boundaries. The SDK's default
 * boundaries are meant for milliseconds, so nearly all values would fall into one bucket.
 */
import type { Histogram, Meter, MeterProvider } from '@opentelemetry/api'
import type { Clock, Context, RequestStart, TelemetryEvents, Tracer } from '../../engine/plugin.ts'
import { operationName } from './conventions.ts'
import { meterProviderInUse } from './meter-provider.ts'
import type { Api } from './packages.ts'

/** Bucket boundaries. `CALL_SECONDS` and `REQUEST_SECONDS` are the ones that OpenTelemetry's conventions recommend. */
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
 * Whether the call is a plugin's own request for the status of the node or the cluster, such as `prometheus` makes.
 * These calls are not recorded, because on a node with little traffic they would outnumber the real ones.
 */
const isPoll = ({ caller, actor, operation }: TelemetryEvents['call.finished']): boolean =>
  caller === 'plugin' && actor === undefined && /^(?:cluster\.)?status$/.test(operation)

/** Starts recording calls, commits and writes of the log. Returns the function that records an HTTP request. */
export function recordMetrics(api: Api, ctx: Context, version: string): RecordRequest {
  let provider: MeterProvider | undefined
  let instruments: Instruments
  /**
   * Returns the histograms of the meter provider that is in use now, and creates them anew if the provider has
   * changed. The application may register its provider after it has opened the store, and histograms that were
   * created before would never record to it.
   */
  const current = (): Instruments => {
    const providerInUse = meterProviderInUse(api)
    if (providerInUse !== provider) {
      provider = providerInUse
      instruments = instrumentsOf(providerInUse.getMeter('concord-kv', version))
    }
    return instruments
  }
  /**
   * For each open streaming call, such as a watch, how long it took to deliver its first item. The key is the call's
   * id. The histogram gets this time instead of the call's whole duration, because a watch can stay open for hours.
   */
  const firstRecordMs = new Map<number, number>()
  ctx.telemetry.on('call.opened', ({ call, durationMs }) => void firstRecordMs.set(call, durationMs))
  ctx.telemetry.on('call.finished', (call) => {
    const { code, within } = call
    const durationMs = firstRecordMs.get(call.call) ?? call.durationMs
    firstRecordMs.delete(call.call)
    // `within` is set if another operation made this call. That operation's duration already includes the call.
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

/**
 * Wraps the function that starts a request's span, so that the request's duration is recorded too. This also covers
 * requests that are not traced, for which `startSpan` may return undefined.
 */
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
