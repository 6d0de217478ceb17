/**
 * Determines when a read may use this node's machine: at once with a lease or if any state will do, otherwise
 * when the leader has confirmed it, on this node or another one. Due keys that the read would see are expired
 * first.
 */
import { assert } from '../base/assert.ts'
import { AbortError, type ConcordError } from '../errors.ts'
import { find, revisionAt, spaceOf } from '../machine/index.ts'
import { type NodeId, type Ready, leaseRead, noteUse, status } from '../raft/index.ts'
import type { Consistency } from '../api/types.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import { retryExpiry, type DueKey } from '../node/expiry.ts'
import type { RaftNode } from './node.ts'
import type { NodeFigures } from '../node/figures.ts'
import { decodePoint } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'
import { ReadWaiters, type ReadPoint } from '../node/read-waiters.ts'
import type { CallDeadline } from '../node/replicated-log.ts'

/** After this time without an answer, a follower asks the leader, or its successor, again for a read point. */
const LEADER_TIMEOUT_MS = 1000
/** Pause after a request for the first read point has failed. */
const FIRST_POINT_PAUSE_MS = 20

export class RaftReader {
  readonly #node: RaftNode
  readonly #waiters = new ReadWaiters()
  readonly #confirmedEvent: TelemetryEvent<TelemetryEvents['read.confirmed']>
  /** Totals: reads that had to be confirmed, and how many of them found no lease on the leader. */
  #confirmations = 0
  #withoutLease = 0
  /** Index of the earliest read point since the start: everything that was committed before the start is at or below it. */
  #firstIndex = Infinity
  /** The last request for it, and when it may be repeated. */
  #firstRequest: { readonly leader: NodeId; againMs: number } | undefined

  constructor(node: RaftNode) {
    this.#node = node
    this.#confirmedEvent = node.ports.telemetry.event('read.confirmed')
  }

  get isIdle(): boolean {
    return this.#waiters.isIdle
  }

