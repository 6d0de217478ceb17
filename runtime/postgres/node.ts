/**
 * A running node whose log is in PostgreSQL: one record of the machine and the parts that work on it, and the loop that
 * drives them. All processes of a store are equal. The database orders their entries, and each process applies all of them.
 */
import type { Consistency, Member } from '../../core/api/types.ts'
import type { ConcordError } from '../../core/errors.ts'
import type { Log } from '../../core/host/context-types.ts'
import { type CommittedEntry, nextDue } from '../../core/machine/index.ts'
import { Applier } from '../../core/node/apply.ts'
import type { AdminRequest, AdminResult } from '../../core/node/admin.ts'
import type { MemberQueries } from '../../core/node/agreement/member-queries.ts'
import { beginning } from '../../core/node/initial-state.ts'
import { type DueKey, Expiry } from '../../core/node/expiry.ts'
import { Node } from '../../core/node/node.ts'
import type { NodeLimits, NodeListener, NodeStart, NodeState } from '../../core/node/node-state.ts'
import type { ReadPoint } from '../../core/node/read-waiters.ts'
import type { CallDeadline, LogFigures, LogStatus, ManagedLog } from '../../core/node/replicated-log.ts'
import { type SnapshotDone, Snapshots } from '../../core/node/snapshots.ts'
import { figuresOf } from '../../core/node/figures.ts'
import { Ticker } from '../../core/node/ticker.ts'
import { Turns } from '../../core/node/turns.ts'
import type { Entropy } from '../../core/ports.ts'
import type { SnapshotMeta } from '../../core/raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import { Availability } from './availability.ts'
import type { Database } from './connection/database.ts'
import { StalledSessions } from './connection/stalled-sessions.ts'
import { TERM } from './entries.ts'
import { LogTable, type Position } from './log-table.ts'
import { SeenHistory } from './lost-history.ts'
import { Processes, needsRaft } from './processes.ts'
import { PostgresReader } from './reader.ts'
import { type Polling, Rounds } from './rounds.ts'
import type { StoreRow } from './schema.ts'
import { ROW_BYTE_US, type SharedSnapshots } from './shared-snapshots.ts'
import { unsafeSettings } from './unsafe-settings.ts'

/** The id of the leader in the status and in events, while the database answers. */
const LEADER = 'postgres'
/** All but the oldest process leave a due key alone for a time in this range, so that one command usually expires it. */
const EXPIRY_DELAY = { leastMs: 250, mostMs: 1000 } as const
/** Between two checks of the server's settings. */
const SETTINGS_MS = 60_000

export interface PostgresParts {
  readonly id: string
  readonly database: Database
  readonly store: StoreRow
  readonly sharedSnapshots: SharedSnapshots
  readonly ports: NodeState['ports']
  readonly limits: NodeLimits
  readonly events: NodeListener
  readonly entropy: Entropy
  readonly logger: Log
  readonly polling: Polling
}

export interface PostgresStart extends NodeStart {
  /** The entries after the state of `machine`. The node empties the array. */
  readonly entries: CommittedEntry[]
  /** That of the last of them. */
  readonly position: Position
}

export class PostgresNode extends Node implements ManagedLog {
  readonly database: Database
  /** An epoch is the age of the store, so all jumps together are bounded by it. */
  readonly skipsSinceMs: number

  readonly leader = { id: null as string | null, changes: 0 }
  readonly availability: Availability
  readonly rounds: Rounds
  readonly applier: Applier
  readonly reader: PostgresReader
  readonly expiry: Expiry
  readonly snapshots: Snapshots
  readonly sharedSnapshots: SharedSnapshots
  readonly processes: Processes
  readonly divergence: NodeState['divergence']
  readonly memberQueries: MemberQueries
  readonly turns: Turns
  readonly ticker: Ticker
  readonly commitEvent: TelemetryEvent<TelemetryEvents['log.commit']>

  unsafe: readonly string[] = []
  // A process has no disk of its own.
  readonly isFull = false
  readonly lacksSpace = false
  readonly earlySnapshotBytes = Infinity
  readonly isTailInDoubt = false

  readonly #logger: Log
  readonly #stalledSessions: StalledSessions
  readonly #recovered: CommittedEntry[]
  readonly #expiryDelayMs: number
  #checkSettingsAtMs = Infinity

