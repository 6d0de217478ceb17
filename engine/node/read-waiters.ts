/**
 * Keeps the reads that cannot be answered yet, and ends each when its condition holds, its deadline passes or its
 * signal aborts. engine/raft-driver/read.ts and runtime/postgres/reader.ts use this.
 *
 * A linearizable read must see every write that was committed before it began. So it first needs a read point: a log
 * index that is confirmed to include all these writes. Under Raft, the leader confirms the point, if necessary by a
 * round of heartbeats (ReadIndex, section 6.4 of the Raft dissertation). The read may proceed once this node has
 * applied the log up to that index.
 *
 * There are three ways to wait:
 *
 * - `start` waits for `confirm` to supply a point, and then, if the read is this node's own, for `advance` to reach it.
 * - `until` already has a point, and waits for `advance` to reach it and a minimum revision.
 * - `during` waits for work that several reads may share, such as the deletion of expired keys.
 */
import { lateRejection } from '../helpers/late-rejection.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { CallDeadline } from './replicated-log.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

/** How recent the state must be for a read, and the time by which that read judges TTLs. */
export interface ReadPoint {
  /** The log must be applied up to this index before the state is read. */
  readonly index: number
  /** The cluster time, which is the clock for TTLs. A key whose TTL has ended by then must not be visible. */
  readonly clusterTime: number
}

const NONE: readonly number[] = []

/** A read point that no state reaches. `during` uses it, so that the applied index alone does not end its wait. */
const NEVER: ReadPoint = { index: Infinity, clusterTime: Infinity }

/** How many reads may wait at once. Each takes a few hundred bytes. */
const MAX_WAITING = 65_536

interface Waiting {
  readonly resolve: (point: ReadPoint | Promise<never>) => void
  readonly deadlineMs: number
  /** The consistency with which the leader must confirm the read. Undefined if it needs no confirmation. */
  readonly level: 'leader' | 'strong' | undefined
  /**
   * Whether another node has asked for the point. That node reads its own state, so this node's state does not matter.
   */
  readonly isForPeer: boolean
  /** Undefined until the read is confirmed. */
  point: ReadPoint | undefined
  readonly minRevision: number
  /** An extra condition. If it returns true, `advance` ends the wait even though the point is not reached. */
  readonly isReached: (() => boolean) | undefined
}

export class ReadWaiters {
  readonly #waiting = new Map<number, Waiting>()
  /**
   * The ids of reads whose confirmation cannot be requested yet, as when no leader is known. They are in `#waiting`
   * too.
   */
  readonly #held = new Set<number>()
  #nextId = 1

  get isIdle(): boolean {
    return this.#waiting.size === 0
  }

  get count(): number {
    return this.#waiting.size
  }

