/**
 * Defines `Call`, the object that a route's handler gets for one HTTP request. It has the validated input, and hides
 * fastify from the handler. The following properties cost time to create, and are therefore created on first use:
 *
 * - `store` is the store, set up with the caller's token and with the request's timeout and consistency.
 * - `memory` counts the bytes that the response holds. All reads of a node share one memory budget, so that large
 *   results and slow clients cannot exhaust its memory. A response that waits for its client to read is "parked". If
 *   other calls are waiting for room in the budget, the node may end a parked response.
 * - `signal`, `streamSignal` and `resultSignal` are abort signals that tell the handler when to stop.
 *
 * The functions at the end of the file read the headers that hold media types and tokens.
 */
import { isUint8Array } from 'node:util/types'
import type { ResponseMemory, RouteCall, Store, StoreDefaults } from '../../../engine/plugin.ts'
import type { FastifyRequest } from 'fastify'
import type { ServerResponse } from 'node:http'
import type { Readable } from 'node:stream'
import type { StoppedServers } from '../server/stopped-servers.ts'
import type { ValidatedParams } from '../openapi/validation.ts'
import { whenClosed } from '../server/response-close.ts'
import type { RequestSignals } from './request-signals.ts'

/** The parts of the node's HTTP server that all calls share. */
export interface CallOwner {
  readonly store: Store
  /** True if the plugin `auth` is on. Without that plugin, the store ignores tokens, and warns once if it gets one. */
  readonly hasAuth: boolean
  /** Creates abort controllers that abort when the node begins to close, and accepts no more requests. */
  readonly signals: RequestSignals
  /** Creates abort controllers that abort a little later, when the closing node no longer waits for results. */
  readonly lateSignals: RequestSignals
  /** Takes a response and an abort controller, and aborts the controller when the response's server stops listening. */
  readonly stoppedServers: StoppedServers
  /** Creates the object that counts the response's bytes against the budget for reads. */
  memoryFor(request: FastifyRequest): ResponseMemory
}

/**
 * `countUnsent` counts a response against the memory budget if at least this many of its bytes are unsent. A smaller
 * response is counted only if its handler already holds memory.
 */
const UNSENT_BYTES = 16 * 1024

export class Call implements RouteCall {
  readonly params: RouteCall['params']
  readonly query: RouteCall['query']
  readonly headers: RouteCall['headers']
  /** The parsed JSON body. Undefined if the request has no body, or if the body is in `bytes` or `stream`. */
  readonly body: unknown
  /** The unparsed body, if it has a media type other than JSON that the route accepts. */
  readonly bytes: Uint8Array | undefined
  /** The body, if the route takes it as a stream. */
  readonly stream: AsyncIterable<Uint8Array> | undefined
  readonly contentType: string
  readonly token: string | undefined
  /** Who the caller is, if the route itself requires a permission. */
  readonly actor: string | undefined
  readonly #owner: CallOwner
  readonly #request: FastifyRequest
  readonly #response: ServerResponse
  #memory: ResponseMemory | undefined
  #store: Store | undefined
  #signal: AbortSignal | undefined
  #streamSignal: AbortSignal | undefined
  #resultSignal: AbortSignal | undefined

  constructor(
    owner: CallOwner,
    request: FastifyRequest,
    response: ServerResponse,
    validated: ValidatedParams,
    body: unknown,
    actor?: string,
    stream?: AsyncIterable<Uint8Array>,
  ) {
    this.params = validated.params
    this.query = validated.query
    this.headers = request.headers
    this.contentType = mediaType(request.headers['content-type'])
    this.bytes = isUint8Array(body) ? body : undefined
    this.body = this.bytes === undefined ? body : undefined
    this.token = tokenOf(request.headers)
    this.actor = actor
    this.stream = stream
    this.#owner = owner
    this.#request = request
    this.#response = response
  }

  /** Whether the route's handler has accessed `store`. */
  get hasStore(): boolean {
    return this.#store !== undefined
  }

  get store(): Store {
    this.#store ??= this.#storeWithDefaults()
    return this.#store
  }

