/**
 * The interface of a running node: for the store, for peers, and for the code that starts and stops the node.
 * Each call is passed on to the part that does it; loop.ts drives them.
 */
import type { Writer } from '../codec/bytes.ts'
import type { CommandResult, Machine } from '../machine/index.ts'
import { keepAliveDuring, within } from '../base/deadline.ts'
import type { Clock, LogStore } from '../ports.ts'
import { contactMs, status } from '../raft/index.ts'
import type { EntryId, Message, NodeId, Raft } from '../raft/index.ts'
import type { Consistency, MemberStatus } from '../api/types.ts'
import type { Applying } from './apply.ts'
import type { ClusterChanges } from './cluster/cluster-changes.ts'
import type { MemberQueries } from './cluster/member-queries.ts'
import type { DriverEvents, DriverLimits, DriverPorts, DriverStart } from './node-state.ts'
import type { DueKey } from './expiry.ts'
import { type NodeFigures, figuresOf } from './status/figures.ts'
import type { CommandIntake } from './intake.ts'
import { type ConsensusView, consensusViewOf } from './status/log-status.ts'
import type { Network } from './peers/network.ts'
import type { Operated, Operation } from './cluster/admin.ts'
import type { Reading } from './read.ts'
import type { ReadPoint } from './read-waiters.ts'
import type { AuthorizedCall, LogStatus, CallDeadline, ReplicatedLog } from './replicated-log.ts'
import { pendingMembers } from './cluster/retirement.ts'
import { type ServingNode, serve } from './peers/rpc-handlers.ts'
import { Turns, wasRemoved } from './loop.ts'
import type { Observer } from './waiters.ts'

export class Driver implements ReplicatedLog, ServingNode {
  readonly changes: ClusterChanges
  readonly memberQueries: MemberQueries
  /** Absent when no plugin reads it. */
  readonly changeLog: DriverPorts['changeLog']
  readonly #turns: Turns
  readonly #clock: Clock
  readonly #network: Network
  readonly #log: LogStore
  readonly #intake: CommandIntake
  readonly #applying: Applying
  readonly #reading: Reading

  constructor(start: DriverStart, ports: DriverPorts, limits: DriverLimits, events: DriverEvents) {
    const turns = new Turns(start, ports, limits, events)
    this.#turns = turns
    this.changes = turns.parts.changes
    this.memberQueries = turns.parts.memberQueries
    this.changeLog = ports.changeLog
    this.#clock = ports.clock
    this.#network = ports.network
    this.#log = ports.log
    this.#intake = turns.parts.intake
    this.#applying = turns.parts.applying
    this.#reading = turns.parts.reading
  }

  start(): void {
    this.#turns.start()
  }

  /** Accepts no new commands. Resolves when no call is waiting any more, or at the deadline. */
  drain(timeoutMs: number): Promise<void> {
    return this.#turns.drain(timeoutMs)
  }

  /** Answers all waiting calls. The ports stay open: the code that opened them closes them. */
  stop(error?: Error): Promise<void> {
    return this.#turns.stop(error)
  }

  // ---------------------------------------------------------------------------------- the seam

  get machine(): Machine {
    return this.#applying.machine
  }

  get isStopped(): boolean {
    return this.#turns.isStopped
  }

  nowMs(): number {
    return this.#clock.monotonicMs()
  }

