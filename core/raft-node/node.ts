/**
 * A running node: one record of Raft's state, the machine and the parts that work on them. Its methods are the calls
 * of the store and of peers; loop.ts drives it.
 */
import type { Consistency, Member, MemberStatus } from '../api/types.ts'
import { assert } from '../base/assert.ts'
import { keepAliveDuring, within } from '../base/deadline.ts'
import type { Writer } from '../codec/bytes.ts'
import type { ConcordError } from '../errors.ts'
import type { CommandResult, Machine } from '../machine/index.ts'
import {
  clusterTimeNow,
  contactMs,
  membershipNow,
  nextDeadline,
  quorumRoomBytes,
  snapshotMeta,
  status,
} from '../raft/index.ts'
import type { EntryId, Index, Input, Leadership, Membership, Message } from '../raft/index.ts'
import type { NodeId, Raft, SnapshotMeta, Term, Time } from '../raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../telemetry.ts'
import { Applier } from '../node/apply.ts'
import type { AdminResult, AdminRequest } from '../node/admin.ts'
import { ClusterChanges } from './cluster/cluster-changes.ts'
import { Divergence } from './divergence.ts'
import { MemberQueries } from '../node/agreement/member-queries.ts'
import { PeerQueries } from './cluster/peer-queries.ts'
import { SliceFailures } from '../node/agreement/slice-failures.ts'
import { EntryReads } from './entry-reads.ts'
import { Expiry } from '../node/expiry.ts'
import { Forwarding } from './forward.ts'
import * as loop from './loop.ts'
import { MemoryQuota, NO_MEMORY_LIMITS } from '../node/memory-quota.ts'
import type {
  LeaderView,
  NodeLimits,
  NodeListener,
  NodePorts,
  NodeStart,
  NodeState,
} from '../node/node-state.ts'
import { type ServingNode, serve } from './peers/rpc-handlers.ts'
import { Proposals, propose, proposeFollowUp, proposeInternal } from '../node/proposals.ts'
import type { ReadPoint } from '../node/read-waiters.ts'
import { Reader } from './read.ts'
import type { ReplayProgress } from '../node/replay.ts'
import type { DueKey } from '../node/expiry.ts'
import type {
  AuthorizedCall,
  CallDeadline,
  LogFigures,
  LogStatus,
  ManagedLog,
} from '../node/replicated-log.ts'
import { Installs } from './installs.ts'
import { MissingChanges } from './missing-changes.ts'
import { type SnapshotDone, Snapshots } from '../node/snapshots.ts'
import { stoppedError } from '../node/state-errors.ts'
import { CommitTimes, ReplicationTimes } from './entry-times.ts'
import { figuresOf } from '../node/figures.ts'
import { type ConsensusView, consensusViewOf, logStatus } from './log-status.ts'
import { Ticker } from '../node/ticker.ts'
import { type TurnCause, Turns } from '../node/turns.ts'
import type { Observer } from '../node/waiters.ts'

export class RaftNode implements ManagedLog, NodeState, ServingNode {
  readonly id: NodeId
  readonly ports: NodePorts
  readonly limits: NodeLimits
  readonly events: NodeListener
  /** The current time. Each clock is read only when it is needed: most reads need none. */
  readonly now: Time
  raft: Raft
  machine: Machine

  readonly leader = new KnownLeader()
  readonly proposals: Proposals
  readonly forwarding: Forwarding
  readonly applier: Applier
  readonly reader: Reader
  readonly expiry: Expiry
  readonly snapshots: Snapshots
  readonly installs: Installs
  readonly entryReads = new EntryReads(this)
  /** Absent when no plugin reads changes. */
  readonly missingChanges: MissingChanges | undefined
  readonly memory: MemoryQuota
  readonly changes: ClusterChanges
  readonly peerQueries = new PeerQueries(this)
  readonly memberQueries: MemberQueries
  readonly divergence = new Divergence(this)
  readonly sliceFailures: SliceFailures
  readonly turns: Turns
  readonly ticker: Ticker
  readonly commitTimes: CommitTimes
  readonly replicationTimes: ReplicationTimes
  readonly appendEvent: TelemetryEvent<TelemetryEvents['log.append']>

