/** The manual API: short forms for common operations on the application's own spans. */
import type { Span } from '@opentelemetry/api'
import { ConcordError } from '../../engine/plugin.ts'
import type { OtelService, SpanAttributes } from './contract.ts'
import type { Api } from './packages.ts'
import { hasProvider, type SpanSource } from './provider.ts'

export function serviceOf(api: Api, tracer: SpanSource): OtelService {
  const { context, trace, SpanStatusCode } = api
  const active = (): Span | undefined => trace.getSpan(context.active())
  const ids = () => {
    const spanContext = trace.getSpanContext(context.active())
    return spanContext !== undefined && trace.isSpanContextValid(spanContext) ? spanContext : undefined
  }
  const failed = (span: Span | undefined, error: unknown): void => {
    span?.recordException(error instanceof Error ? error : String(error))
    span?.setStatus({ code: SpanStatusCode.ERROR })
  }
  const start = (name: string, attributes: SpanAttributes = {}): Span =>
    tracer.startSpan(name, { attributes })
  const withSpan = <R>(name: string, second: SpanAttributes | (() => R), third?: () => R): R => {
    const [attributes, work] = typeof second === 'function' ? [{}, second] : [second, third]
    if (typeof work !== 'function') {
      throw new ConcordError('INVALID_ARGUMENT', 'withSpan: expected a function as the last argument')
    }
    const span = start(name, attributes)
    let result: R
    try {
      result = context.with(trace.setSpan(context.active(), span), work)
    } catch (error) {
      failed(span, error)
      span.end()
      throw error
    }
    if (!isThenable(result)) {
      span.end()
      return result
    }
    return Promise.resolve(result)
      .catch((error: unknown) => {
        failed(span, error)
        throw error
      })
      .finally(() => span.end()) as R
  }
  const statuses = { ok: SpanStatusCode.OK, error: SpanStatusCode.ERROR, unset: SpanStatusCode.UNSET }
  return Object.freeze<OtelService>({
    enabled: () => hasProvider(api),
    withSpan,
    startSpan: start,
    endSpan: (span) => (span as Span).end(),
    setAttribute: (name, value) => void active()?.setAttribute(name, value),
    setAttributes: (attributes) => void active()?.setAttributes(attributes),
    addEvent: (name, attributes) => void active()?.addEvent(name, attributes),
    recordException: (error) => failed(active(), error),
    setStatus: (status, message) =>
      void active()?.setStatus({ code: statuses[status], ...(message !== undefined && { message }) }),
    currentTraceId: () => ids()?.traceId,
    currentSpanId: () => ids()?.spanId,
  })
}

/** Includes promises of other libraries, and queries that start when they are awaited. */
const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  typeof (value as PromiseLike<unknown> | null | undefined)?.then === 'function'
