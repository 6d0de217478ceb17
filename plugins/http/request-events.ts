/**
 * Reports HTTP requests to telemetry, from which metrics and traces are made. Each call of the store, such as `get` or
 * `put`, already reports itself. This file adds what only the HTTP server can see.
 *
 * `RequestEvents` emits three events. An event's `isWanted` is true while it has a listener.
 *
 * - `request.limited`: a limit, such as the rate limit, has turned a client away.
 * - `request.refused`: a request had invalid input, and was refused before it called the store.
 * - `request.answered`: a response has been sent. The event has the sizes of the request's body and of the response.
 *
 * `RequestSpans` gives requests their tracing spans.
 *
 * Public routes, which need no token (such as health probes), are mostly left out. Their requests get no span and no
 * `request.refused`, and get `request.answered` only if the response is streamed.
 */
import type { FastifyReply, FastifyRequest, onRequestHookHandler } from 'fastify'
import type {
  ErrorCode,
  FollowedRequest,
  PluginTelemetry,
  RequestCode,
  TelemetryEvent,
  TelemetryEvents,
  Tracer,
} from '../../engine/plugin.ts'
import { unmapped } from '../../engine/helpers/address.ts'
import { tokenOf, type Call } from './routes/route-call.ts'
import type { TokenIdOf } from './server/client-key.ts'
import { whenClosed } from './server/response-close.ts'

/** The HTTP layer's error codes for invalid input. The store does not use them. */
const REQUEST_CODES: Readonly<Record<RequestCode, true>> = {
  INVALID_REQUEST: true,
  PAYLOAD_TOO_LARGE: true,
  UNSUPPORTED_MEDIA_TYPE: true,
}
/** The store's error codes for invalid input. */
const INPUT_CODES = /^(?:INVALID_|VALUE_TOO_|BATCH_TOO_)/

export class RequestEvents {
  readonly #limited: TelemetryEvent<TelemetryEvents['request.limited']>
  readonly #answered: TelemetryEvent<TelemetryEvents['request.answered']>
  readonly #refused: TelemetryEvent<TelemetryEvents['request.refused']>
  /** The streamed responses. The method `stream` reports their size, so the method `answered` must skip them. */
  readonly #streams = new WeakSet<FastifyReply['raw']>()
  readonly #idOf: TokenIdOf | undefined
  /**
   * The `Call` object that each request's handler was given. Its `hasStore` tells whether the handler used the store.
   */
  readonly #calls = new WeakMap<FastifyRequest, Call>()

  /** @param idOf looks up the id of a token. Undefined if the plugin `auth` is off. */
  constructor(telemetry: Pick<PluginTelemetry, 'event'>, idOf: TokenIdOf | undefined) {
    this.#idOf = idOf
    this.#refused = telemetry.event('request.refused')
    this.#limited = telemetry.event('request.limited')
    this.#answered = telemetry.event('request.answered')
  }

