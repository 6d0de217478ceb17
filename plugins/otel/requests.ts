/**
 * Spans of HTTP requests, as children of the context in the request's headers. If an instrumentation of the
 * application has already created a span for the request, that span gets the route, and no second one is created.
 */
import type { Context as TraceContext, Span, SpanContext } from '@opentelemetry/api'
import type { FollowedRequest, RequestStart } from '../../core/plugin.ts'
import type { Conventions } from './conventions.ts'
import { PRESELECTED } from './sampling.ts'
import type { Api } from './packages.ts'
import { contextIn, traceparentOf, unrecorded, type Formats } from './propagation.ts'
import { hasProvider, type SpanSource } from './provider.ts'
import type { TraceSelection } from './selection.ts'

const FIRST_SERVER_ERROR = 500

export class RequestSpans {
  readonly #api: Api
  readonly #tracer: SpanSource
  readonly #conventions: Conventions
  readonly #node: { readonly name: string }
  readonly #selection: Pick<TraceSelection, 'shouldRecord'>
  readonly #formats: Formats | undefined

  constructor(
    api: Api,
    tracer: SpanSource,
    conventions: Conventions,
    node: { readonly name: string },
    selection: Pick<TraceSelection, 'shouldRecord'>,
    formats?: Formats,
  ) {
    this.#api = api
    this.#tracer = tracer
    this.#conventions = conventions
    this.#node = node
    this.#selection = selection
    this.#formats = formats
  }

  startSpan(request: RequestStart): FollowedRequest | undefined {
    const { context, trace, SpanKind } = this.#api
    const active = context.active()
    const outer = trace.getSpan(active)
    if (outer !== undefined) return this.#within(outer, active, request)
    if (!hasProvider(this.#api)) return undefined
    const caller = contextIn(this.#api, request.headers, this.#formats)
    if (caller === undefined && !this.#selection.shouldRecord()) return this.#unrecorded(active)
    const parent =
      caller === undefined ? active.setValue(PRESELECTED, true) : trace.setSpanContext(active, caller)
    const attributes = { ...this.#conventions.requestAttributes(request), 'concord.node': this.#node.name }
    const span = this.#tracer.startSpan(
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
      run: (work) => this.#api.context.with(active, work),
      ended: () => undefined,
    }
  }

  #unrecorded(active: TraceContext): FollowedRequest {
    const { context, trace } = this.#api
    const own = unrecorded()
    const inside = trace.setSpanContext(active, own)
    return {
      headers: this.#headersOf(own),
      run: (work) => context.with(inside, work),
      ended: () => undefined,
    }
  }

  #end(span: Span, status: number | undefined): void {
    span.setAttributes(this.#conventions.responseAttributes(status))
    if (status === undefined || status >= FIRST_SERVER_ERROR) {
      span.setStatus({ code: this.#api.SpanStatusCode.ERROR })
    }
    span.end()
  }

  #headersOf(own: SpanContext): FollowedRequest['headers'] {
    if (this.#formats?.w3c === false) return {}
    const state = own.traceState?.serialize()
    return { traceparent: traceparentOf(own), ...(state && { tracestate: state }) }
  }
}