  // Changed by loop.ts.
  /** What Raft is stepped with in the next turn. */
  readonly inputs: Input[] = []
  /** The membership that the listener has received last. */
  reportedMembership: Membership | undefined
  isFull = false
  /** Settles when all requested compactions of the log have ended. */
  compaction: Promise<void> = Promise.resolve()
  /** `ports.settle`, until it has been called. */
  settleTail: NodePorts['settle']
  /** Set once the node takes no more commands; called when no call waits any more. */
  onDrained: (() => void) | undefined
  stopCause: Error | undefined

  constructor(raft: Raft, start: NodeStart, ports: NodePorts, limits: NodeLimits, events: NodeListener) {
    const { clock, telemetry, network, changeLog } = ports
    this.id = status(raft).id
    this.ports = ports
    this.limits = limits
    this.events = events
    this.now = {
      get monotonicMs() {
        return clock.monotonicMs()
      },
      get wallMs() {
        return clock.wallMs()
      },
    }
    this.raft = raft
    this.machine = start.machine
    this.settleTail = ports.settle
    this.turns = new Turns(clock, () => loop.turn(this))
    this.proposals = new Proposals(limits)
    this.forwarding = new Forwarding(this, this.proposals, ports)
    const hasNoContactYet = (): boolean => this.contactMs() === Infinity
    this.applier = new Applier(this, start, this.isTailInDoubt ? hasNoContactYet : undefined)
    this.reader = new Reader(this)
    this.expiry = new Expiry(
      this,
      { term: () => this.leader.ownTerm, dueTime: () => this.clusterTimeNow() },
      telemetry.event('ttl.cleanup'),
    )
    this.snapshots = new Snapshots(ports, limits.snapshotLogBytes, this)
    this.installs = new Installs(ports, start.slices, this)
    this.missingChanges = changeLog && new MissingChanges(changeLog, network, this)
    this.memory = new MemoryQuota(this, limits.memory ?? NO_MEMORY_LIMITS, (level, memory) =>
      events.memory?.(level, memory),
    )
    this.changes = new ClusterChanges(this)
    this.memberQueries = new MemberQueries(this, this.peerQueries, start)
    this.sliceFailures = new SliceFailures(
      this,
      {
        log: (encode, timeoutMs) => proposeFollowUp(this, encode, { deadlineMs: this.nowMs() + timeoutMs }),
        report: (failure, count) => events.sliceFailed?.(failure, count),
      },
      start.machine.appliedIndex,
      start.sliceHistory,
    )
    this.ticker = new Ticker(clock, {
      deadlineMs: () => nextDeadline(this.raft),
      isAwaited: () => !loop.isIdle(this),
      tick: () => loop.tick(this),
      stall: (durationMs) => events.stall(durationMs),
    })
    this.commitTimes = new CommitTimes(telemetry.event('log.commit'), () => this.nowMs())
    this.replicationTimes = new ReplicationTimes(telemetry.event('log.replicate'), () => this.nowMs())
    this.appendEvent = telemetry.event('log.append')
  }

  // ------------------------------------------------------------------------------ writes and reads

  propose<R>(
    encode: (writer: Writer) => void,
    deadline: CallDeadline,
    map?: (result: CommandResult) => R,
    observer?: Observer,
  ): Promise<R> {
    return propose(this, encode, deadline, map, false, observer)
  }

  proposeInternal<R>(encode: (writer: Writer) => void, timeoutMs?: number): Promise<R> {
    return proposeInternal(this, encode, timeoutMs)
  }

  hasSpaceFor(bytes: number): boolean {
    return this.ports.log.hasRoom(bytes) && bytes <= quorumRoomBytes(this.raft)
  }