  propose<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map?: (result: CommandResult) => R,
    observer?: Observer,
  ): Promise<R> {
    return this.#intake.propose(encode, deadline, map, false, observer)
  }

  canReadNow(consistency: Consistency): boolean {
    return this.#reading.canReadNow(consistency)
  }

  readPoint(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    return this.#reading.point(consistency, minRevision, deadline)
  }

  pointForPeer(level: 'leader' | 'strong', deadline: CallDeadline): Promise<ReadPoint> {
    return this.#reading.pointForPeer(level, deadline)
  }

  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.#reading.expireDue(keys, deadline)
  }

  expireHere(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.#reading.expireHere(keys, deadline)
  }

  clusterTimeNow(): number {
    return this.#turns.clusterTimeNow()
  }

  /**
   * How long ago this node's state was known to be up to date with a leader that has a quorum, possibly this
   * node; in ms.
   */
  contactMs(): number {
    const { raft, now, behindMs } = this.#turns
    return this.isStopped ? Infinity : Math.max(contactMs(raft, now), behindMs)
  }

  snapshot(): Promise<{ readonly index: number; readonly revision: number }> {
    const { refusal, parts } = this.#turns
    return refusal === undefined ? parts.snapshots.take() : Promise.reject(refusal)
  }

  within<R>(work: PromiseLike<R>, deadline: CallDeadline): Promise<R> {
    return within(this.#clock, deadline, work)
  }

  pause(): Promise<void> {
    return new Promise((resolve) => this.#clock.soon(resolve))
  }

  status(): LogStatus {
    return this.#turns.status
  }

  /** For metrics. */
  figures(): Omit<NodeFigures, 'calls' | 'transactions'> {
    const { changeLog } = this
    const { raft, leader, parts } = this.#turns
    const { proposals } = parts
    return figuresOf({
      raft,
      log: this.status(),
      machine: this.machine,
      nowMs: this.nowMs(),
      leaderChanges: leader.changes,
      pending: { commands: proposals.count, bytes: proposals.queuedBytes },
      proposals: proposals.tally,
      reads: this.#reading.figures,
      peers: this.#network.peerStats,
      disk: this.#log.usage?.(),
      changes: changeLog ? { oldest: changeLog.range.oldest, bytes: changeLog.sizeBytes } : null,
    })
  }

  memberStates(deadline: CallDeadline): Promise<MemberStatus[]> {
    return keepAliveDuring(this.#clock, deadline, this.memberQueries.memberStates(deadline))
  }

  confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void> {
    return keepAliveDuring(this.#clock, deadline, this.memberQueries.confirmSlice(name, version, deadline))
  }

  confirmRetirement(deadline: CallDeadline): Promise<string[]> {
    const { appliedIndex } = this.machine
    const ask = (bounded: CallDeadline) => this.memberQueries.objectionsToRetirement(appliedIndex, bounded)
    return keepAliveDuring(this.#clock, deadline, pendingMembers(this.#clock, deadline, ask))
  }

  confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return keepAliveDuring(
      this.#clock,
      deadline,
      this.memberQueries.confirmApplyVersion(applyVersion, deadline),
    )
  }

  raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return keepAliveDuring(
      this.#clock,
      deadline,
      this.memberQueries.raiseApplyVersion(applyVersion, deadline),
    )
  }

  operate(operation: Operation, call: AuthorizedCall): Promise<Operated> {
    return this.changes.operate(operation, call)
  }

  /** Whether the volume of the log is full: new commands are refused while it is. */
  get isFull(): boolean {
    return this.#turns.parts.room.isFull
  }

  /**
   * A power failure may have lost acknowledged writes, and no leader has sent them again yet: this node does
   * not vote until then.
   */
  get isTailInDoubt(): boolean {
    return status(this.#turns.raft).tailInDoubt
  }

  /** A leader is known, and everything that this node had in its log when it started is applied. */
  get isReady(): boolean {
    return this.#turns.isReady
  }

  // --------------------------------------------------------------------------------- the peers

  /** Handles a Raft message from a peer. */
  receive(from: NodeId, message: Message): void {
    this.#turns.parts.replicationTimes.received(from, message)
    this.#turns.input({ type: 'message', from, message })
  }

  /** The connection to this peer was reset, and a new one refused. */
  peerLost(peer: NodeId): void {
    this.#turns.input({ type: 'peerLost', peer })
  }

  /** The peer has returned with less than it had acknowledged. */
  peerRegressed(peer: NodeId): void {
    this.#turns.input({ type: 'peerRegressed', peer })
  }

  /** Answers a peer's request; never rejects. */
  answer(request: Uint8Array): Promise<Uint8Array> {
    return serve(this, request)
  }

  get leads(): boolean {
    return this.#turns.leads
  }

  get appliedIndex(): number {
    return this.machine.appliedIndex
  }

  append(datas: readonly Uint8Array[]): EntryId {
    return this.#intake.append(datas)
  }

  /**
   * The node now belongs to a cluster, and takes part in its consensus. Before that, it follows no leader,
   * and waits. May only be called once.
   */
  begin(raft: Raft): void {
    this.#turns.begin(raft)
  }

  operateHere(operation: Operation, call: AuthorizedCall): Promise<Operated> {
    return this.changes.operateHere(operation, call)
  }

  /** A member reports that this node was removed, for good. */
  wasRemoved(): void {
    this.#turns.fail(wasRemoved('according to one of its members'))
  }

  get consensus(): ConsensusView {
    return consensusViewOf(this.#turns.raft)
  }
}