  /**
   * Adds a read that needs confirmation. The caller requests that with the returned id (under Raft as `{ type: 'read',
   * id }`), and passes the answer to `confirm`.
   *
   * @param isForPeer resolve `point` as soon as it is confirmed, whether or not this node has applied it.
   */
  start(
    level: 'leader' | 'strong',
    deadline: CallDeadline,
    isForPeer = false,
  ): { id: number; point: Promise<ReadPoint> } {
    const id = this.#nextId++
    return { id, point: this.#wait(id, deadline, { level, isForPeer }) }
  }

  /** How read `id` is to be confirmed; undefined when it is confirmed, or no caller waits for it any more. */
  levelOf(id: number): 'leader' | 'strong' | undefined {
    return this.#unconfirmed(id)?.level
  }

  /** The latest deadline of these reads, or -Infinity if none of them waits to be confirmed. */
  latestDeadlineMs(ids: readonly number[]): number {
    let latestMs = -Infinity
    for (const id of ids) latestMs = Math.max(latestMs, this.#unconfirmed(id)?.deadlineMs ?? -Infinity)
    return latestMs
  }

  #unconfirmed(id: number): Waiting | undefined {
    const read = this.#waiting.get(id)
    return read?.point === undefined ? read : undefined
  }

  /** Waits until this node has applied the log up to `point`, and has also reached `minRevision`. */
  until(point: ReadPoint, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    return this.#wait(this.#nextId++, deadline, { point, minRevision })
  }

  /**
   * Waits for work that other reads may wait for too. Each read gives up at its own deadline, without ending the work.
   *
   * @param isReached ends the wait early if it returns true during `advance`, for example because this node's state
   *   already shows the result of the work.
   */
  async during(work: Promise<void>, deadline: CallDeadline, isReached?: () => boolean): Promise<void> {
    const id = this.#nextId++
    const read = this.#wait(id, deadline, { point: NEVER, isReached })
    const end = (settle: (read: Waiting) => void): void => {
      const waiting = this.#waiting.get(id)
      this.#waiting.delete(id)
      if (waiting !== undefined) settle(waiting)
    }
    work.then(
      () => end(({ resolve }) => resolve(NEVER)),
      (error: Error) => end(({ resolve }) => resolve(Promise.reject(error))),
    )
    await read
  }

  /**
   * Gives read `id` its confirmed point, unless it has one. A peer's read is answered now, and any other read waits for
   * `advance`.
   */
  confirm(id: number, point: ReadPoint): void {
    const read = this.#unconfirmed(id)
    if (read === undefined) return
    read.point = point
    if (!read.isForPeer) return
    this.#forget(id)
    read.resolve(point)
  }

  /**
   * Rejects another node's read because this node no longer leads. That node then asks the next leader itself. Returns
   * false, and does nothing, for any other read.
   */
  rejectPeerRead(id: number): boolean {
    const read = this.#waiting.get(id)
    if (read?.isForPeer !== true) return false
    this.#forget(id)
    reject(
      read,
      new ConcordError('NOT_LEADER', 'the node that received the request is not the leader any more'),
    )
    return true
  }

  /** Holds a read that the node cannot confirm yet, until `takeHeld` or the read's deadline. */
  hold(id: number): void {
    if (this.#unconfirmed(id) !== undefined) this.#held.add(id)
  }

  get hasHeld(): boolean {
    return this.#held.size > 0
  }

  /** Returns the ids of the held reads, and stops holding them. The caller must now request their confirmation. */
  takeHeld(): readonly number[] {
    if (this.#held.size === 0) return NONE
    const ids = [...this.#held]
    this.#held.clear()
    return ids
  }

  /** Resolves the reads for which this node's state is now recent enough. */
  advance(appliedIndex: number, revision: number): void {
    if (this.#waiting.size === 0) return
    for (const [id, { point, minRevision, isReached, resolve }] of this.#waiting) {
      if (point === undefined) continue
      if ((point.index > appliedIndex || minRevision > revision) && isReached?.() !== true) continue
      this.#forget(id)
      resolve(point)
    }
  }

  /**
   * Rejects the reads whose deadline has passed.
   *
   * @param noLeader creates the error for a read that no leader has confirmed.
   */
  expire(nowMs: number, noLeader: () => ConcordError): void {
    for (const [id, read] of this.#waiting) {
      if (read.deadlineMs > nowMs) continue
      this.#forget(id)
      reject(
        read,
        read.point === undefined
          ? noLeader()
          : new ConcordError('TIMEOUT', 'this node did not reach the state that the read asks for in time', {
              outcome: 'not-applied',
              retryable: true,
            }),
      )
    }
  }

  failAll(error: () => Error): void {
    for (const read of this.#waiting.values()) reject(read, error())
    this.#waiting.clear()
    this.#held.clear()
  }

  #forget(id: number): void {
    this.#waiting.delete(id)
    this.#held.delete(id)
  }

  #wait(
    id: number,
    { deadlineMs, signal }: CallDeadline,
    read: Partial<Pick<Waiting, 'level' | 'isForPeer' | 'point' | 'minRevision' | 'isReached'>>,
  ): Promise<ReadPoint> {
    if (this.#waiting.size >= MAX_WAITING) {
      return Promise.reject(new ConcordError('OVERLOADED', `${MAX_WAITING} reads already wait on this node`))
    }
    const { level, isForPeer = false, point, minRevision = 0, isReached } = read
    const reached = new Promise<ReadPoint>((resolve) => {
      this.#waiting.set(id, { resolve, deadlineMs, level, isForPeer, point, minRevision, isReached })
    })
    return signal === undefined ? reached : this.#abortable(id, reached, signal)
  }

  /** Rejects and removes the read as soon as its signal aborts. A later confirmation of the read is ignored. */
  #abortable(id: number, read: Promise<ReadPoint>, signal: AbortSignal): Promise<ReadPoint> {
    const abort = (): void => {
      const waiting = this.#waiting.get(id)
      this.#forget(id)
      if (waiting !== undefined) reject(waiting, new AbortError(signal.reason, 'not-applied'))
    }
    if (signal.aborted) abort()
    addAbortListener(signal, abort)
    return read.finally(() => removeAbortListener(signal, abort))
  }
}

const reject = ({ resolve }: Waiting, error: Error): void => resolve(lateRejection(error))
