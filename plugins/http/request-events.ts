/** Telemetry of requests: their spans, their sizes, and refusals before they became calls of the store. */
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
  readonly #streams = new WeakSet<FastifyReply['raw']>()
  readonly #idOf: TokenIdOf | undefined
  /** Requests that reached their route. Their calls of the store emit their own events. */
  readonly #calls = new WeakMap<FastifyRequest, Call>()

  /** @param idOf undefined: the plugin `auth` is off. */
  constructor(telemetry: Pick<PluginTelemetry, 'event'>, idOf: TokenIdOf | undefined) {
    this.#idOf = idOf
    this.#refused = telemetry.event('request.refused')
    this.#limited = telemetry.event('request.limited')
    this.#answered = telemetry.event('request.answered')
  }

  readonly limited = (reason: TelemetryEvents['request.limited']['reason']): void => {
    if (this.#limited.isWanted) this.#limited.emit({ reason })
  }

  /** Notes that the request reached its route. Not for routes of operations, which emit call events themselves. */
  handled(request: FastifyRequest, call: Call): void {
    if (this.#refused.isWanted) this.#calls.set(request, call)
  }

  /** @param route undefined: the request matches no route, or a public one. */
  refused(request: FastifyRequest, route: string | undefined, code: string): void {
    if (route === undefined || !this.#refused.isWanted || !this.#isBeforeCall(request, code)) return
    const token = this.#idOf && tokenOf(request.headers)
    const id = token && this.#idOf?.(token)
    const actor = id === undefined ? undefined : `token:${id}`
    this.#refused.emit({ route, code: code as ErrorCode | RequestCode, actor })
  }

  /** The events of calls report what the store refuses, and a token that is refused before the route's function runs. */
  #isBeforeCall(request: FastifyRequest, code: string): boolean {
    if (Object.hasOwn(REQUEST_CODES, code)) return true
    return INPUT_CODES.test(code) && this.#calls.get(request)?.hasStore === false
  }

  /** Measures a streaming response when it closes: its length is unknown before, and the client may end it. */
  stream({ body, raw: { socket } }: FastifyRequest, { raw }: FastifyReply): void {
    if (!this.#answered.isWanted) return
    const before = socket.bytesWritten
    this.#streams.add(raw)
    whenClosed(raw, () => {
      this.#answered.emit({ receivedBytes: lengthOf(body), sentBytes: socket.bytesWritten - before })
    })
  }

  /** Whether the size of a response has a listener now. */
  get wantsAnswers(): boolean {
    return this.#answered.isWanted
  }

  /** Measures a response that has been sent, unless `stream` does. */
  answered({ body, method }: FastifyRequest, reply: FastifyReply): void {
    if (this.#streams.has(reply.raw)) return
    const sentBytes = method === 'HEAD' ? 0 : Number(reply.getHeader('content-length') ?? 0)
    this.#answered.emit({ receivedBytes: lengthOf(body), sentBytes })
  }
}

const lengthOf = (body: unknown): number => (Buffer.isBuffer(body) ? body.length : 0)

/**
 * Traces HTTP requests: from their headers to the end of the response, or to its first byte for a streaming response.
 */
export class RequestSpans {
  readonly #tracer: Tracer | undefined
  readonly #requests = new WeakMap<FastifyRequest, FollowedRequest>()

  constructor(tracer: Tracer | undefined) {
    this.#tracer = tracer
  }

  /** For the hook `onRequest` of a route; not for `public` routes, which serve probes and scrapes. */
  begin(route: string): onRequestHookHandler[] {
    const tracer = this.#tracer
    if (tracer === undefined) return []
    return [
      (request, reply, done) => {
        const { method, headers, ip, protocol: scheme, socket } = request
        // A closed socket has no address.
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

  /** The body of a request arrives outside of the async context in which the request began. */
  run<R>(request: FastifyRequest, work: () => R): R {
    const span = this.#tracer && this.#requests.get(request)
    return span === undefined ? work() : span.run(work)
  }

  end(request: FastifyRequest, status: number | undefined): void {
    const span = this.#requests.get(request)
    this.#requests.delete(request)
    span?.ended(status)
  }
}
