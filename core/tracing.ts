/**
 * The interface between a node and a plugin for distributed tracing, such as one for OpenTelemetry. Telemetry events
 * only report what has happened. A tracer also has to wrap a call while it runs, so that the work inside the call
 * belongs to the call's span.
 *
 * One plugin registers a `Tracer` with `ctx.telemetry.trace`. The node asks that tracer when a call or an HTTP request
 * begins. It leaves out a few, such as watches and the requests of probes. To trace a call or a request, the tracer
 * returns a `FollowedCall` or a `FollowedRequest`. The node does the work inside that object's `run`, and reports the
 * outcome to its `ended`. Without a tracer, or if the tracer returns undefined, the node runs the work directly.
 *
 * A traceparent is the W3C text form of a trace id and a span id. This file has only types, which engine/plugin.ts
 * exports to plugins.
 */
import type { FinishedCall } from './api/finished-call.ts'
import type { Caller } from './api/hook-events.ts'

/** Registered by `ctx.telemetry.trace`. Errors that its functions throw are not caught: they must not throw. */
export interface Tracer {
  /**
   * A call of the store, or of a plugin's operation, begins. Returns undefined for a call that is not traced.
   *
   * @param within the plugin's operation that makes the call on behalf of its caller, as in `call.finished`.
   */
  call(operation: string, caller: Caller, within: string | undefined): FollowedCall | undefined
  /** A request to a route of the HTTP API has arrived. Returns undefined for a request that is not traced. */
  request(request: RequestStart): FollowedRequest | undefined
  /**
   * Calls `work`, which makes a call on behalf of a client in another process, within the trace that the client has
   * sent. If it is absent, such calls are traced like all others.
   */
  within?<R>(caller: CallerTrace, work: () => R): R
  /** Fields for a log line that the node is writing. */
  logFields(): object | undefined
}

/** The trace context as the client has sent it. Not validated, so it may be any text. */
export interface CallerTrace {
  /** W3C: `00-<trace id>-<span id>-<flags>`. */
  readonly traceparent: string
  /** W3C: data of tracing vendors that accompanies the trace. */
  readonly tracestate: string | undefined
}

/** A traced call. */
export interface FollowedCall {
  /** W3C traceparent of its span. */
  readonly trace?: string | undefined
  /** Calls `work` with this call as the active one. */
  run<R>(work: () => R): R
  /** Called once, when the call has ended, with the payload of `call.finished`. */
  ended(how: FinishedCall): void
}

/** A request that has just arrived. */
export interface RequestStart {
  /** `GET`, `PUT`. */
  readonly method: string
  /** The path as declared, with its parameters: `/api/v1/kv/:key`. */
  readonly route: string
  /** The request headers, by lower-case name. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  /** The protocol of the connection. */
  readonly scheme: 'http' | 'https'
  /** The remote address of the connection. */
  readonly clientAddress: string | undefined
  /** The port on which this server listens. */
  readonly port: number | undefined
}

/** A traced request. */
export interface FollowedRequest {
  /** Headers to send with the response. */
  readonly headers: Readonly<Record<string, string>>
  /** Calls `work` with this request as the active one. */
  run<R>(work: () => R): R
  /**
   * Called once, when the response has been sent (for a stream, when it begins) or the client has disconnected.
   * `status` is undefined when there was no response.
   */
  ended(status: number | undefined): void
}
