/**
 * Lets Concord's spans join the trace of their caller. The caller sends a "context" in its request headers: the id of
 * the trace, the id of the caller's span, and whether the trace is "sampled", which means recorded. There are two
 * formats:
 *
 *   W3C   `traceparent: 00-<trace id>-<span id>-01`, where 00 is the format's version and 01 means sampled.
 *         An optional `tracestate` header carries data of tracing vendors.
 *   B3    Zipkin's format: `b3: <trace id>-<span id>-1`, or one `x-b3-*` header for each field.
 *
 * This file reads both formats, and writes `traceparent`. OpenTelemetry normally leaves this work to a "propagator"
 * that the application registers. Doing it here means that requests join their trace even without a propagator.
 */
import { randomBytes } from 'node:crypto'
import type { SpanContext } from '@opentelemetry/api'
import type { CallerTrace, RequestStart } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import type { Variables } from './variables.ts'

/** The bit in the flags of a context that says that the trace is recorded. */
export const SAMPLED = 1

const TRACEPARENT = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const TRACE_ID = /^[0-9a-f]{32}$/
const SPAN_ID = /^[0-9a-f]{16}$/
/** Maximum length of `tracestate`, in characters. A longer one is ignored. */
const MAX_STATE_LENGTH = 512

/** The formats of headers that are in use. */
export interface Formats {
  readonly w3c: boolean
  readonly b3: boolean
}

const ALL_FORMATS: Formats = { w3c: true, b3: true }

/**
 * Returns the formats that the environment variable `OTEL_PROPAGATORS` names, or both if it is unset. The value
 * `baggage` (application data that travels with a trace) is accepted but has no effect, because Concord sends no
 * requests that could carry baggage.
 */
export function formatsOf(variables: Variables): Formats {
  const named = variables.listOf('OTEL_PROPAGATORS', ['tracecontext', 'baggage', 'b3', 'b3multi', 'none'])
  if (named === undefined) return ALL_FORMATS
  return { w3c: named.includes('tracecontext'), b3: named.includes('b3') || named.includes('b3multi') }
}

export const traceparentOf = ({ traceId, spanId, traceFlags }: SpanContext): string =>
  `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, '0')}`

/**
 * Parses a `traceparent` header. Returns undefined if it is invalid. The format forbids the version `ff`, and allows
 * more fields after the flags only in versions after `00`.
 */
export function parseTraceparent(text: string): SpanContext | undefined {
  const [, version, traceId, spanId, flags, more] = TRACEPARENT.exec(text.trim()) ?? []
  if (traceId === undefined || spanId === undefined || flags === undefined) return undefined
  if (version === 'ff' || (version === '00' && more !== undefined)) return undefined
  return contextOf(traceId, spanId, (Number.parseInt(flags, 16) & SAMPLED) === SAMPLED)
}

/**
 * Creates the context of a new trace that is not sampled. Spans that start within it see that their parent is not
 * recorded, and so need not decide again.
 */
export const unrecorded = (): SpanContext => ({
  traceId: randomBytes(16).toString('hex'),
  spanId: randomBytes(8).toString('hex'),
  traceFlags: 0,
})

/** The caller's context, from the W3C headers or else from B3. */
export function contextIn(
  api: Api,
  headers: RequestStart['headers'],
  { w3c, b3 }: Formats = ALL_FORMATS,
): SpanContext | undefined {
  const traceparent = w3c ? firstValue(headers['traceparent']) : undefined
  const parent = traceparent === undefined ? undefined : parseTraceparent(traceparent)
  if (parent === undefined) return b3 ? b3In(headers) : undefined
  const state = headers['tracestate']
  const text = Array.isArray(state) ? state.join(',') : state
  // The oldest versions of `@opentelemetry/api` lack `createTraceState`, so `tracestate` is ignored with them.
  if (text === undefined || text.length > MAX_STATE_LENGTH || !('createTraceState' in api)) return parent
  return { ...parent, traceState: api.createTraceState(text) }
}

/**
 * Runs `work` with the context that a client has sent, so that spans started by `work` join the trace of the client.
 * If the context is invalid, `work` runs without it.
 */
export function withinTrace<R>(api: Api, { traceparent, tracestate }: CallerTrace, work: () => R): R {
  const caller = contextIn(api, { traceparent, tracestate })
  if (caller === undefined) return work()
  return api.context.with(api.trace.setSpanContext(api.context.active(), caller), work)
}

/**
 * Reads a B3 context, from the single `b3` header or from the `x-b3-*` headers. If the sampling field is missing, the
 * request counts as sampled.
 */
function b3In(headers: RequestStart['headers']): SpanContext | undefined {
  const single = firstValue(headers['b3'])?.split('-')
  const traceId = single?.[0] ?? firstValue(headers['x-b3-traceid'])
  const spanId = single?.[1] ?? firstValue(headers['x-b3-spanid'])
  // A caller without a trace can still ask that nothing is recorded, by `b3: 0` or `x-b3-sampled: 0`. `b3: 0` has only
  // one field, so the lines above have read its 0 as `traceId`.
  if (spanId === undefined)
    return (traceId ?? firstValue(headers['x-b3-sampled'])) === '0' ? unrecorded() : undefined
  if (traceId === undefined) return undefined
  // `x-b3-flags: 1` and the sampling value `d` both mean "debug", which implies sampled.
  const sampled =
    firstValue(headers['x-b3-flags']) === '1' ? 'd' : (single?.[2] ?? firstValue(headers['x-b3-sampled']))
  const isSampled = sampled === undefined || ['1', 'd', 'true'].includes(sampled)
  // B3 also allows trace ids of 16 hex digits, which are padded to 32.
  return contextOf(traceId.toLowerCase().padStart(32, '0'), spanId.toLowerCase(), isSampled)
}

/** Builds a caller's context. Returns undefined if an id is malformed or all zeros, which marks an invalid id. */
function contextOf(traceId: string, spanId: string, isSampled: boolean): SpanContext | undefined {
  if (!TRACE_ID.test(traceId) || !SPAN_ID.test(spanId)) return undefined
  if (/^0+$/.test(traceId) || /^0+$/.test(spanId)) return undefined
  return { traceId, spanId, traceFlags: isSampled ? SAMPLED : 0, isRemote: true }
}

const firstValue = (header: string | string[] | undefined): string | undefined =>
  Array.isArray(header) ? header[0] : header
