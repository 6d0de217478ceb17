/**
 * The limit on open connections. A connection past the limit is accepted, so that its client gets an HTTP response and not a
 * reset: its first request is refused with 503, unless it is a probe or urgent, and then the connection is closed.
 */
import type { IncomingMessage, Server } from 'node:http'
import type { Socket } from 'node:net'
import { type Clock, ConcordError, type Timer } from '../../../engine/plugin.ts'

/** Maximum number of connections past the limit that get a response; further ones are closed immediately. */
const REFUSED_AT_ONCE = 1024
/** A refused connection is closed if no request has arrived by then. */
const REQUEST_MS = 2000

export class ConnectionLimit {
  readonly #limit: number
  readonly #clock: Clock
  readonly #refused: () => void
  readonly #excess = new WeakMap<Socket, Timer>()
  #open = 0

  /**
   * @param limit for all servers of the node together.
   * @param refused called for each connection past the limit.
   */
  constructor(limit: number, clock: Clock, refused: () => void) {
    this.#limit = limit
    this.#clock = clock
    this.#refused = refused
  }

  watch(server: Server, isTls: boolean): void {
    server.maxConnections = this.#limit + REFUSED_AT_ONCE
    server.on(isTls ? 'secureConnection' : 'connection', (socket: Socket) => this.#opened(socket))
  }

  #opened(socket: Socket): void {
    if (this.#open >= this.#limit) return this.#exceed(socket)
    this.#open++
    socket.once('close', () => this.#open--)
  }

  #exceed(socket: Socket): void {
    this.#refused()
    const timer = this.#clock.after(REQUEST_MS, () => socket.destroy())
    this.#excess.set(socket, timer)
    socket.once('close', () => this.#clock.cancel(timer))
  }

  /** Whether the connection of this request is past the limit: it is closed after the response. */
  isExceededBy({ socket }: IncomingMessage): boolean {
    if (!this.#excess.has(socket)) return false
    this.#clock.cancel(this.#excess.get(socket))
    return true
  }

  error(): ConcordError {
    return new ConcordError('OVERLOADED', `${this.#limit} connections are open (plugins.http.connections)`)
  }
}
