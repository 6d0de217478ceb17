/**
 * Makes a client's calls appear in the application's OpenTelemetry traces. It does two things:
 * - `traced` gives a call a span of its own, if the call is made within a sampled span (one that is being recorded).
 * - `traceFields` describes the active span for a request, so that the node's spans become part of the same trace.
 *
 * This file does not import `@opentelemetry/api`. `traceRegistry` returns the global object in which that package
 * registers the application's tracer provider and context manager. The interfaces below declare the few parts of the
 * API that are used. If the application does not trace, a call costs only a few checks.
 */
import { VERSION } from '../../engine/helpers/version.ts'
import { codeOf } from '../../engine/calls/store/call-events.ts'
import { isUntraced, SPAN, type TraceContext, traceRegistry } from '../../engine/helpers/untraced.ts'
import { NO_TRACE, type TraceFields } from '../protocol/messages.ts'

interface SpanContext {
  readonly traceId: string
  readonly spanId: string
  readonly traceFlags: number
  readonly traceState?: { serialize(): string } | undefined
}

type Attributes = Readonly<Record<string, string | number>>

interface Span {
  spanContext(): SpanContext
  setAttributes(attributes: Attributes): unknown
  setStatus(status: { readonly code: number; readonly message: string }): unknown
  end(): void
}

interface TracerProvider {
  getTracer(
    name: string,
    version: string,
  ): { startSpan(name: string, options: { readonly kind: number }, within: TraceContext): Span }
}

/** The bit in `traceFlags` that marks a span as sampled. */
const SAMPLED = 1
/** `SpanKind.CLIENT` and `SpanStatusCode.ERROR`. */
const CLIENT = 2
const ERROR = 2
/** The trace id by which OpenTelemetry marks a span that belongs to no trace. */
const INVALID_TRACE = '0'.repeat(32)
/**
 * Whether to set OpenTelemetry's former attribute names, such as `db.system`, beside the current ones. The user asks
 * for that by listing `database/dup` in this environment variable. A node follows the same rule for its spans.
 */
const hasOldNames = /(?:^|,)\s*database\/dup\s*(?:,|$)/.test(
  process.env['OTEL_SEMCONV_STABILITY_OPT_IN'] ?? '',
)

const spanIn = (context: TraceContext | undefined): Span | undefined =>
  context?.getValue(SPAN) as Span | undefined

/**
 * Returns the W3C Trace Context fields of the active span, or undefined if there is no such span. The fields are also
 * returned for a span that is not sampled, because they then tell the node to record nothing either.
 *
 * Concord's own background work runs with tracing turned off. It gets the special value `NO_TRACE`, for which the node
 * creates no spans.
 */
export function traceFields(): TraceFields | undefined {
  if (isUntraced()) return { traceparent: NO_TRACE }
  const span = spanIn(traceRegistry()?.context?.active())
  if (span === undefined) return undefined
  const { traceId, spanId, traceFlags, traceState } = span.spanContext()
  if (traceId === INVALID_TRACE) return undefined
  const traceparent = `00-${traceId}-${spanId}-${(traceFlags & SAMPLED).toString().padStart(2, '0')}`
  const tracestate = traceState?.serialize()
  return tracestate ? { traceparent, tracestate } : { traceparent }
}

/** False while the application has not registered OpenTelemetry. */
export const mayTrace = (): boolean => traceRegistry() !== undefined

/** One call of the client. */
export interface TracedCall {
  /** The name of the store's function, such as `put` or `putMany`. */
  readonly operation: string
  /** The number of items of a bulk call; otherwise 0. */
  readonly items: number
  /** Returns the URL of the node that the call used last, if it has one. Called when the call has ended. */
  readonly server: () => URL | undefined
}

/** Makes a call within a span of its own, if the active span is sampled. */
export function traced<R>(call: TracedCall, work: () => Promise<R>): Promise<R> {
  const { context, trace } = traceRegistry() ?? {}
  const active = context?.active()
  const parent = spanIn(active)?.spanContext()
  if (trace === undefined || parent === undefined || (parent.traceFlags & SAMPLED) === 0) return work()
  const name = nameOf(call)
  const span = (trace as TracerProvider)
    .getTracer('concord-kv', VERSION)
    .startSpan(name, { kind: CLIENT }, active!)
  const done = context!.with(active!.setValue(SPAN, span), work)
  const end = (code?: string): void => {
    span.setAttributes(attributesOf(call, name, code))
    // Record only the error's code, because its message may contain keys of the store.
    if (code !== undefined) span.setStatus({ code: ERROR, message: code })
    span.end()
  }
  done.then(
    () => end(),
    (error: unknown) => end(codeOf(error) ?? 'ERROR'),
  )
  return done
}

/**
 * Returns the span's name, which by OpenTelemetry's conventions for databases is the name of the operation. A bulk call
 * such as `putMany` is named `BATCH put`.
 */
function nameOf({ operation }: TracedCall): string {
  const verb = /^(put|get|delete|touch)Many$/.exec(operation)?.[1]
  return verb === undefined ? operation : `BATCH ${verb}`
}

function attributesOf({ items, server }: TracedCall, name: string, code: string | undefined): Attributes {
  const url = server()
  return {
    'db.system.name': 'concord',
    'db.operation.name': name,
    ...(hasOldNames && { 'db.system': 'concord', 'db.operation': name }),
    ...(items > 1 && { 'db.operation.batch.size': items }),
    ...(code !== undefined && { 'db.response.status_code': code, 'error.type': code }),
    ...(url !== undefined && { 'server.address': url.hostname, 'server.port': portOf(url) }),
  }
}

const portOf = ({ port, protocol }: URL): number => Number(port || (protocol === 'https:' ? 443 : 80))