  constructor(parts: PostgresParts, start: PostgresStart) {
    const { database, store, sharedSnapshots, ports, limits, events, entropy, logger } = parts
    super(parts.id, start, ports, limits, events)
    const { clock, telemetry, changeLog } = ports
    this.database = database
    this.skipsSinceMs = store.createdMs
    this.#logger = logger
    this.#stalledSessions = new StalledSessions(database)
    this.#recovered = start.entries
    this.#expiryDelayMs =
      EXPIRY_DELAY.leastMs + entropy.random() * (EXPIRY_DELAY.mostMs - EXPIRY_DELAY.leastMs)
    this.turns = new Turns(clock, () => this.#turn())
    this.availability = new Availability(logger, database.address)
    const seen = new SeenHistory(database, store.id, start)
    this.rounds = new Rounds(this, new LogTable(database, store), seen, start.position, parts.polling)
    this.applier = new Applier(this, start)
    this.reader = new PostgresReader(this)
    this.expiry = new Expiry(
      this,
      {
        term: () => (this.availability.isAvailable ? TERM : undefined),
        // Not the estimate: a round that has just returned shows whether another process has expired the keys.
        dueTime: () => (this.applier.isBusy ? -Infinity : this.rounds.confirmedTime - this.#expiryLagMs),
      },
      telemetry.event('ttl.cleanup'),
    )
    this.sharedSnapshots = sharedSnapshots
    const snapshotPorts = { clock, changeLog, snapshots: sharedSnapshots.store, byteUs: ROW_BYTE_US }
    this.snapshots = new Snapshots(snapshotPorts, limits.snapshotLogBytes, this)
    this.processes = new Processes(this, start, database, store)
    this.divergence = this.processes.divergence
    this.memberQueries = this.processes.queries
    this.ticker = new Ticker(clock, {
      deadlineMs: () => this.rounds.dueMs,
      isAwaited: () => !this.isIdle,
      tick: () => this.#tick(),
      stall: (durationMs) => events.stall(durationMs),
    })
    this.commitEvent = telemetry.event('log.commit')
  }

  // ------------------------------------------------------------------------------ writes and reads

  hasSpaceFor(): boolean {
    return true
  }

  canReadNow(consistency: Consistency): boolean {
    return consistency === 'eventual' && this.stopCause === undefined
  }

  readPoint(consistency: Consistency, minRevision: number, deadline: CallDeadline): Promise<ReadPoint> {
    return this.reader.point(consistency, minRevision, deadline)
  }

  get isReadOnly(): boolean {
    return this.rounds.isReadOnly
  }

  expireDue(keys: readonly DueKey[], deadline: CallDeadline): Promise<void> {
    return this.reader.expireDue(keys, deadline)
  }

  maybeExpire(): void {
    if (this.commandRefusal === undefined) this.expiry.maybeExpire()
  }

  get #expiryLagMs(): number {
    return this.processes.isFirst ? 0 : this.#expiryDelayMs
  }

  // -------------------------------------------------------------------------------------- the loop

  override start(): void {
    super.start()
    this.sharedSnapshots.start(this)
    this.ticker.start()
    try {
      for (const entry of this.#recovered.splice(0)) this.applier.add(entry, -Infinity)
    } catch (error) {
      this.fail(error as Error)
    }
    this.schedule('event')
  }

  /** An error thrown in a turn or a tick stops this node, and nothing else in its process. */
  #turn(): void {
    if (this.isStopped) return
    try {
      this.#reportLeader()
      this.rounds.advance(this.nowMs())
      this.proposals.slabs.recycle(this.machine.appliedIndex)
      this.readiness.update()
      this.ticker.reschedule()
      this.maybeEndDrain()
    } catch (error) {
      this.fail(error as Error)
    }
  }

  /** Rejects the calls whose deadline has passed, runs the periodic work of each part, and then a turn. */
  #tick(): void {
    if (this.isStopped) return
    try {
      const { availability } = this
      const nowMs = this.nowMs()
      availability.check(nowMs)
      this.rounds.measureLag()
      this.proposals.expire(nowMs, availability.unsentError, availability.unconfirmedError)
      this.reader.expire(nowMs)
      this.memory.check()
      this.sliceFailures.maybeRecord()
      if (this.#isCurrent) this.#runPeriodicWork(nowMs)
      this.turns.run()
    } catch (error) {
      this.fail(error as Error)
    }
  }

  /** The periodic work that needs the database. */
  #runPeriodicWork(nowMs: number): void {
    const isKeyDue = nextDue(this.machine) <= this.clusterTimeNow() - this.#expiryLagMs
    // On a read-only server the key stays due, and each round costs a connection.
    if (isKeyDue && !this.rounds.isReadOnly) this.rounds.request()
    this.processes.tick()
    this.sharedSnapshots.maybeSnapshot()
    this.#stalledSessions.maybeEnd(nowMs)
    if (nowMs >= this.#checkSettingsAtMs) void this.checkSettings()
  }

  /** Reads the server's settings into `unsafe`, and logs those that are new. Never rejects: the last result stays. */
  async checkSettings(): Promise<void> {
    this.#checkSettingsAtMs = this.nowMs() + SETTINGS_MS
    const unsafe = await unsafeSettings(this.database, { background: true }).catch(() => this.unsafe)
    for (const text of unsafe) if (!this.unsafe.includes(text)) this.#logger.warn(text)
    this.unsafe = unsafe
  }

  /** Another server may have taken over. Behind a pooler, a new epoch can be the only sign of that. */
  serverChanged(): void {
    this.#checkSettingsAtMs = -Infinity
    this.processes.reconnected()
  }

  #reportLeader(): void {
    const id = this.availability.isAvailable && this.applier.hasAppliedOwnLog ? LEADER : null
    if (id === this.leader.id) return
    this.leader.id = id
    if (id === null) this.processes.disconnected()
    if (id !== null && this.leader.changes++ > 0) this.serverChanged()
    this.events.leadership({ role: 'follower', term: TERM, leader: id, established: false })
  }

