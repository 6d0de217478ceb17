/**
 * Runs the turns of a node: process the input -> step the core -> start the write, and send messages -> apply
 * committed entries -> answer their callers. A turn never waits, neither for the disk nor for a plugin: one
 * write is in flight, and what accumulates meanwhile forms the next one (group commit).
 *
 * Raft and the machine are kept and stepped here. Each part of a turn has a file of its own: ticker, intake,
 * forwarding, writing, room, memory quota, applying, expiry, reading, snapshots, installs, cluster changes, member queries.
 * Their interface to this file is in node-context.ts.
 */
import { assert } from '../base/assert.ts'
import { ConcordError } from '../errors.ts'
import { type Guard, type Machine, guardHolds } from '../machine/index.ts'
import { within } from '../base/deadline.ts'
import type { Clock } from '../ports.ts'
import {
  clusterTimeNow,
  hasReady,
  leaseRead,
  membershipNow,
  nextDeadline,
  propose,
  setRoom,
  status,
  step,
  takeReady,
} from '../raft/index.ts'
import type { EntryId, Input, Leadership, Membership, Raft, Ready, Time } from '../raft/index.ts'
import { Backlog } from './backlog.ts'
import { type NodeParts, nodePartsOf } from './node-parts.ts'
import type { DriverEvents, DriverLimits, DriverPorts, DriverStart } from './node-state.ts'
import { causeOfEnd } from './cluster/divergence.ts'
import { KnownLeader } from './known-leader.ts'
import { logStatus } from './status/log-status.ts'
import type { Network } from './peers/network.ts'
import type { LogStatus } from './replicated-log.ts'
import type { SnapshotDone } from './snapshots/snapshots.ts'
import { noLeader, notInTime } from './waiters.ts'
import type { NodeContext } from './node-context.ts'

/** How long a command of the node's own may wait for its entry. */
const LOG_MS = 5000

export class Turns {
  readonly parts: NodeParts
  readonly leader = new KnownLeader()
  /** The current time. Each clock is read only when it is needed: most reads need none. */
  readonly now: Time
  #raft: Raft
  readonly #clock: Clock
  readonly #network: Network
  readonly #events: DriverEvents
  readonly #changeLog: DriverPorts['changeLog']
  readonly #backlog: Backlog
  readonly #inputs: Input[] = []
  #planned = false
  #membership: Membership | undefined
  /** Set once the node takes no more commands; called when no call waits any more. */
  #drained: (() => void) | undefined
  #stopped: Error | undefined

