/**
 * The attempts of a lazy client to connect, and the calls that wait for one to succeed. It dials while a call waits, and in
 * the background until the first success. No sockets here.
 */
import { within } from '../../core/base/deadline.ts'
import { Backoff } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock, Deadline, Entropy, Timer } from '../../core/ports.ts'

/** Longest pause between two attempts while calls wait. */
const PAUSE_MS = 200
/** Longest pause between two attempts in the background. */
const IDLE_PAUSE_MS = 5000
const MAX_WAITERS = 262_144

export interface RedialerParts<C> {
  readonly clock: Clock
  readonly entropy: Pick<Entropy, 'random'>
  /** Connects once. */
  readonly attempt: () => Promise<C>
  /** The error of a call whose deadline has passed. */
  readonly tooLate: () => Error
  /** Called before the waiting calls get the first connection. Must not throw. */
  readonly onFirst: (connection: C) => void
}

/** A node that is closing may be followed by another one. */
const mayPass = (error: unknown): boolean =>
  ConcordError.is(error) && (error.retryable || error.code === 'STOPPED')

export class Redialer<C> {
  readonly #parts: RedialerParts<C>
  /** A promise for each call: a shared one would keep the calls that have given up for as long as the outage lasts. */
  readonly #waiters = new Set<PromiseWithResolvers<C>>()
  readonly #backoff = new Backoff(PAUSE_MS, IDLE_PAUSE_MS)
  #timer: Timer | undefined
  /** An attempt is in progress, or follows within `PAUSE_MS`. */
  #isBusy = false
  #hasConnected = false
  #isClosed = false

  /** Begins the first attempt. */
  constructor(parts: RedialerParts<C>) {
    this.#parts = parts
    this.#dial()
  }

  /**
   * The next connection. Calls get it in their order.
   *
   * @throws `OVERLOADED`, `AbortError`, the error of `tooLate`, and that of an attempt if waiting cannot cure it.
   */
  async wait(deadline: Deadline): Promise<C> {
    if (this.#waiters.size >= MAX_WAITERS)
      throw new ConcordError('OVERLOADED', `${MAX_WAITERS} calls wait for a connection already; slow down`)
    const waiter = Promise.withResolvers<C>()
    this.#waiters.add(waiter)
    if (!this.#isBusy) this.#dial()
    try {
      return await within(this.#parts.clock, deadline, waiter.promise, this.#parts.tooLate)
    } finally {
      this.#waiters.delete(waiter)
    }
  }

  /** Rejects the waiting calls. `wait` must not be called afterwards. */
  close(error: Error): void {
    this.#isClosed = true
    this.#parts.clock.cancel(this.#timer)
    this.#rejectAll(error)
  }

  #dial(): void {
    this.#parts.clock.cancel(this.#timer)
    this.#isBusy = true
    this.#parts.attempt().then(
      (connection) => this.#succeeded(connection),
      (error: unknown) => this.#failed(error),
    )
  }

  #succeeded(connection: C): void {
    this.#isBusy = false
    if (!this.#hasConnected && !this.#isClosed) this.#parts.onFirst(connection)
    this.#hasConnected = true
    for (const { resolve } of this.#waiters) resolve(connection)
    this.#waiters.clear()
  }

  #failed(error: unknown): void {
    const { clock, entropy } = this.#parts
    this.#isBusy = false
    // Only the next call tries again, so that a refused token is not sent over and over.
    if (this.#isClosed || !mayPass(error)) return this.#rejectAll(error)
    this.#isBusy = this.#waiters.size > 0
    if (!this.#isBusy && this.#hasConnected) return
    const longestMs = this.#isBusy ? PAUSE_MS : this.#backoff.next()
    // The deadlines of the waiting calls keep the process alive; this timer does not.
    this.#timer = clock.after(longestMs * (0.5 + entropy.random() / 2), () => this.#dial())
  }

  #rejectAll(error: unknown): void {
    for (const { reject } of this.#waiters) reject(error)
    this.#waiters.clear()
  }
}