  get figures(): NodeFigures['reads'] {
    return { pending: this.#waiters.count, confirmed: this.#confirmations, withoutLease: this.#withoutLease }
  }

  get hasReachedFirstPoint(): boolean {
    return this.#firstIndex <= this.#node.machine.appliedIndex
  }

  /**
   * Called after every turn, so that a node also learns when it has caught up if it gets no call. The messages of replication
   * do not tell: their sender may have been deposed.
   */
  maybeFindFirstPoint(): void {
    if (this.#firstIndex !== Infinity) return
    const node = this.#node
    if (node.leads) return void (this.#firstIndex = status(node.raft).commitIndex)
    const leader = node.leader.otherId
    const last = this.#firstRequest
    if (leader === null || (last?.leader === leader && node.nowMs() < last.againMs)) return
    const request = (this.#firstRequest = { leader, againMs: Infinity })
    void this.#askLeader(leader, 'leader', []).then(() => {
      request.againMs = node.nowMs() + FIRST_POINT_PAUSE_MS
    })
  }

  canReadNow(consistency: Consistency): boolean {
    const node = this.#node
    if (node.stopCause !== undefined) return false
    if (consistency === 'eventual') return true
    noteUse(node.raft)
    if (consistency === 'strong') return false
    const index = leaseRead(node.raft, node.now)
    return index !== undefined && index <= node.machine.appliedIndex
  }

  async point(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const { signal } = deadline
    const refusal = this.#node.refusal
    if (refusal !== undefined) throw refusal
    if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
    const point = await this.#confirmed(consistency, deadline)
    if (minRevision <= this.#node.machine.revision) return point
    const reached = this.#waiters.until(point, minRevision, deadline)
    this.#node.ticker.reschedule()
    return reached
  }

  /**
   * The point for a read on another node, which waits until its own machine has reached it. It may be ahead
   * of this node's machine, so a slow disk of the leader does not delay reads on other nodes.
   */
  pointForPeer(level: 'leader' | 'strong', deadline: CallDeadline): Promise<ReadPoint> {
    noteUse(this.#node.raft)
    return this.routinePoint(level, deadline)
  }

  /** Like `pointForPeer`, for a check that members repeat for ever: the leader may stay quiet. */
  async routinePoint(level: 'leader' | 'strong', deadline: CallDeadline): Promise<ReadPoint> {
    const refusal = this.#node.refusal
    if (refusal !== undefined) throw refusal
    const index = level === 'leader' ? leaseRead(this.#node.raft, this.#node.now) : undefined
    if (index !== undefined) return { index, clusterTime: this.#node.clusterTimeNow() }
    return this.#confirmHere(level, deadline, true)
  }

  #confirmed(consistency: Consistency, deadline: CallDeadline): ReadPoint | Promise<ReadPoint> {
    if (this.canReadNow(consistency)) {
      return { index: this.#node.machine.appliedIndex, clusterTime: this.#node.clusterTimeNow() }
    }
    assert(consistency !== 'eventual', 'an eventual read does not wait')
    return this.#confirmHere(consistency, deadline, false)
  }

  #confirmHere(
    consistency: 'leader' | 'strong',
    deadline: CallDeadline,
    isForPeer: boolean,
  ): Promise<ReadPoint> {
    const { id, point } = this.#waiters.start(consistency, deadline, isForPeer)
    this.#node.input({ type: 'read', id }, isForPeer ? 'event' : 'call')
    this.#confirmations++
    if (consistency === 'leader' && this.#node.leads) this.#withoutLease++
    return this.#confirmedEvent.isWanted ? this.#timed(point, consistency) : point
  }

  async #timed(point: Promise<ReadPoint>, consistency: 'leader' | 'strong'): Promise<ReadPoint> {
    const startedMs = this.#node.nowMs()
    const confirmed = await point
    this.#confirmedEvent.emit({ consistency, durationMs: this.#node.nowMs() - startedMs })
    return confirmed
  }

  /**
   * Expires keys that a read has found to be due, through the leader. They may be deleted on this node before
   * the leader answers, because it waits for its own disk.
   */
  async expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const before = keys.map((due) => this.#revisionOf(due))
    await this.#waiters.during(
      retryExpiry(this.#node.ports.clock, deadline, () => this.#expireOnce(keys, deadline)),
      deadline,
      () => keys.every((due, at) => this.#revisionOf(due) !== before[at]),
    )
  }

  /** Undefined: the key does not exist. */
  #revisionOf({ space: id, key }: DueKey): number | undefined {
    const space = spaceOf(this.#node.machine, id)
    const slot = space === undefined ? -1 : find(space, key)
    return slot === -1 ? undefined : revisionAt(space!, slot)
  }

  async #expireOnce(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const leader = this.#node.leader.otherId
    if (leader === null) return this.expireHere(keys, deadline)
    const answer = await this.#node.ports.network.call(leader, encodeCall({ kind: 'expire', keys }), deadline)
    await this.#waiters.until(decodePoint(answer), 0, deadline)
  }

  expireHere(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.#waiters.during(this.#node.expiry.gone(keys), deadline)
  }

  /**
   * Handles the reads that Raft has confirmed, and those that it could not: these go to the current
   * leader, or wait for one.
   */
  handleReady({ reads, refusedReads }: Ready): void {
    for (const { id, index, clusterTime } of reads) this.#waiters.confirm(id, { index, clusterTime })
    if (refusedReads.length === 0) return
    const leader = this.#node.leader.otherId
    const byLevel = { leader: [] as number[], strong: [] as number[] }
    for (const { id } of refusedReads) {
      const level = this.#waiters.levelOf(id)
      if (level === undefined || this.#waiters.rejectPeerRead(id)) continue
      if (leader === null) this.#waiters.hold(id)
      else byLevel[level].push(id)
    }
    if (leader === null) return
    for (const level of ['leader', 'strong'] as const) {
      if (byLevel[level].length > 0) void this.#askLeader(leader, level, byLevel[level])
    }
  }

  /**
   * A follower requests one read point for all reads of a turn, and then answers them from its own machine (6.4).
   * Asking again is harmless, so after a failure the reads wait for a leader until their own deadlines.
   */
  async #askLeader(leader: NodeId, level: 'leader' | 'strong', ids: readonly number[]): Promise<void> {
    try {
      const deadline = { deadlineMs: this.#node.nowMs() + LEADER_TIMEOUT_MS }
      const answer = await this.#node.ports.network.call(
        leader,
        encodeCall({ kind: 'read', level }),
        deadline,
      )
      const point = decodePoint(answer)
      this.#firstIndex = Math.min(this.#firstIndex, point.index)
      for (const id of ids) this.#waiters.confirm(id, point)
      this.advance()
      this.#node.readiness.update()
    } catch {
      for (const id of ids) this.#waiters.hold(id)
    }
  }

  /** There is a leader: reads that waited for one are requested again. */
  retry(): void {
    for (const id of this.#waiters.takeHeld()) this.#node.input({ type: 'read', id })
  }

  /** Entries were applied. */
  advance(): void {
    const { appliedIndex, revision } = this.#node.machine
    this.#waiters.advance(appliedIndex, revision)
  }

  expire(noLeader: () => ConcordError): void {
    this.#waiters.expire(this.#node.nowMs(), noLeader)
  }

  failAll(error: () => Error): void {
    this.#waiters.failAll(error)
  }
}
