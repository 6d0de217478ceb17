/**
 * Lets a client reach a node that is slow to accept it. A Node.js process accepts one connection in each pass of its
 * event loop. If a pass takes 200 ms and 200 clients dial at once, the last one is accepted after 40 s. A client that
 * closed its socket after 5 s would lose its place in that queue, and the node would only ever find closed sockets.
 *
 * But a busy node looks just like a frozen one, so the client cannot simply wait longer. An attempt to connect is
 * "overdue" if its socket is connected, but no answer has come in time. The client treats that as a failure and dials
 * on, while this class keeps the socket open. The client uses whichever attempt is answered first.
 */
import type { Socket } from 'node:net'
import type { Clock, Timer } from '../../engine/ports.ts'
import type { Connection } from './connection.ts'

/** How long an overdue attempt stays open. At 200 ms a pass, a node gets through a full queue of 511 in this time. */
const KEEP_MS = 120_000
/**
 * The least time between two attempts that are kept for one endpoint, which so has at most 12. Keeping only the first
 * would not do, because the network may have swallowed it.
 */
const SPACING_MS = 10_000

interface Attempt {
  readonly endpointIndex: number
  readonly socket: Socket
  readonly sinceMs: number
  readonly timer: Timer
}

interface Answered {
  readonly endpointIndex: number
  readonly connection: Connection
}

export class OverdueAttempts {
  readonly #clock: Clock
  readonly #onAnswer: () => void
  readonly #attempts = new Set<Attempt>()
  /** The attempt that a node has answered, until the client takes it. */
  #answered: Answered | undefined

  /** @param onAnswer called when `take` has a connection to return. */
  constructor(clock: Clock, onAnswer: () => void) {
    this.#clock = clock
    this.#onAnswer = onAnswer
  }

  get hasAnswer(): boolean {
    return this.#answered !== undefined
  }

  /**
   * Keeps the socket of an overdue attempt open, or destroys it if the endpoint has a recent attempt already.
   *
   * @param handshake resolves when the node has accepted the client. Its errors are ignored, because the waiting calls
   * get the error of the current attempt.
   */
  add(endpointIndex: number, socket: Socket, handshake: Promise<Connection>): void {
    const sinceMs = this.#clock.monotonicMs()
    const hasRecent = [...this.#attempts].some(
      (earlier) => earlier.endpointIndex === endpointIndex && sinceMs - earlier.sinceMs < SPACING_MS,
    )
    const timer = this.#clock.after(KEEP_MS, () => this.#close(attempt), { keepAlive: false })
    const attempt: Attempt = { endpointIndex, socket, sinceMs, timer }
    this.#attempts.add(attempt)
    socket.unref()
    handshake.then(
      (connection) => this.#succeeded(attempt, connection),
      () => this.#close(attempt),
    )
    if (hasRecent) this.#close(attempt)
  }

  /** Returns the attempt that a node has answered, if there is one. The caller then owns its connection. */
  take(): Answered | undefined {
    const answered = this.#answered
    this.#answered = undefined
    return answered
  }

  /** Closes all attempts, because the client has a connection or is closed. */
  closeAll(): void {
    for (const attempt of this.#attempts) this.#close(attempt)
    this.take()?.connection.close()
  }

  #succeeded(attempt: Attempt, connection: Connection): void {
    if (!this.#attempts.delete(attempt)) return
    this.#clock.cancel(attempt.timer)
    this.closeAll()
    this.#answered = { endpointIndex: attempt.endpointIndex, connection }
    this.#onAnswer()
  }

  #close(attempt: Attempt): void {
    this.#attempts.delete(attempt)
    this.#clock.cancel(attempt.timer)
    attempt.socket.destroy()
  }
}
