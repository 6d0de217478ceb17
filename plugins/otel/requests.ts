/**
 * Spans of HTTP requests, as children of the context in the request's headers. If an instrumentation of the
 * application has already created a span for the request, that span gets the route, and no second one is created.
 */
import type { Context as TraceContext, Span, SpanContext } from '@opentelemetry/api'
import type { FollowedRequest, RequestStart } from '../../engine/plugin.ts'
import { PRESELECTED } from './sampling.ts'
import { contextIn, traceparentOf, unrecorded, type Formats } from './propagation.ts'
import { hasProvider } from './provider.ts'
import type { SpanTools } from './span-tools.ts'

const FIRST_SERVER_ERROR = 500

export class RequestSpans {
  readonly #tools: SpanTools
  readonly #formats: Formats | undefined

  constructor(tools: SpanTools, formats?: Formats) {
    this.#tools = tools
    this.#formats = formats
  }

  startSpan(request: RequestStart): FollowedRequest | undefined {
    const { api, tracer, conventions, node, selection } = this.#tools
    const { context, trace, SpanKind } = api
    const active = context.active()
    const outer = trace.getSpan(active)
    if (outer !== undefined) return this.#within(outer, active, request)
    if (!hasProvider(api)) return undefined
    const caller = contextIn(api, request.headers, this.#formats)
    if (caller === undefined && !selection.shouldRecord()) return this.#unrecorded(active)
    const parent =
      caller === undefined ? active.setValue(PRESELECTED, true) : trace.setSpanContext(active, caller)
    const attributes = { ...conventions.requestAttributes(request), 'concord.node': node.name }
    const span = tracer.startSpan(
      `${request.method} ${request.route}`,
      { kind: SpanKind.SERVER, attributes },
      parent,
    )
    // Also for a span that is not recorded, so that the calls of the request are not recorded either.
    const inside = trace.setSpan(active, span)
    return {
      headers: this.#headersOf(span.spanContext()),
      run: (work) => context.with(inside, work),
      ended: (status) => this.#end(span, status),
    }
  }

  /** The body of a request arrives outside of the async context in which the request began. */
  #within(outer: Span, active: TraceContext, { route }: RequestStart): FollowedRequest {
    outer.setAttribute('http.route', route)
    return {
      headers: this.#headersOf(outer.spanContext()),
      run: (work) => this.#tools.api.context.with(active, work),
      ended: () => undefined,
    }
  }

  #unrecorded(active: TraceContext): FollowedRequest {
    const { context, trace } = this.#tools.api
    const spanContext = unrecorded()
    const inside = trace.setSpanContext(active, spanContext)
    return {
      headers: this.#headersOf(spanContext),
      run: (work) => context.with(inside, work),
      ended: () => undefined,
    }
  }

  #end(span: Span, status: number | undefined): void {
    span.setAttributes(this.#tools.conventions.responseAttributes(status))
    if (status === undefined || status >= FIRST_SERVER_ERROR) {
      span.setStatus({ code: this.#tools.api.SpanStatusCode.ERROR })
    }
    span.end()
  }

  #headersOf(spanContext: SpanContext): FollowedRequest['headers'] {
    if (this.#formats?.w3c === false) return {}
    const state = spanContext.traceState?.serialize()
    return { traceparent: traceparentOf(spanContext), ...(state && { tracestate: state }) }
  }
}
