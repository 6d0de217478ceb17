/**
 * Creates spans for calls of the application and of its clients, if they are recorded. A call of a plugin has a span
 * only within another span, so that background work creates none. This code never throws, and never waits for an
 * exporter.
 */
import type { Context as TraceContext, Span } from '@opentelemetry/api'
import type { FollowedCall, TelemetryEvents, Tracer } from '../../engine/plugin.ts'
import { SAMPLED, traceparentOf } from './propagation.ts'
import { PRESELECTED } from './sampling.ts'
import { hasProvider } from './provider.ts'
import type { SpanTools } from './span-tools.ts'

/** The same form as in the metrics of the original Elixir library: `putMany` -> `concord.api.put_many`. */
const nameOf = (operation: string): string =>
  `concord.api.${operation.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)}`

export class CallSpans {
  readonly #tools: SpanTools
  /** The operations that renew something, such as a lock. They begin no trace, whoever calls them. */
  readonly #renewals: ReadonlySet<string>
  /** False if the sampler may record a trace that its caller in another process does not record. */
  readonly #isParentBased: boolean
  /** Whether there is a tracer provider. The application may register its own after it has opened the store. */
  #hasProvider = false
  readonly #names = new Map<string, string>()

  constructor(tools: SpanTools, renewals: ReadonlySet<string>, isParentBased = true) {
    this.#tools = tools
    this.#renewals = renewals
    this.#isParentBased = isParentBased
  }

  readonly startSpan: Tracer['call'] = (operation, caller, within) => {
    if (!this.#hasProvider && !(this.#hasProvider = hasProvider(this.#tools.api))) return undefined
    const { context, trace, ROOT_CONTEXT } = this.#tools.api
    const active = context.active()
    // Most calls are made outside of any trace: this saves the search for one.
    const parent = active === ROOT_CONTEXT ? undefined : trace.getSpanContext(active)
    if (parent !== undefined) {
      const isRemote = parent.isRemote === true
      if ((parent.traceFlags & SAMPLED) === 0 && (this.#isParentBased || !isRemote)) return undefined
      return this.#start(operation, active, isRemote)
    }
    if (within !== undefined || caller === 'plugin' || this.#renewals.has(operation)) return undefined
    // Decided here, because the SDK needs about a third of the time of a put to find out that a span is not recorded.
    if (!this.#tools.selection.shouldRecord()) return undefined
    return this.#start(operation, active.setValue(PRESELECTED, true), caller === 'client')
  }

  /** @param isRemote true if the call comes from another process, and no request span surrounds it. */
  #start(operation: string, parent: TraceContext, isRemote: boolean): FollowedCall | undefined {
    const { context, trace, SpanKind } = this.#tools.api
    const options = isRemote ? { kind: SpanKind.SERVER } : undefined
    const span = this.#tools.tracer.startSpan(this.#nameOf(operation), options, parent)
    if (!span.isRecording()) return undefined
    const inside = trace.setSpan(parent, span)
    return {
      trace: traceparentOf(span.spanContext()),
      run: (work) => context.with(inside, work),
      ended: (call) => this.#end(span, call),
    }
  }

  #end(span: Span, call: TelemetryEvents['call.finished']): void {
    const { api, conventions, node } = this.#tools
    span.setAttributes({ ...conventions.callAttributes(call), 'concord.node': node.name })
    // Only the code: error messages contain keys.
    if (call.code !== 'OK') span.setStatus({ code: api.SpanStatusCode.ERROR, message: call.code })
    span.end()
  }

  #nameOf(operation: string): string {
    const cachedName = this.#names.get(operation)
    if (cachedName !== undefined) return cachedName
    const name = nameOf(operation)
    this.#names.set(operation, name)
    return name
  }

  readonly logFields = (): object | undefined => {
    const { context, trace } = this.#tools.api
    const active = trace.getSpanContext(context.active())
    if (active === undefined || !trace.isSpanContextValid(active)) return undefined
    const { traceId, spanId, traceFlags } = active
    return { trace_id: traceId, span_id: spanId, trace_flags: traceFlags.toString(16).padStart(2, '0') }
  }
}
