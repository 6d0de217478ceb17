/**
 * Determines when a read may use this process's machine. There is no lease: a consistent read waits for a round that was sent
 * after it began, and for the entries that the database had then.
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

  /** Reads wait for the next round. */
  get needsBarrier(): boolean {
    return this.#waiters.hasHeld
  }

  get figures(): NodeFigures['reads'] {
    return { pending: this.#waiters.count, confirmed: this.#confirmations, withoutLease: 0 }
  }

  async point(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const node = this.#node
    const { signal } = deadline
    if (node.refusal !== undefined) throw node.refusal
    if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
    const point =
      consistency === 'eventual'
        ? { index: node.machine.appliedIndex, clusterTime: node.clusterTimeNow() }
        : await this.#barrier(consistency, deadline)
    if (minRevision <= node.machine.revision) return point
    // Another process has probably written that revision, so the next poll would only delay the read.
    node.rounds.request()
    return this.until(point, minRevision, deadline)
  }

  /** Waits until this process has applied a point, and reached a revision. */
  until(point: ReadPoint, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const { refusal } = this.#node
    if (refusal !== undefined) return Promise.reject(refusal)
    const reached = this.#waiters.until(point, minRevision, deadline)
    this.advance()
    this.#node.schedule()
    return reached
  }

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

  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const { ports, expiry, availability, rounds } = this.#node
    const gone = retryExpiry(ports.clock, deadline, () => expiry.gone(keys)).catch((error: unknown) => {
      throw ConcordError.is(error) && error.code === 'NO_LEADER' ? availability.unsentError() : error
    })
    return this.#waiters.during(gone, deadline, () => rounds.isReadOnly)
  }

  /** The reads for which a round that is sent now is the barrier. They go to `confirm` or `putBack`. */
  takeUnconfirmed(): readonly number[] {
    return this.#waiters.takeHeld()
  }

  confirm(ids: readonly number[], point: ReadPoint): void {
    for (const id of ids) this.#waiters.confirm(id, point)
    this.advance()
  }

  putBack(ids: readonly number[]): void {
    for (const id of ids) this.#waiters.hold(id)
  }

  /** Entries were applied. */
  advance(): void {
    const { appliedIndex, revision } = this.#node.machine
    this.#waiters.advance(appliedIndex, revision)
  }

  expire(nowMs: number): void {
    this.#waiters.expire(nowMs, this.#node.availability.noAnswerError)
  }

  failAll(error: () => Error): void {
    this.#waiters.failAll(error)
  }
}
