/** The call object for a route's function. Expensive parts are created on first use. */
import { isUint8Array } from 'node:util/types'
import type { ResponseMemory, RouteCall, Store, StoreDefaults } from '../../../engine/plugin.ts'
import type { FastifyRequest } from 'fastify'
import type { ServerResponse } from 'node:http'
import type { Readable } from 'node:stream'
import type { StoppedServers } from '../server/stopped-servers.ts'
import type { ValidatedParams } from '../openapi/validation.ts'
import { whenClosed } from '../server/response-close.ts'
import type { RequestSignals } from './request-signals.ts'

export interface CallOwner {
  readonly store: Store
  /** True if the plugin `auth` is on. While it is off, the store ignores a token, and warns once. */
  readonly hasAuth: boolean
  /** They abort when the node accepts no more requests. */
  readonly signals: RequestSignals
  /** They abort some time after `signals`, when the node no longer waits for results. */
  readonly lateSignals: RequestSignals
  readonly stoppedServers: StoppedServers
  /** The memory of the response to a request. */
  memoryFor(request: FastifyRequest): ResponseMemory
}

/** A response of which the socket has this much left is counted, whatever its route has read. */
const UNSENT_BYTES = 16 * 1024

export class Call implements RouteCall {
  readonly params: RouteCall['params']
  readonly query: RouteCall['query']
  readonly headers: RouteCall['headers']
  readonly body: unknown
  readonly bytes: Uint8Array | undefined
  readonly stream: AsyncIterable<Uint8Array> | undefined
  readonly contentType: string
  readonly token: string | undefined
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

  /** Whether the route's function has accessed `store`. */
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

  /** The whole response has been written: what the client has not read yet counts towards the read budget. */
  countUnsent(): void {
    const { writableLength: bytes } = this.#response
    if (bytes < UNSENT_BYTES && (this.#memory?.bytes ?? 0) === 0) return
    this.memory.hold(Math.max(0, bytes - this.memory.bytes))
    this.memory.park(() => this.#response.destroy())
  }

  /** The same for a response in parts, whose stream is paused while the client has to read. */
  countWhilePaused(stream: Readable): Readable {
    let bytes = 0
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

  get signal(): AbortSignal {
    this.#signal ??= this.#abortOnDisconnect(this.#owner.signals).signal
    return this.#signal
  }

  get streamSignal(): AbortSignal {
    if (this.#streamSignal !== undefined) return this.#streamSignal
    const abort = this.#abortOnDisconnect(this.#owner.signals)
    this.#owner.stoppedServers.add(this.#response, abort)
    return (this.#streamSignal = abort.signal)
  }

  get resultSignal(): AbortSignal {
    this.#resultSignal ??= this.#abortOnDisconnect(this.#owner.lateSignals).signal
    return this.#resultSignal
  }

  /** For this request only; its connection may have others. */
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

export function mediaType(header: string | undefined): string {
  return header === undefined ? '' : header.split(';', 1)[0]!.trim().toLowerCase()
}

const BEARER = /^bearer +(\S+)$/i

/**
 * `Authorization: Bearer`, or `X-API-Key` for clients that cannot set the former. Another scheme is meant for another
 * recipient, such as a proxy, and is ignored.
 */
export function tokenOf(headers: RouteCall['headers']): string | undefined {
  const authorization = headers['authorization'] as string | undefined
  const bearer = authorization === undefined ? null : BEARER.exec(authorization)
  if (bearer !== null) return bearer[1]
  const key = headers['x-api-key']
  // Clients of the original Concord write `api_` before the token.
  return typeof key === 'string' ? key.replace(/^api_(?=sk_)/, '') : undefined
}

/** For a request that was refused without a token: how to send one, or what is wrong with its header. */
export function authenticationHint(headers: RouteCall['headers']): string | undefined {
  if (tokenOf(headers) !== undefined) return undefined
  if (headers['authorization'] === undefined)
    return 'Send it as "Authorization: Bearer TOKEN", or as X-API-Key'
  return 'Authorization: expected "Bearer TOKEN"'
}