  // -------------------------------------------------------------------------------------- stopping

  get isIdle(): boolean {
    const { proposals, expiry } = this
    // A read-only server refuses the deletion of an expired key until its timeout, and no read waits for it there.
    const isOnlyExpiring = this.isReadOnly && expiry.isUnderWay && proposals.awaitedCount === 1
    return (proposals.isIdle || isOnlyExpiring) && this.reader.isIdle
  }

  async yieldLeadership(): Promise<void> {}

  protected beginDrain(timeoutMs: number): Promise<void> {
    this.schedule('event')
    return this.sharedSnapshots.drain(timeoutMs)
  }

  protected rejectWaiting(stopped: () => ConcordError): void {
    this.reader.failAll(stopped)
  }

  /** Also closes the connection. */
  protected async release(): Promise<void> {
    try {
      this.rounds.announce()
      await Promise.all([this.processes.leave(), this.sharedSnapshots.stop()])
      await this.ports.changeLog?.stop()
    } finally {
      await this.database.end()
    }
  }

  // ------------------------------------------------------------------------------------------ time

  clusterTimeNow(): number {
    return Math.max(this.machine.clusterTime, this.rounds.clusterTimeNow())
  }

  // ------------------------------------------------------------------------------------- snapshots

  snapshot(): Promise<{ readonly index: number; readonly revision: number }> {
    const { refusal } = this
    return refusal === undefined ? this.sharedSnapshots.take() : Promise.reject(refusal)
  }

  snapshotBeforeClose(timeoutMs: number): Promise<void> {
    return this.sharedSnapshots.beforeClose(timeoutMs)
  }

  get position(): Position {
    return this.rounds.position
  }

  get snapshotIndex(): number {
    return this.sharedSnapshots.index
  }

  snapshotMeta(index: number): SnapshotMeta {
    const { clusterTime, wallTime } = this.machine
    return { ...beginning(null), index, term: TERM, clusterTime, wallTime }
  }

  snapshotTaken(done: SnapshotDone): void {
    this.events.snapshot(done)
  }

  // ---------------------------------------------------------------------------------------- status

  get hasLeader(): boolean {
    return this.hasCaughtUp ? this.leader.id !== null : this.availability.isAvailable
  }

  /** The log that a process finds at its start is all that was committed. */
  get hasCaughtUp(): boolean {
    return this.applier.hasAppliedOwnLog
  }

  /** The database answers, and the replay is over. */
  get #isCurrent(): boolean {
    return !this.isStopped && this.leader.id !== null
  }

  /** This process does the work that one of them is enough for. */
  get leads(): boolean {
    return this.#isCurrent && this.processes.isFirst
  }

  status(): LogStatus {
    const { headIndex } = this.rounds
    return {
      role: this.isStopped ? 'stopped' : 'follower',
      term: TERM,
      leader: this.leader.id,
      ...this.readiness.status,
      commitIndex: headIndex,
      appliedIndex: this.machine.appliedIndex,
      lastIndex: headIndex,
      snapshotIndex: this.snapshotIndex,
      stalls: this.ticker.stalls,
      sliceFailures: Object.fromEntries(this.sliceFailures.counts),
      memory: this.memory.status,
      members: this.processes.members,
    }
  }

  figures(): LogFigures {
    const baseIndex = Math.min(this.snapshotIndex, this.rounds.headIndex)
    return figuresOf(this, { baseIndex, logBytes: 0, leaseLapseCount: 0, peers: [] })
  }

  contactMs(): number {
    return this.isStopped ? Infinity : Math.max(this.rounds.contactMs, this.applier.behindMs)
  }

  // --------------------------------------------------------------------------- the other processes

  operate(operation: AdminRequest): Promise<AdminResult> {
    return Promise.reject(needsRaft(operation))
  }

  members(deadline: CallDeadline): Promise<Member[]> {
    return this.keepAlive(deadline, this.processes.readMembers(deadline))
  }
}