  canReadNow(consistency: Consistency): boolean {
    return this.reader.canReadNow(consistency)
  }

  readPoint(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    return this.reader.point(consistency, minRevision, deadline)
  }

  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.reader.expireDue(keys, deadline)
  }

  // -------------------------------------------------------------------------------------- the loop

  start(): void {
    loop.start(this)
  }

  /** The node has joined a cluster, and takes part in its consensus from now on. May only be called once. */
  begin(raft: Raft): void {
    assert(this.membership.voters.length === 0, 'a node begins once')
    this.raft = raft
    this.input({ type: 'tick' })
  }

  /** Passes an input to Raft, in the next turn. */
  input(input: Input, cause: TurnCause = 'event'): void {
    this.inputs.push(input)
    this.schedule(cause)
  }

  schedule(cause: TurnCause = 'call'): void {
    if (this.stopCause === undefined) this.turns.request(cause)
  }

  drain(timeoutMs: number): Promise<void> {
    return loop.drain(this, timeoutMs)
  }

  stop(error?: Error): Promise<void> {
    return loop.stop(this, error)
  }

  fail(error: Error): void {
    loop.fail(this, error)
  }

  get isStopped(): boolean {
    return this.stopCause !== undefined
  }

  get refusal(): ConcordError | undefined {
    return this.stopCause === undefined ? undefined : stoppedError(this.stopCause)
  }

  get commandRefusal(): ConcordError | undefined {
    return this.stopCause === undefined && this.onDrained === undefined
      ? undefined
      : stoppedError(this.stopCause)
  }

  // ------------------------------------------------------------------------------------------ time

  nowMs(): number {
    return this.ports.clock.monotonicMs()
  }

  /** Reads both clocks once, for one step of Raft. */
  time(): Time {
    return { monotonicMs: this.nowMs(), wallMs: this.ports.clock.wallMs() }
  }

  clusterTimeNow(): number {
    return clusterTimeNow(this.raft, this.now)
  }

  within<R>(work: PromiseLike<R>, deadline: CallDeadline): Promise<R> {
    return within(this.ports.clock, deadline, work)
  }

  pause(): Promise<void> {
    return new Promise((resolve) => this.ports.clock.soon(resolve))
  }

  // ------------------------------------------------------------------------------------- snapshots

  snapshot(): Promise<{ readonly index: number; readonly revision: number }> {
    const { refusal } = this
    return refusal === undefined ? this.snapshots.take() : Promise.reject(refusal)
  }

  get snapshotIndex(): Index {
    return status(this.raft).snapshotIndex
  }

  snapshotMeta(index: Index): SnapshotMeta {
    return snapshotMeta(this.raft, index)
  }

  snapshotTaken(done: SnapshotDone): void {
    this.input({ type: 'snapshotTaken', meta: done.meta, dropThrough: done.dropThrough })
    this.events.snapshot(done)
  }

  // ---------------------------------------------------------------------------------------- status

  status(): LogStatus {
    return logStatus(status(this.raft), {
      isStopped: this.isStopped,
      ready: this.isReady,
      appliedIndex: this.machine.appliedIndex,
      stalls: this.ticker.stalls,
      sliceFailures: Object.fromEntries(this.sliceFailures.counts),
      waitsFor: this.ports.network.waitsFor ?? null,
      memory: this.memory.status,
    })
  }

  figures(): LogFigures {
    return figuresOf(this, status(this.raft))
  }

  get replay(): ReplayProgress {
    return this.applier.replay
  }

  contactMs(): number {
    return this.isStopped ? Infinity : Math.max(contactMs(this.raft, this.now), this.applier.behindMs)
  }

  /** A leader is known, and everything that this node had in its log when it started is applied. */
  get isReady(): boolean {
    return !this.isStopped && this.leader.isReady && this.applier.hasCaughtUp
  }

  get leads(): boolean {
    return !this.isStopped && this.leader.ownTerm !== undefined
  }

  get lacksSpace(): boolean {
    return this.isFull && this.ports.log.isOutOfFiles !== true
  }

  get isTailInDoubt(): boolean {
    return status(this.raft).tailInDoubt
  }

  // ----------------------------------------------------------------------------------- the cluster

  get membership(): Membership {
    return membershipNow(this.raft).membership
  }

  operate(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    return this.changes.operate(operation, call)
  }

  yieldLeadership(timeoutMs: number): Promise<void> {
    return this.changes.yieldLeadership(timeoutMs)
  }

  members(): Promise<Member[]> {
    return Promise.resolve([...this.status().members])
  }

  memberStates(deadline: CallDeadline): Promise<MemberStatus[]> {
    return this.#keepAlive(deadline, this.memberQueries.memberStates(deadline))
  }

  confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void> {
    return this.#keepAlive(deadline, this.memberQueries.confirmSlice(name, version, deadline))
  }

  configureSlices(deadline: CallDeadline): Promise<void> {
    return this.#keepAlive(deadline, this.memberQueries.sliceAgreement.agree(deadline))
  }

  confirmRetirement(deadline: CallDeadline): Promise<string[]> {
    return this.#keepAlive(deadline, this.memberQueries.confirmRetirement(deadline))
  }

  confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return this.#keepAlive(deadline, this.memberQueries.confirmApplyVersion(applyVersion, deadline))
  }

  raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    return this.#keepAlive(deadline, this.memberQueries.raiseApplyVersion(applyVersion, deadline))
  }

  #keepAlive<R>(deadline: CallDeadline, work: Promise<R>): Promise<R> {
    return keepAliveDuring(this.ports.clock, deadline, work)
  }

  // ----------------------------------------------------------------------------------------- peers

  /** Handles a Raft message from a peer. */
  receive(from: NodeId, message: Message): void {
    this.replicationTimes.received(from, message)
    this.input({ type: 'message', from, message })
  }

  /** The connection to this peer was reset, and a new one refused. */
  peerLost(peer: NodeId): void {
    this.input({ type: 'peerLost', peer })
  }

  /** The peer has returned with less than it had acknowledged. */
  peerRegressed(peer: NodeId): void {
    this.input({ type: 'peerRegressed', peer })
  }

  /** Answers a peer's request; never rejects. */
  answer(request: Uint8Array): Promise<Uint8Array> {
    return serve(this, request)
  }

  append(datas: readonly Uint8Array[]): EntryId {
    return loop.appendForwarded(this, datas)
  }

  /** A member reports that this node was removed permanently. */
  wasRemoved(): void {
    this.fail(loop.removedError('according to one of its members'))
  }

  get consensus(): ConsensusView {
    return consensusViewOf(this.raft)
  }

  get changeLog(): NodePorts['changeLog'] {
    return this.ports.changeLog
  }
}

/** The leadership that Raft has reported last. */
class KnownLeader implements LeaderView {
  #now: Leadership = { term: 0, role: 'follower', leader: null, established: false }
  #last: NodeId | null = null
  changes = 0

  /** Returns true if there is another leader now, or its term has become established. */
  update(leadership: Leadership): boolean {
    const { leader, established } = leadership
    const hasChanged = leader !== this.#now.leader || established !== this.#now.established
    if (leader !== null && leader !== this.#last) this.changes++
    this.#last = leader ?? this.#last
    this.#now = leadership
    return hasChanged
  }

  get id(): NodeId | null {
    return this.#now.leader
  }

  get otherId(): NodeId | null {
    return this.isHere ? null : this.#now.leader
  }

  /** This node leads; its term need not be established yet. */
  get isHere(): boolean {
    return this.#now.role === 'leader'
  }

  /** The leader can take commands; for another node this is only assumed. */
  get isReady(): boolean {
    return this.isHere ? this.#now.established : this.#now.leader !== null
  }

  get ownTerm(): Term | undefined {
    return this.isHere && this.#now.established ? this.#now.term : undefined
  }
}
