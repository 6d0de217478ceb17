/**
 * Calls of a client in a traced application: each one within a sampled span has a span of its own, and
 * requests tell the node which span is active, so that its spans are in the same trace. Without tracing a
 * call costs a few checks.
 */
import { VERSION } from '../../engine/helpers/version.ts'
import { codeOf } from '../../engine/calls/call-events.ts'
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

const SAMPLED = 1
/** `SpanKind.CLIENT` and `SpanStatusCode.ERROR`. */
const CLIENT = 2
const ERROR = 2
const INVALID_TRACE = '0'.repeat(32)
/** Whether to set the old attribute names, by the same rule as for the spans of a node. */
const hasOldNames = /(?:^|,)\s*database\/dup\s*(?:,|$)/.test(
  process.env['OTEL_SEMCONV_STABILITY_OPT_IN'] ?? '',
)

const spanIn = (context: TraceContext | undefined): Span | undefined =>
  context?.getValue(SPAN) as Span | undefined

/**
 * Trace context of the active span; undefined outside of one. Also for a span that is not sampled: then the
 * node records nothing either. Background work gets `NO_TRACE`.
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
  /** `put`, `putMany`. */
  readonly operation: string
  /** The number of items of a bulk call; otherwise 0. */
  readonly items: number
  /** The endpoint that was used last, once the call has ended. */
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
    // The code alone: messages name keys.
    if (code !== undefined) span.setStatus({ code: ERROR, message: code })
    span.end()
  }
  done.then(
    () => end(),
    (error: unknown) => end(codeOf(error) ?? 'ERROR'),
  )
  return done
}

/** By the conventions, the name of the operation. */
function nameOf({ operation }: TracedCall): string {
  const one = /^(put|get|delete|touch)Many$/.exec(operation)?.[1]
  return one === undefined ? operation : `BATCH ${one}`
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
