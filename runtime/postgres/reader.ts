/**
 * Makes a read wait until this process's copy of the store is recent enough.
 *
 * Reads are answered from memory, from a state (the "machine") that the process builds by applying the store's log in
 * PostgreSQL. But another process may have appended entries that this process has not fetched yet. The process fetches
 * entries in "rounds" (rounds.ts), one request at a time, and each answer also tells the index of the log's last entry.
 *
 * A consistent read therefore waits for a round that is sent after the read began, which is called its "barrier". It
 * then waits until the process has applied the log up to the index in that round's answer. For example, if the process
 * has applied entry 40 and the round reports entry 42, the read proceeds once entry 42 is applied. All reads that are
 * waiting share one round. Unlike on a Raft leader with a lease, a consistent read can never skip the round.
 *
 * The result is a `ReadPoint`: that index, and the time on the store's clock by which the read judges TTLs.
 */
import type { Consistency } from '../../core/api/types.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { type DueKey, retryExpiry } from '../../engine/node/expiry.ts'
import { type ReadPoint, ReadWaiters } from '../../engine/node/read-waiters.ts'
import type { CallDeadline } from '../../engine/node/replicated-log.ts'
import type { NodeFigures } from '../../engine/node/figures.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import type { PostgresNode } from './node.ts'

export class PostgresReader {
  readonly #node: PostgresNode
  /**
   * Keeps the waiting reads, with their deadlines and abort signals. A read is "held" there until its round is sent.
   */
  readonly #waiters = new ReadWaiters()
  readonly #confirmedEvent: TelemetryEvent<TelemetryEvents['read.confirmed']>
  #confirmations = 0

  constructor(node: PostgresNode) {
    this.#node = node
    this.#confirmedEvent = node.ports.telemetry.event('read.confirmed')
  }

  get isIdle(): boolean {
    return this.#waiters.isIdle
  }

  /** Whether any read is waiting for a round to be sent. */
  get needsBarrier(): boolean {
    return this.#waiters.hasHeld
  }

  get figures(): NodeFigures['reads'] {
    return { pending: this.#waiters.count, confirmed: this.#confirmations, withoutLease: 0 }
  }

  /**
   * Resolves when a read may use the machine. An `eventual` read needs no barrier, and accepts what the process has
   * applied so far, unless the process has freed its data to load a snapshot. Any read also waits until the store's
   * revision (its counter of changes) has reached `minRevision`.
   */
  async point(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const node = this.#node
    const { signal } = deadline
    if (node.refusal !== undefined) throw node.refusal
    if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
    const point = node.canReadNow(consistency)
      ? { index: node.machine.appliedIndex, clusterTime: node.clusterTimeNow() }
      : await this.#barrier(consistency === 'eventual' ? 'leader' : consistency, deadline)
    if (minRevision <= node.machine.revision) return point
    // Another process has probably written that revision already. Fetch it now, instead of at the next regular poll.
    node.rounds.request()
    return this.until(point, minRevision, deadline)
  }

  /** Waits until this process has applied the log up to `point`, and has reached `minRevision`. */
  until(point: ReadPoint, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const { refusal } = this.#node
    if (refusal !== undefined) return Promise.reject(refusal)
    const reached = this.#waiters.until(point, minRevision, deadline)
    this.advance()
    this.#node.schedule()
    return reached
  }

  /** Holds a read for the next round, and waits until that round is answered and its index is applied. */
  async #barrier(consistency: 'leader' | 'strong', deadline: CallDeadline): Promise<ReadPoint> {
    const { id, point } = this.#waiters.start(consistency, deadline)
    this.#waiters.hold(id)
    this.#confirmations++
    this.#node.schedule()
    if (!this.#confirmedEvent.isWanted) return point
    const startedMs = this.#node.nowMs()
    const confirmed = await point
    this.#confirmedEvent.emit({ consistency, durationMs: this.#node.nowMs() - startedMs })
    return confirmed
  }

  /**
   * Waits for the deletion of the expired keys that a read has found. The deletion is a write, so if the database is
   * unavailable, the read gets the error of an unsent write. On a read-only server the keys cannot be deleted, and the
   * wait ends without the deletion.
   */
  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const { ports, expiry, availability, rounds } = this.#node
    const gone = retryExpiry(ports.clock, deadline, () => expiry.gone(keys)).catch((error: unknown) => {
      throw ConcordError.is(error) && error.code === 'NO_LEADER' ? availability.unsentError() : error
    })
    return this.#waiters.during(gone, deadline, () => rounds.isReadOnly)
  }

  /**
   * Returns the ids of the held reads, for a round that is about to be sent. The caller must later pass them to
   * `confirm` or to `putBack`.
   */
  takeUnconfirmed(): readonly number[] {
    return this.#waiters.takeHeld()
  }

  /** Gives these reads the point that their round has reported. */
  confirm(ids: readonly number[], point: ReadPoint): void {
    for (const id of ids) this.#waiters.confirm(id, point)
    this.advance()
  }

  /** Holds these reads again for the next round, because their round has brought no usable answer. */
  putBack(ids: readonly number[]): void {
    for (const id of ids) this.#waiters.hold(id)
  }

  /** Lets the reads proceed for which the machine is now recent enough. Called after entries were applied. */
  advance(): void {
    const { appliedIndex, revision } = this.#node.machine
    this.#waiters.advance(appliedIndex, revision)
  }

  /** Rejects the reads whose deadline has passed. */
  expire(nowMs: number): void {
    this.#waiters.expire(nowMs, this.#node.availability.noAnswerError)
  }

  failAll(error: () => Error): void {
    this.#waiters.failAll(error)
  }
}