  #storeWithDefaults(): Store {
    const { store, hasAuth } = this.#owner
    const { consistency, timeout_ms: timeoutMs } = this.query
    // With `auth` on, a request without a token gets the invalid token `''`. Otherwise the store would take its calls
    // for the application's own calls, which need no token.
    const token = hasAuth ? (this.token ?? '') : this.token
    if (token === undefined && consistency === undefined && timeoutMs === undefined) return store
    const defaults = {
      timeoutMs: timeoutMs as number | undefined,
      consistency: consistency as StoreDefaults['consistency'],
    }
    return store.with(token === undefined ? defaults : { ...defaults, token })
  }

  get memory(): ResponseMemory {
    if (this.#memory !== undefined) return this.#memory
    const memory = (this.#memory = this.#owner.memoryFor(this.#request))
    whenClosed(this.#response, () => memory.close())
    return memory
  }

  /**
   * Counts the bytes that a slow client has not yet received against the memory budget, and parks the response. Call it
   * after the whole response has been handed to Node.js, which buffers what it cannot send yet.
   */
  countUnsent(): void {
    const { writableLength: bytes } = this.#response
    if (bytes < UNSENT_BYTES && (this.#memory?.bytes ?? 0) === 0) return
    // `hold` adds to the count. Add only the part of the buffer that exceeds what the handler has counted already.
    this.memory.hold(Math.max(0, bytes - this.memory.bytes))
    this.memory.park(() => this.#response.destroy())
  }

  /**
   * Does the job of `countUnsent` for a streamed response, and returns `stream`. The stream is paused when the client
   * reads too slowly. At each pause, and at the end of the stream, the buffered bytes are counted and the response is
   * parked. When the stream resumes, these bytes are released and the response is no longer parked.
   */
  countWhilePaused(stream: Readable): Readable {
    let bytes = 0
    // `hold` takes a difference, so pass it the change since the last count.
    const count = (unsentBytes: number): void => {
      this.memory.hold(unsentBytes - bytes)
      bytes = unsentBytes
    }
    const park = (): void => {
      count(this.#response.writableLength + stream.readableLength)
      this.memory.park(() => this.#response.destroy())
    }
    const resume = (): void => {
      count(0)
      this.memory.resume()
    }
    return stream.on('pause', park).on('end', park).on('resume', resume)
  }

  /** Aborts when the client disconnects, or the node begins to close. */
  get signal(): AbortSignal {
    this.#signal ??= this.#abortOnDisconnect(this.#owner.signals).signal
    return this.#signal
  }

  /**
   * The signal for an endless response. It aborts like `signal`, and also when the HTTP server stops listening. A
   * closing server waits for all responses, so an endless one has to end then.
   */
  get streamSignal(): AbortSignal {
    if (this.#streamSignal !== undefined) return this.#streamSignal
    const abort = this.#abortOnDisconnect(this.#owner.signals)
    this.#owner.stoppedServers.add(this.#response, abort)
    return (this.#streamSignal = abort.signal)
  }

  /**
   * The signal for work that ends by itself, unlike an endless response. It aborts when the client disconnects. When
   * the node closes, it aborts later than `signal`, so that the work has some time to finish.
   */
  get resultSignal(): AbortSignal {
    this.#resultSignal ??= this.#abortOnDisconnect(this.#owner.lateSignals).signal
    return this.#resultSignal
  }

  /**
   * Creates a controller from `signals`, and also aborts it if the response closes before it has been sent in full. It
   * watches the response instead of the connection, because one connection may carry several requests.
   */
  #abortOnDisconnect(signals: RequestSignals): AbortController {
    const abort = signals.create()
    const response = this.#response
    whenClosed(response, () => {
      if (!response.writableFinished) abort.abort(new Error('the client has gone'))
    })
    return abort
  }

  accepts(types: readonly string[]): string | undefined {
    return acceptedOf(this.headers, types)
  }
}

/** Returns the first media type in `Accept` that is among `types`. Quality values are ignored. */
export function acceptedOf(headers: RouteCall['headers'], types: readonly string[]): string | undefined {
  const named = String(headers['accept'] ?? '').split(',')
  return named.map((range) => mediaType(range)).find((type) => types.includes(type))
}

/** Returns the media type without its parameters: `Text/Plain; charset=utf-8` becomes `text/plain`. */
export function mediaType(header: string | undefined): string {
  return header === undefined ? '' : header.split(';', 1)[0]!.trim().toLowerCase()
}

const BEARER = /^bearer +(\S+)$/i

/**
 * Returns the request's token, from `Authorization: Bearer TOKEN`, or else from `X-API-Key` for clients that cannot set
 * that header. An `Authorization` header with another scheme is ignored, because it is meant for another recipient,
 * such as a proxy.
 */
export function tokenOf(headers: RouteCall['headers']): string | undefined {
  const authorization = headers['authorization'] as string | undefined
  const bearer = authorization === undefined ? null : BEARER.exec(authorization)
  if (bearer !== null) return bearer[1]
  const key = headers['x-api-key']
  // Tokens begin with `sk_`. Clients of the Elixir library from which Concord descends send them as `api_sk_…`, so drop
  // the `api_`.
  return typeof key === 'string' ? key.replace(/^api_(?=sk_)/, '') : undefined
}

/**
 * Returns advice to add to the error `UNAUTHORIZED`: how to send a token, or what is wrong with the header. Returns
 * undefined if the request does have a token.
 */
export function authenticationHint(headers: RouteCall['headers']): string | undefined {
  if (tokenOf(headers) !== undefined) return undefined
  if (headers['authorization'] === undefined)
    return 'Send it as "Authorization: Bearer TOKEN", or as X-API-Key'
  return 'Authorization: expected "Bearer TOKEN"'
}
