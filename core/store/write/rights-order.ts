/**
 * Keeps the order of writes while rights change. A write is admitted by the rights that this node knows, and
 * refused when it is applied if they have changed by then; it is authorized and proposed again. Later writes
 * must not overtake it meanwhile: a write that was admitted by newer rights waits until all writes that were
 * admitted by older ones have completed. Refused writes wait for that too, and go first. If each were proposed again at once,
 * a further change could refuse an earlier one and admit a later one.
 */
import { inMicrotask } from '../../base/deferred.ts'
import { ConcordError } from '../../errors.ts'
import type { RightsRevision } from '../../machine/index.ts'
import { asPromise } from './postponed-writes.ts'

/** Memory of a waiting write, besides its command. */
const WAITING_BYTES = 512

type WithDeadline = (turn: Promise<void>) => Promise<void>

export class RightsOrder {
  readonly #limitBytes: number
  /** The rights revision that admitted the writes in progress. */
  #rights: RightsRevision | undefined
  #inProgress = 0
  readonly #refused = new Set<() => void>()
  readonly #waiting = new Set<() => void>()
  #waitingBytes = 0

  /** @param limitBytes bound of the memory of all waiting commands. */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /** Whether no earlier call would be overtaken. */
  isTurnOf(rights: RightsRevision | undefined): boolean {
    return !this.#hasWaiting && (this.#inProgress === 0 || same(rights, this.#rights))
  }

  get #hasWaiting(): boolean {
    return this.#refused.size > 0 || this.#waiting.size > 0
  }

  /** Counts a write as in progress, until `end`. */
  begin(rights: RightsRevision | undefined): void {
    this.#rights = rights
    this.#inProgress++
  }

  /**
   * Calls `go` as soon as no earlier call would be overtaken; never, if `deadline` ends first.
   *
   * @throws `OVERLOADED` - too much waits already.
   */
  inTurn<R>(bytes: number, deadline: WithDeadline, go: () => Promise<R>): Promise<R> {
    const held = bytes + WAITING_BYTES
    if (this.#waitingBytes + held > this.#limitBytes) return Promise.reject(tooManyWait())
    return this.#waitIn(this.#waiting, held, deadline, go)
  }

  /**
   * Like `inTurn`, for a refused write; call it before the write's `end`. Refused writes need no bound of their own, because
   * that of the writes in progress covers them.
   */
  retry<R>(deadline: WithDeadline, go: () => Promise<R>): Promise<R> {
    return this.#waitIn(this.#refused, 0, deadline, go)
  }

  async #waitIn<R>(
    queue: Set<() => void>,
    held: number,
    deadline: WithDeadline,
    go: () => Promise<R>,
  ): Promise<R> {
    let begun: Promise<R> | undefined
    const { promise: turn, resolve } = Promise.withResolvers<void>()
    const begin = (): void => {
      begun = asPromise(go)
      resolve()
    }
    queue.add(begin)
    this.#waitingBytes += held
    try {
      await deadline(turn)
    } catch (error) {
      // Once it has started, its own result reports the outcome.
      if (begun === undefined) throw error
    } finally {
      queue.delete(begin)
      this.#waitingBytes -= held
    }
    return begun!
  }

  /** A write has completed. Called while results are delivered, when nothing may be proposed. */
  end(): void {
    if (--this.#inProgress === 0 && this.#hasWaiting) inMicrotask(() => this.#beginWaiting())
  }

  /** Starts all waiting writes in order: the same state authorizes them. */
  #beginWaiting(): void {
    const waiting = [...this.#refused, ...this.#waiting]
    this.#refused.clear()
    this.#waiting.clear()
    for (const begin of waiting) begin()
  }
}

const same = (a: RightsRevision | undefined, b: RightsRevision | undefined): boolean =>
  a?.revision === b?.revision && a?.key === b?.key && a?.space === b?.space

const tooManyWait = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait while rights change; slow down and try again')
