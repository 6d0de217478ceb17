/**
 * Determines when a read may use this node's machine: at once with a lease or if any state will do, otherwise
 * when the leader has confirmed it, on this node or another one. Due keys that the read would see are expired
 * first.
 */
import { assert } from '../base/assert.ts'
import { AbortError, type ConcordError } from '../errors.ts'
import type { Clock } from '../ports.ts'
import { find, revisionAt, spaceOf } from '../machine/index.ts'
import type { Ready } from '../raft/index.ts'
import type { Consistency } from '../api/types.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import type { DriverPorts } from './node-state.ts'
import { retryExpiry, type DueKey, type Expiry } from './expiry.ts'
import type { NodeFigures } from './status/figures.ts'
import type { Network } from './peers/network.ts'
import { decodePoint } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'
import { Reads, type ReadPoint } from './read-waiters.ts'
import { RemoteReads } from './remote-reads.ts'
import type { CallDeadline } from './replicated-log.ts'
import type { NodeContext } from './node-context.ts'

type ReadingOwner = Pick<
  NodeContext,
  'machine' | 'leads' | 'otherLeader' | 'leaseIndex' | 'clusterTimeNow' | 'refusal' | 'input' | 'reschedule'
>

type ReadingPorts = Pick<DriverPorts, 'clock' | 'network' | 'telemetry'>

export class Reading {
  readonly #owner: ReadingOwner
  readonly #clock: Clock
  readonly #network: Network
  readonly #expiry: Expiry
  readonly #reads = new Reads()
  readonly #remote: RemoteReads
  readonly #confirmedOne: TelemetryEvent<TelemetryEvents['read.confirmed']>
  /** Totals: reads that had to be confirmed, and how many of them found no lease on the leader. */
  #confirmations = 0
  #withoutLease = 0

  constructor(owner: ReadingOwner, ports: ReadingPorts, expiry: Expiry) {
    this.#owner = owner
    this.#clock = ports.clock
    this.#network = ports.network
    this.#expiry = expiry
    this.#confirmedOne = ports.telemetry.event('read.confirmed')
    const reader = {
      reads: this.#reads,
      nowMs: () => this.#clock.monotonicMs(),
      advance: () => this.advance(),
    }
    this.#remote = new RemoteReads(reader, ports.network)
  }

  get isIdle(): boolean {
    return this.#reads.isIdle
  }

  get figures(): NodeFigures['reads'] {
    return { pending: this.#reads.count, confirmed: this.#confirmations, withoutLease: this.#withoutLease }
  }

  canReadNow(consistency: Consistency): boolean {
    if (consistency === 'strong' || this.#owner.refusal() !== undefined) return false
    if (consistency === 'eventual') return true
    const index = this.#owner.leaseIndex()
    return index !== undefined && index <= this.#owner.machine().appliedIndex
  }

  async point(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    const { signal } = deadline
    const refusal = this.#owner.refusal()
    if (refusal !== undefined) throw refusal
    if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
    const point = await this.#confirmed(consistency, deadline)
    if (minRevision <= this.#owner.machine().revision) return point
    const reached = this.#reads.until(point, minRevision, deadline)
    this.#owner.reschedule()
    return reached
  }

  /**
   * The point for a read on another node, which waits until its own machine has reached it. It may be ahead
   * of this node's machine, so a slow disk of the leader does not delay reads on other nodes.
   */
  async pointForPeer(level: 'leader' | 'strong', deadline: CallDeadline): Promise<ReadPoint> {
    const refusal = this.#owner.refusal()
    if (refusal !== undefined) throw refusal
    const index = level === 'leader' ? this.#owner.leaseIndex() : undefined
    if (index !== undefined) return { index, clusterTime: this.#owner.clusterTimeNow() }
    return this.#confirmHere(level, deadline, true)
  }

  #confirmed(consistency: Consistency, deadline: CallDeadline): ReadPoint | Promise<ReadPoint> {
    if (this.canReadNow(consistency)) {
      return { index: this.#owner.machine().appliedIndex, clusterTime: this.#owner.clusterTimeNow() }
    }
    assert(consistency !== 'eventual', 'an eventual read does not wait')
    return this.#confirmHere(consistency, deadline, false)
  }

  #confirmHere(
    consistency: 'leader' | 'strong',
    deadline: CallDeadline,
    isForPeer: boolean,
  ): Promise<ReadPoint> {
    const { id, point } = this.#reads.start(consistency, deadline, isForPeer)
    this.#owner.input({ type: 'read', id })
    this.#confirmations++
    if (consistency === 'leader' && this.#owner.leads()) this.#withoutLease++
    return this.#confirmedOne.isWanted ? this.#timed(point, consistency) : point
  }

  async #timed(point: Promise<ReadPoint>, consistency: 'leader' | 'strong'): Promise<ReadPoint> {
    const startedMs = this.#clock.monotonicMs()
    const confirmed = await point
    this.#confirmedOne.emit({ consistency, durationMs: this.#clock.monotonicMs() - startedMs })
    return confirmed
  }

  /**
   * Expires keys that a read has found to be due, through the leader. They may be deleted on this node before
   * the leader answers, because it waits for its own disk.
   */
  async expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const before = keys.map((due) => this.#revisionOf(due))
    await this.#reads.during(
      retryExpiry(this.#clock, deadline, () => this.#expireOnce(keys, deadline)),
      deadline,
      () => keys.every((due, at) => this.#revisionOf(due) !== before[at]),
    )
  }

  /** Undefined: the key does not exist. */
  #revisionOf({ space: id, key }: DueKey): number | undefined {
    const space = spaceOf(this.#owner.machine(), id)
    const slot = space === undefined ? -1 : find(space, key)
    return slot === -1 ? undefined : revisionAt(space!, slot)
  }

  async #expireOnce(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    const leader = this.#owner.otherLeader()
    if (leader === null) return this.expireHere(keys, deadline)
    const answer = await this.#network.call(leader, encodeCall({ kind: 'expire', keys }), deadline)
    await this.#reads.until(decodePoint(answer), 0, deadline)
  }

  expireHere(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.#reads.during(this.#expiry.gone(keys), deadline)
  }

  /**
   * Handles the reads that the core has confirmed, and those that it could not: these go to the current
   * leader, or wait for one.
   */
  carryOut({ reads, refusedReads }: Ready): void {
    for (const { id, index, clusterTime } of reads) this.#reads.confirm(id, { index, clusterTime })
    if (refusedReads.length === 0) return
    const leader = this.#owner.otherLeader()
    for (const { id } of refusedReads) {
      if (this.#reads.refusePeer(id)) continue
      if (leader === null) this.#reads.hold(id)
      else this.#remote.add(id)
    }
    if (leader !== null) this.#remote.ask(leader)
  }

  /** There is a leader: reads that waited for one are requested again. */
  retry(): void {
    for (const id of this.#reads.takeHeld()) this.#owner.input({ type: 'read', id })
  }

  /** Entries were applied. */
  advance(): void {
    const { appliedIndex, revision } = this.#owner.machine()
    this.#reads.advance(appliedIndex, revision)
  }

  expire(noLeader: () => ConcordError): void {
    this.#reads.expire(this.#clock.monotonicMs(), noLeader)
  }

  failAll(error: () => Error): void {
    this.#reads.failAll(error)
  }
}
