/**
 * Reads and writes trace contexts in headers: W3C `traceparent` and `tracestate`, and B3, which is only read. This is
 * implemented here so that HTTP requests are traced even if the application has registered no propagator.
 */
import { randomBytes } from 'node:crypto'
import type { SpanContext } from '@opentelemetry/api'
import type { CallerTrace, RequestStart } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import type { Variables } from './variables.ts'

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

/** The formats in `OTEL_PROPAGATORS`; all if it is unset. Concord sends no requests that could carry baggage. */
export function formatsOf(variables: Variables): Formats {
  const named = variables.listOf('OTEL_PROPAGATORS', ['tracecontext', 'baggage', 'b3', 'b3multi', 'none'])
  if (named === undefined) return ALL_FORMATS
  return { w3c: named.includes('tracecontext'), b3: named.includes('b3') || named.includes('b3multi') }
}

export const traceparentOf = ({ traceId, spanId, traceFlags }: SpanContext): string =>
  `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, '0')}`

/** Undefined if the text is invalid. Later versions of the format may have more fields after the flags. */
export function parseTraceparent(text: string): SpanContext | undefined {
  const [, version, traceId, spanId, flags, more] = TRACEPARENT.exec(text.trim()) ?? []
  if (traceId === undefined || spanId === undefined || flags === undefined) return undefined
  if (version === 'ff' || (version === '00' && more !== undefined)) return undefined
  return contextOf(traceId, spanId, (Number.parseInt(flags, 16) & SAMPLED) === SAMPLED)
}

/** The context for a new trace that is not recorded: its children learn this from their parent. */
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
  const traceparent = w3c ? one(headers['traceparent']) : undefined
  const found = traceparent === undefined ? undefined : parseTraceparent(traceparent)
  if (found === undefined) return b3 ? b3In(headers) : undefined
  const state = headers['tracestate']
  const text = Array.isArray(state) ? state.join(',') : state
  // The oldest versions of the API do not support `tracestate`.
  if (text === undefined || text.length > MAX_STATE_LENGTH || !('createTraceState' in api)) return found
  return { ...found, traceState: api.createTraceState(text) }
}

/** Runs `work` in the trace of a client. An invalid context is ignored. */
export function withinTrace<R>(api: Api, { traceparent, tracestate }: CallerTrace, work: () => R): R {
  const caller = contextIn(api, { traceparent, tracestate })
  if (caller === undefined) return work()
  return api.context.with(api.trace.setSpanContext(api.context.active(), caller), work)
}

/** B3 uses one header, or one for each field. If the sampling field is missing, the request counts as sampled. */
function b3In(headers: RequestStart['headers']): SpanContext | undefined {
  const single = one(headers['b3'])?.split('-')
  const traceId = single?.[0] ?? one(headers['x-b3-traceid'])
  const spanId = single?.[1] ?? one(headers['x-b3-spanid'])
  // A caller without a trace can still request that none is recorded.
  if (spanId === undefined)
    return (traceId ?? one(headers['x-b3-sampled'])) === '0' ? unrecorded() : undefined
  if (traceId === undefined) return undefined
  const sampled = one(headers['x-b3-flags']) === '1' ? 'd' : (single?.[2] ?? one(headers['x-b3-sampled']))
  const isSampled = sampled === undefined || ['1', 'd', 'true'].includes(sampled)
  return contextOf(traceId.toLowerCase().padStart(32, '0'), spanId.toLowerCase(), isSampled)
}

function contextOf(traceId: string, spanId: string, isSampled: boolean): SpanContext | undefined {
  if (!TRACE_ID.test(traceId) || !SPAN_ID.test(spanId)) return undefined
  if (/^0+$/.test(traceId) || /^0+$/.test(spanId)) return undefined
  return { traceId, spanId, traceFlags: isSampled ? SAMPLED : 0, isRemote: true }
}

const one = (header: string | string[] | undefined): string | undefined =>
  Array.isArray(header) ? header[0] : header
