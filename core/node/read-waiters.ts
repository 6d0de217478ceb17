/**
 * Reads that wait: for a ReadIndex round (6.4), for this node's state to reach an index or a revision, or for
 * work that they share with other reads. A read that need not wait is never added here.
 */
import { lateRejection } from '../base/late-rejection.ts'
import { AbortError, ConcordError } from '../errors.ts'
import type { CallDeadline } from './replicated-log.ts'
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'

/** The moment at which a linearizable read holds. */
export interface ReadPoint {
  /** Everything up to here must be applied before the machine is read. */
  readonly index: number
  /** The leader's cluster time: keys that are due by then must not be visible. */
  readonly clusterTime: number
}

const NONE: readonly number[] = []

/** A read point that no state reaches. */
const NEVER: ReadPoint = { index: Infinity, clusterTime: Infinity }

/** Reads that may wait at once: each holds a few hundred bytes. */
const MAX_WAITING = 65_536

interface Waiting {
  readonly resolve: (point: ReadPoint | Promise<never>) => void
  readonly deadlineMs: number
  /** How the leader is to confirm it; undefined for what needs no confirmation. */
  readonly level: 'leader' | 'strong' | undefined
  /** The read is on another node, which uses its own machine: it only needs the point. */
  readonly isForPeer: boolean
  /** Known once the round is confirmed; until then the read waits for the leader. */
  point: ReadPoint | undefined
  readonly minRevision: number
  /** Whether this node's state has what the read waits for, whatever its point says. */
  readonly isReached: (() => boolean) | undefined
}

export class ReadWaiters {
  readonly #waiting = new Map<number, Waiting>()
  /** Reads that wait for a chance to be confirmed. */
  readonly #held = new Set<number>()
  #nextId = 1

  get isIdle(): boolean {
    return this.#waiting.size === 0
  }

  get count(): number {
    return this.#waiting.size
  }

  /**
   * A read that needs a round; the id goes to Raft as `{ type: 'read', id }`.
   *
   * @param isForPeer the point is answered as soon as it is confirmed, whether or not it is applied here.
   */
  start(
    level: 'leader' | 'strong',
    deadline: CallDeadline,
    isForPeer = false,
  ): { id: number; point: Promise<ReadPoint> } {
    const id = this.#nextId++
    return { id, point: this.#wait(id, deadline, { level, isForPeer }) }
  }

  /** How read `id` is to be confirmed; undefined when no caller waits for it any more. */
  levelOf(id: number): 'leader' | 'strong' | undefined {
    return this.#waiting.get(id)?.level
  }

  /** Waits until this node has applied a point, or reached a revision. */
  until(point: ReadPoint, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    return this.#wait(this.#nextId++, deadline, { point, minRevision })
  }

  /**
   * Waits for work that other reads may wait for too: each as long as its own deadline lasts.
   *
   * @param isReached whether this node's state shows already what the work is for.
   */
  async during(work: Promise<void>, deadline: CallDeadline, isReached?: () => boolean): Promise<void> {
    const id = this.#nextId++
    const read = this.#wait(id, deadline, { point: NEVER, isReached })
    const end = (how: (read: Waiting) => void): void => {
      const waiting = this.#waiting.get(id)
      this.#waiting.delete(id)
      if (waiting !== undefined) how(waiting)
    }
    work.then(
      () => end(({ resolve }) => resolve(NEVER)),
      (error: Error) => end(({ resolve }) => resolve(Promise.reject(error))),
    )
    await read
  }

  /** The round of read `id` is confirmed at `point`. */
  confirm(id: number, point: ReadPoint): void {
    const read = this.#waiting.get(id)
    if (read === undefined) return
    read.point = point
    if (!read.isForPeer) return
    this.#forget(id)
    read.resolve(point)
  }

  /**
   * This node no longer leads: refuses a peer's read, and the peer sends it to the next leader itself. Returns false
   * for any other read.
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
    if (this.#waiting.has(id)) this.#held.add(id)
  }

  get hasHeld(): boolean {
    return this.#held.size > 0
  }

  /** The reads that are held, to be requested now. */
  takeHeld(): readonly number[] {
    if (this.#held.size === 0) return NONE
    const held = [...this.#held]
    this.#held.clear()
    return held
  }

  /** This node's state has advanced. */
  advance(appliedIndex: number, revision: number): void {
    if (this.#waiting.size === 0) return
    for (const [id, { point, minRevision, isReached, resolve }] of this.#waiting) {
      if (point === undefined) continue
      if ((point.index > appliedIndex || minRevision > revision) && isReached?.() !== true) continue
      this.#forget(id)
      resolve(point)
    }
  }

  /** @param noLeader the error for reads that no leader has confirmed. */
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

  /** A caller that gives up makes room at once; a later confirmation of the read is ignored. */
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