  constructor(start: DriverStart, ports: DriverPorts, limits: DriverLimits, events: DriverEvents) {
    this.#raft = start.raft
    this.#clock = ports.clock
    this.now = timeOf(ports.clock)
    this.#network = ports.network
    this.#events = events
    this.#changeLog = ports.changeLog
    this.parts = nodePartsOf(start, ports, limits, events, this.#context())
    const { applying, reading } = this.parts
    this.#backlog = new Backlog(ports.clock, {
      restoring: (entry) => applying.restoring(entry),
      apply: (entry, restored) => applying.apply(entry, restored),
      moved: () => {
        reading.advance()
        this.#plan()
      },
      failed: (error) => this.fail(error),
    })
  }

  start(): void {
    this.#changeLog?.start((error) => this.fail(error))
    this.parts.writing.start()
    this.parts.ticker.start()
    this.input({ type: 'tick' })
  }

  /** See `Driver.begin`. */
  begin(raft: Raft): void {
    assert(membershipNow(this.#raft).membership.voters.length === 0, 'a node begins once')
    this.#raft = raft
    this.input({ type: 'tick' })
  }

  /** The interface of this file for the other parts: see node-context.ts. */
  #context(): NodeContext {
    const { id } = status(this.#raft)
    return {
      raft: () => this.#raft,
      machine: () => this.machine,
      status: () => this.status,
      time: () => this.#time(),
      nowMs: () => this.nowMs(),
      wallMs: () => this.#clock.wallMs(),
      clusterTimeNow: () => this.clusterTimeNow(),
      leaseIndex: () => leaseRead(this.#raft, this.now),
      deadlineMs: () => nextDeadline(this.#raft),

      self: () => id,
      membership: () => membershipNow(this.#raft).membership,
      leads: () => this.leads,
      ownTerm: () => this.leader.ownTerm,
      leader: () => this.leader.id,
      otherLeader: () => this.leader.otherId,

      refusal: () => this.refusal,
      refusalOfCommands: () => (this.#takesCommands ? undefined : this.#refusedAsStopped()),
      isFull: () => this.parts.room.lacksSpace,
      isFarBehind: () =>
        this.parts.snapshots.isFarBehind(this.parts.memory.spareBytes) || this.#backlog.isLong,
      isAwaited: () => !this.#isIdle,
      holds: (guard) => this.#holds(guard),

      input: (input) => this.input(input),
      plan: () => this.#plan(),
      reschedule: () => this.parts.ticker.reschedule(),
      tick: () => this.#guarded(() => this.#tick()),
      ledBy: (deadline) => this.parts.reading.point('strong', 0, deadline),
      within: (work, deadline) => within(this.#clock, deadline, work),
      log: (encode, timeoutMs = LOG_MS) =>
        this.parts.intake.propose(encode, { deadlineMs: this.nowMs() + timeoutMs }, undefined, true),

      appended: (ids) => this.#appended(ids),
      persisted: (sequence) => this.#settled({ type: 'persisted', sequence }),
      persistRefused: (sequence) => this.#settled({ type: 'persistRefused', sequence }),
      snapshotTaken: (done) => this.#snapshotTaken(done),
      doubt: (isInDoubt) => (this.parts.snapshots.inDoubt = isInDoubt),
      differing: (comparison) => this.#events.differing(comparison),
      disagreed: (values, why) => this.#events.disagreed(values, why),
      stall: (durationMs) => this.#events.stall(durationMs),
      failed: (error) => this.fail(error),
    }
  }

  // ------------------------------------------------------------------------------- how the node is

  get raft(): Raft {
    return this.#raft
  }

  get machine(): Machine {
    return this.parts.applying.machine
  }

  nowMs(): number {
    return this.#clock.monotonicMs()
  }

  clusterTimeNow(): number {
    return clusterTimeNow(this.#raft, this.now)
  }

  get leads(): boolean {
    return this.#stopped === undefined && this.leader.ownTerm !== undefined
  }

  /**
   * For how long the oldest committed entry has waited to be applied, because a restore takes time; in ms.
   */
  get behindMs(): number {
    return this.#backlog.behindMs
  }

  /** A leader is known, and everything that this node had in its log when it started is applied. */
  get isReady(): boolean {
    return this.#stopped === undefined && this.leader.isReady && this.parts.applying.hasCaughtUp
  }

  get status(): LogStatus {
    const { isStopped, isReady: ready, machine } = this
    const { stalls } = this.parts.ticker
    const { waitsFor = null } = this.#network
    const facts = {
      isStopped,
      ready,
      appliedIndex: machine.appliedIndex,
      stalls,
      sliceFailures: Object.fromEntries(this.parts.sliceFailures.counts),
      waitsFor,
      memory: this.parts.memory.status,
    }
    return logStatus(status(this.#raft), facts)
  }

  /** Whether the guard holds in the committed state; undefined while not all of that is applied here. */
  #holds(guard: Guard): boolean | undefined {
    const { machine } = this
    return machine.appliedIndex < status(this.#raft).commitIndex ? undefined : guardHolds(machine, guard)
  }

  // ---------------------------------------------------------------------------------- the turn

  input(input: Input): void {
    this.#inputs.push(input)
    this.#plan()
  }

  #plan(): void {
    if (this.#planned || this.#stopped !== undefined) return
    this.#planned = true
    this.#clock.soon(this.#plannedTurn)
  }

  /** A property, because with a closure in `#plan`, every proposal would allocate a context for it. */
  readonly #plannedTurn = (): void => {
    this.#planned = false
    this.#turn()
  }

  #turn(): void {
    if (this.#stopped !== undefined) return
    this.#guarded(() => {
      const { room, snapshots, ticker } = this.parts
      const time = this.#time()
      setRoom(this.#raft, room.measure())
      for (const input of this.#inputs.splice(0)) step(this.#raft, time, input)
      this.#proposeNew(time)
      if (hasReady(this.#raft)) this.#carryOut(takeReady(this.#raft))
      if (hasReady(this.#raft)) this.#plan()
      this.#updateMembership()
      room.look()
      snapshots.consider()
      ticker.reschedule()
      if (this.#drained !== undefined && this.#isIdle) this.#drained()
    })
  }

  /** An error thrown in here ends this node, and nothing else in its process. */
  #guarded(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.fail(causeOfEnd(error))
    }
  }

  #proposeNew(time: Time): void {
    const { proposals, forwarding } = this.parts
    if (!proposals.hasUnplaced) return
    if (!this.leader.isHere) return forwarding.forward()
    if (!this.leader.isReady || forwarding.isUnderWay) return
    const taken = proposals.take()
    if (taken === undefined) return
    const ids = propose(this.#raft, time, taken.datas)
    if (ids === undefined) return proposals.requeue(taken)
    proposals.place(taken, ids)
    this.#appended(ids)
  }

  #appended(ids: readonly EntryId[]): void {
    this.parts.commitTimes.appended(ids)
    this.parts.replicationTimes.appended(ids)
  }

  #carryOut(ready: Ready): void {
    const { writing, reading, installs, applying, commitTimes, changes } = this.parts
    if (ready.persist !== undefined) writing.persist(ready.persist)
    for (const { to, message } of ready.send) this.#network.send(to, message)
    if (ready.leadership !== undefined) this.#lead(ready.leadership)
    reading.carryOut(ready)
    installs.write(ready.snapshotWrites)
    installs.read(ready.snapshotReads)
    if (ready.installed !== undefined) {
      this.#backlog.clear()
      applying.install(ready.installed)
    }
    for (const entry of ready.committed) {
      commitTimes.committed(entry)
      this.#backlog.add(entry)
    }
    reading.advance()
    if (ready.compact !== undefined) writing.compact(ready.compact)
    if (ready.transfersEnded.length > 0) changes.handedOver(ready.transfersEnded)
    if (ready.removed !== undefined) this.fail(wasRemoved(`at index ${ready.removed.index} of the log`))
  }

  /** The write in progress has ended. */
  #settled(input: Input): void {
    this.#inputs.push(input)
    this.#turn()
  }

  #snapshotTaken(done: SnapshotDone): void {
    this.input({ type: 'snapshotTaken', meta: done.meta, dropThrough: done.dropThrough })
    this.#events.snapshot(done)
  }

  #updateMembership(): void {
    this.parts.changes.look()
    const { membership } = membershipNow(this.#raft)
    if (membership === this.#membership) return
    this.#membership = membership
    this.#events.membership(membership)
  }

  #lead(leadership: Leadership): void {
    if (this.leader.update(leadership)) this.#events.leadership(leadership)
    this.#updateLeader()
  }

  /** Calls that wait for a leader are tried again. */
  #updateLeader(): void {
    const { forwarding, reading, proposals } = this.parts
    forwarding.retry()
    if (this.leader.id === null) return
    reading.retry()
    if (proposals.hasUnplaced) this.#plan()
  }

  #noLeader(what: string): ConcordError {
    const { role, term, membership } = status(this.#raft)
    return noLeader(what, { role, term, voters: membership.voters, waitsFor: this.#network.waitsFor })
  }

  #tick(): void {
    if (this.#stopped !== undefined) return
    const { proposals, reading, changes, room } = this.parts
    const hasLeader = this.leader.id !== null
    proposals.expire(this.nowMs(), hasLeader ? notInTime : () => this.#noLeader('is known'))
    reading.expire(() => this.#noLeader('responded in time'))
    this.parts.expiry.consider()
    changes.considerPolicy()
    if (room.isTight) changes.considerRoom()
    changes.considerDisk()
    if (room.lacksSpace) this.#changeLog?.freeSpace()
    this.parts.memberQueries.consider()
    this.parts.memory.check()
    this.parts.sliceFailures.maybeRecord()
    this.parts.installs.tidy()
    this.parts.missingChanges?.consider()
    this.parts.writing.settleTail(status(this.#raft).tailInDoubt)
    this.#updateLeader()
    this.#inputs.push({ type: 'tick' })
    this.#turn()
  }

  // ---------------------------------------------------------------------------------- the end

  get isStopped(): boolean {
    return this.#stopped !== undefined
  }

  /** Answers all waiting calls. The ports stay open: the code that opened them closes them. */
  async stop(error?: Error): Promise<void> {
    const { installs, snapshots, writing } = this.parts
    if (this.#stopped === undefined)
      this.#halt(error ?? new ConcordError('STOPPED', 'the node has been closed'))
    await installs.stop()
    await snapshots.stop()
    await this.#changeLog?.stop()
    await writing.stop()
  }

  /** Accepts no new commands. Resolves when no call is waiting any more, or at the deadline. */
  async drain(timeoutMs: number): Promise<void> {
    if (this.#stopped !== undefined || this.#drained !== undefined) return
    // Records what the clocks have done since the last tick, too.
    this.#inputs.push({ type: 'tick' })
    const drained = new Promise<void>((resolve) => {
      this.#drained = resolve
    })
    const timer = this.#clock.after(timeoutMs, () => this.#drained?.(), { keepAlive: true })
    this.#plan()
    await drained
    this.#clock.cancel(timer)
  }

  fail(error: Error): void {
    if (this.#stopped !== undefined) return
    step(this.#raft, this.#time(), { type: 'storageFailed' })
    this.#halt(error)
    this.#events.failed(error)
  }

  #halt(cause: Error): void {
    const { ticker, proposals, reading, changes } = this.parts
    this.#stopped = cause
    ticker.stop()
    this.#backlog.clear()
    proposals.failAll(
      () => this.#refusedAsStopped(),
      (guarded) =>
        new ConcordError('STOPPED', 'the node stopped while the write was under way; it may have happened', {
          outcome: 'unknown',
          retryable: guarded,
          cause,
        }),
    )
    reading.failAll(() => this.#refusedAsStopped())
    changes.failAll(() => this.#refusedAsStopped())
    this.#drained?.()
  }

  /** Why all calls are refused; undefined while the node runs. */
  get refusal(): ConcordError | undefined {
    return this.#stopped === undefined ? undefined : this.#refusedAsStopped()
  }

  #refusedAsStopped(): ConcordError {
    return new ConcordError('STOPPED', 'this node has stopped', { cause: this.#stopped })
  }

  get #takesCommands(): boolean {
    return this.#stopped === undefined && this.#drained === undefined
  }

  /** No call waits for this node. */
  get #isIdle(): boolean {
    const { proposals, reading, changes } = this.parts
    return proposals.isIdle && reading.isIdle && changes.isIdle
  }

  #time(): Time {
    return { monotonicMs: this.#clock.monotonicMs(), wallMs: this.#clock.wallMs() }
  }
}

function timeOf(clock: Clock): Time {
  return {
    get monotonicMs() {
      return clock.monotonicMs()
    },
    get wallMs() {
      return clock.wallMs()
    },
  }
}

export function wasRemoved(where: string): ConcordError {
  const why = `this node was removed from its cluster, ${where}, and its data has no further use: to take part again, start it on an empty directory`
  return new ConcordError('NODE_REMOVED', why)
}