  readonly limited = (reason: TelemetryEvents['request.limited']['reason']): void => {
    if (this.#limited.isWanted) this.#limited.emit({ reason })
  }

  /**
   * Notes that the request has reached its route's handler, so that `refused` can report the handler's errors.
   *
   * Some routes are generated from an "operation", a plugin's method that can be called remotely. Do not call `handled`
   * for those routes, because an operation reports its own failures.
   */
  handled(request: FastifyRequest, call: Call): void {
    if (this.#refused.isWanted) this.#calls.set(request, call)
  }

  /**
   * Called when a request gets an error response. Emits `request.refused` if invalid input was refused before a call of
   * the store.
   *
   * @param route the method and path of the route. Undefined if the request matches no route, or a public one.
   */
  refused(request: FastifyRequest, route: string | undefined, code: string): void {
    if (route === undefined || !this.#refused.isWanted || !this.#isBeforeCall(request, code)) return
    const token = this.#idOf && tokenOf(request.headers)
    const id = token && this.#idOf?.(token)
    const actor = id === undefined ? undefined : `token:${id}`
    this.#refused.emit({ route, code: code as ErrorCode | RequestCode, actor })
  }

  /**
   * Whether this error is about invalid input that the store has not seen. Errors of the store are left out, because
   * the store reports its own calls. The store also reports a token that is refused before the handler runs.
   */
  #isBeforeCall(request: FastifyRequest, code: string): boolean {
    if (Object.hasOwn(REQUEST_CODES, code)) return true
    // A code such as `INVALID_VALUE` can come from the handler or from the store. It must be the handler's own error
    // if the handler has never accessed `call.store`.
    return INPUT_CODES.test(code) && this.#calls.get(request)?.hasStore === false
  }

  /**
   * Arranges for `request.answered` to be emitted when a streamed response closes. The size is not known earlier,
   * because the client may end the stream at any time. It is measured as the number of bytes that are written to the
   * socket between this call and the close.
   */
  stream({ body, raw: { socket } }: FastifyRequest, { raw }: FastifyReply): void {
    if (!this.#answered.isWanted) return
    const before = socket.bytesWritten
    this.#streams.add(raw)
    whenClosed(raw, () => {
      this.#answered.emit({ receivedBytes: lengthOf(body), sentBytes: socket.bytesWritten - before })
    })
  }

  /** Whether `request.answered` has a listener now. */
  get wantsAnswers(): boolean {
    return this.#answered.isWanted
  }

  /** Emits `request.answered` for a response that has been sent, unless it was passed to `stream`. */
  answered({ body, method }: FastifyRequest, reply: FastifyReply): void {
    if (this.#streams.has(reply.raw)) return
    const sentBytes = method === 'HEAD' ? 0 : Number(reply.getHeader('content-length') ?? 0)
    this.#answered.emit({ receivedBytes: lengthOf(body), sentBytes })
  }
}

const lengthOf = (body: unknown): number => (Buffer.isBuffer(body) ? body.length : 0)

/**
 * Keeps a tracing span for each HTTP request. The span begins when the request's headers have arrived, and ends when
 * the response closes. An open-ended stream may last very long, so the server calls `end` as soon as such a stream
 * opens.
 */
export class RequestSpans {
  readonly #tracer: Tracer | undefined
  readonly #requests = new WeakMap<FastifyRequest, FollowedRequest>()

  constructor(tracer: Tracer | undefined) {
    this.#tracer = tracer
  }

  /**
   * Returns the fastify `onRequest` hooks that begin the spans of a route's requests. The list is empty if there is no
   * tracer. Not used for public routes, which serve health probes and scrapes of metrics.
   */
  begin(route: string): onRequestHookHandler[] {
    const tracer = this.#tracer
    if (tracer === undefined) return []
    return [
      (request, reply, done) => {
        const { method, headers, ip, protocol: scheme, socket } = request
        // `ip` is missing if the socket is closed. `unmapped` turns `::ffff:10.0.0.1` into `10.0.0.1`.
        const clientAddress = ip && unmapped(ip)
        const port = socket.localPort
        const span = tracer.request({ method, route, headers, scheme, clientAddress, port })
        if (span !== undefined) {
          this.#requests.set(request, span)
          void reply.headers(span.headers)
          const { raw } = reply
          whenClosed(raw, () => this.end(request, raw.headersSent ? raw.statusCode : undefined))
        }
        done()
      },
    ]
  }

  /**
   * Runs `work` with the request's span as the current span, so that spans begun by `work` become its children. The
   * span must be set explicitly, because the body arrives outside of the async context in which the request began.
   */
  run<R>(request: FastifyRequest, work: () => R): R {
    const span = this.#tracer && this.#requests.get(request)
    return span === undefined ? work() : span.run(work)
  }

  /** Ends the request's span, unless it has ended already. `status` is undefined if no response was sent. */
  end(request: FastifyRequest, status: number | undefined): void {
    const span = this.#requests.get(request)
    this.#requests.delete(request)
    span?.ended(status)
  }
}
