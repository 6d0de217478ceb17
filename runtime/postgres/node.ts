/**
 * The node (one running instance of the store) for a store that keeps its log in PostgreSQL instead of using Raft.
 * There are no elections, and all processes of a store are equal. The database puts their entries in order. Each
 * process applies all entries to its own "machine", the in-memory state with the keys and values.
 *
 * `PostgresNode` holds the parts that do this work, and drives them. It offers the same interface as a Raft node,
 * `StartableLog`, so some of its members are constants or do nothing. `openPostgresLog` creates it. The main parts are:
 * - `rounds` exchanges entries with the database. A "round" is one request that may append an entry, and that returns
 *   the entries which this process lacks.
 * - `applier` applies the entries, and `reader` makes a consistent read wait until the machine is up to date.
 * - `processes` keeps track of the store's other processes, and `sharedSnapshots` of the snapshots in the database.
 *
 * Two functions drive the parts. A "turn" runs whenever there is work, and starts a round if one is needed. A "tick"
 * runs on a regular timer, and handles deadlines and periodic work.
 *
 * "Cluster time" is the store's clock, which comes from the database server. A key is "due" when its TTL has run out by
 * that clock. An "epoch" is a period in which the server has run without a restart or a failover.
 */
import type { Consistency } from '../../core/api/types.ts'
import type { Member } from '../../core/api/status.ts'
import type { ConcordError } from '../../core/errors.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import { type CommittedEntry, nextDue } from '../../core/machine/index.ts'
import { Applier } from '../../engine/node/apply.ts'
import type { AdminRequest, AdminResult } from '../../engine/node/admin.ts'
import type { MemberQueries } from '../../engine/node/member-checks/member-queries.ts'
import { beginning } from '../../engine/node/initial-state.ts'
import { type DueKey, Expiry } from '../../engine/node/expiry.ts'
import { Node } from '../../engine/node/node.ts'
import type { NodeLimits, NodeListener, NodeStart, NodeState } from '../../engine/node/node-state.ts'
import type { ReadPoint } from '../../engine/node/read-waiters.ts'
import type { CallDeadline, LogFigures, LogStatus, StartableLog } from '../../engine/node/replicated-log.ts'
import { type SnapshotDone, Snapshots } from '../../engine/node/snapshots.ts'
import { figuresOf } from '../../engine/node/figures.ts'
import { Ticker } from '../../engine/node/ticker.ts'
import { Turns } from '../../engine/node/turns.ts'
import type { Entropy } from '../../engine/ports.ts'
import type { SnapshotMeta } from '../../core/raft/index.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import { Availability } from './availability.ts'
import type { Database } from './connection/database.ts'
import { StalledSessions } from './connection/stalled-sessions.ts'
import { TERM } from './entries.ts'
import { LogTable, type Position } from './log-table.ts'
import { SeenHistory } from './lost-history.ts'
import type { MemoryGuard } from './memory-guard.ts'
import { Processes, needsRaft } from './processes.ts'
import { PostgresReader } from './reader.ts'
import { type Polling, Rounds } from './rounds.ts'
import type { StoreRow } from './schema.ts'
import { ROW_BYTE_US, SharedSnapshots } from './shared-snapshots.ts'
import type { SnapshotLoader } from './snapshot-loader.ts'
import { unsafeSettings } from './unsafe-settings.ts'

/** There is no real leader. The status and events name this id in its place. See `#reportLeader`. */
const LEADER = 'postgres'
/**
 * The oldest live process deletes a due key at once. Each other process first waits for a random time in this range, so
 * that usually only one process writes the command that deletes the key. A key that a read waits for is not delayed.
 */
const EXPIRY_DELAY = { leastMs: 250, mostMs: 1000 } as const
/** The interval at which the server's settings are checked for unsafe values. */
const SETTINGS_MS = 60_000

export interface PostgresParts {
  readonly id: string
  readonly database: Database
  readonly store: StoreRow
  readonly snapshotLoader: SnapshotLoader
  readonly memoryGuard: MemoryGuard
  /** The setting `snapshot.keepBytes`. */
  readonly keepBytes: number
  readonly ports: NodeState['ports']
  readonly limits: NodeLimits
  readonly events: NodeListener
  readonly entropy: Entropy
  readonly logger: Log
  readonly polling: Polling
}

export interface PostgresStart extends NodeStart {
  /** The log entries that `machine` has not applied yet. The node empties the array when it starts. */
  readonly entries: CommittedEntry[]
  /** Identifies the last entry that was read at the start. The first round continues from there. */
  readonly position: Position
}

export class PostgresNode extends Node implements StartableLog {
  readonly database: Database
  /**
   * When the store was created. Each new epoch skips revisions, so that the revisions of lost entries are not used
   * again. An epoch's number is normally the store's age in seconds when it began, so the sum of all skips can be
   * estimated from that age.
   */
  readonly skipsSinceMs: number

  readonly leader = { id: null as string | null, changes: 0 }
  readonly availability: Availability
  readonly rounds: Rounds
  readonly applier: Applier
  readonly reader: PostgresReader
  readonly expiry: Expiry
  readonly snapshots: Snapshots
  readonly snapshotLoader: SnapshotLoader
  readonly sharedSnapshots: SharedSnapshots
  readonly memoryGuard: MemoryGuard
  readonly processes: Processes
  readonly divergence: NodeState['divergence']
  readonly memberQueries: MemberQueries
  readonly turns: Turns
  readonly ticker: Ticker
  readonly commitEvent: TelemetryEvent<TelemetryEvents['log.commit']>

  /** Warnings about unsafe settings of the server, and about processes that are too old. */
  unsafe: readonly string[] = []
  // These four describe the local disk of a Raft node. This node keeps no log on a local disk.
  readonly isFull = false
  readonly lacksSpace = false
  readonly earlySnapshotBytes = Infinity
  readonly isTailInDoubt = false

  readonly #logger: Log
  readonly #stalledSessions: StalledSessions
  readonly #recovered: CommittedEntry[]
  readonly #expiryDelayMs: number
  #checkSettingsAtMs = Infinity
  #unsafeSettings: readonly string[] = []

  constructor(parts: PostgresParts, start: PostgresStart) {
    const { database, store, snapshotLoader, ports, limits, events, entropy, logger } = parts
    super(parts.id, start, ports, limits, events)
    const { clock, telemetry, changeLog } = ports
    this.database = database
    this.memoryGuard = parts.memoryGuard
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
        // Use the cluster time of the last round, not the running estimate. That round has also shown whether another
        // process has already deleted the keys that were due then.
        dueTime: () => (this.applier.isBusy ? -Infinity : this.rounds.confirmedTime - this.#expiryLagMs),
      },
      telemetry.event('ttl.cleanup'),
    )
    this.snapshotLoader = snapshotLoader
    this.sharedSnapshots = new SharedSnapshots(this, snapshotLoader.newest, { ...parts, clock, changeLog })
    const snapshotPorts = { clock, changeLog, snapshots: this.sharedSnapshots.store, byteUs: ROW_BYTE_US }
    this.snapshots = new Snapshots(snapshotPorts, limits, this)
    this.processes = new Processes(this, start, database, store)
    this.divergence = this.processes.divergence
    this.memberQueries = this.processes.queries
    this.ticker = new Ticker(clock, {
      deadlineMs: () => this.rounds.outbox.hintDueMs,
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
    return consistency === 'eventual' && this.stopCause === undefined && !this.machine.isFreed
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
    return this.processes.roster.isFirst ? 0 : this.#expiryDelayMs
  }

  // -------------------------------------------------------------------------------------- the loop

  override start(): void {
    super.start()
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
    // A due key needs a round, which confirms the time. Skip that on a read-only server: the key cannot be deleted
    // there and would stay due, and each round would open a new connection.
    if (isKeyDue && !this.rounds.isReadOnly) this.rounds.request()
    void this.processes.tick()?.then(() => this.#renewWarnings())
    this.sharedSnapshots.maybeSnapshot()
    this.#stalledSessions.maybeEnd(nowMs)
    if (nowMs >= this.#checkSettingsAtMs) void this.checkSettings()
  }

  /**
   * Checks the server's settings, stores the warnings in `unsafe`, and logs new warnings. Never rejects. If the check
   * fails, the previous warnings stay.
   */
  async checkSettings(): Promise<void> {
    this.#checkSettingsAtMs = this.nowMs() + SETTINGS_MS
    const checking = unsafeSettings(this.database, { background: true })
    this.#unsafeSettings = await checking.catch(() => this.#unsafeSettings)
    this.#renewWarnings()
  }

  #renewWarnings(): void {
    const unsafe = [...this.#unsafeSettings, ...this.processes.tooOld]
    for (const text of unsafe) if (!this.unsafe.includes(text)) this.#logger.warn(text)
    this.unsafe = unsafe
  }

  /**
   * Makes a check of the settings and a heartbeat due, because another server may have taken over. Called after an
   * outage, and for a new epoch. A connection pooler can hide a failover, so that the new epoch is the only sign of it.
   */
  serverChanged(): void {
    this.#checkSettingsAtMs = -Infinity
    this.processes.schedule.reconnected()
  }

  /** Reports the database as the leader while it answers and the log from the start is applied, and otherwise none. */
  #reportLeader(): void {
    const id = this.availability.isAvailable && this.applier.hasAppliedOwnLog ? LEADER : null
    if (id === this.leader.id) return
    this.leader.id = id
    if (id === null) this.processes.schedule.disconnected()
    if (id !== null && this.leader.changes++ > 0) this.serverChanged()
    this.events.leadership({ role: 'follower', term: TERM, leader: id, established: false })
  }

  // -------------------------------------------------------------------------------------- stopping

  get isIdle(): boolean {
    const { proposals, expiry } = this
    // Do not wait for the deletion of an expired key on a read-only server. The server would refuse it until the
    // command times out, and reads on such a server do not wait for it.
    const { commandsUnderWay } = expiry
    const isOnlyExpiring =
      this.isReadOnly && commandsUnderWay > 0 && proposals.awaitedCount === commandsUnderWay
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

  /** Tells the other processes of the last entry, leaves the table of processes, and closes the connection. */
  protected async release(): Promise<void> {
    try {
      this.rounds.outbox.sendHint()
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

  async snapshot(): Promise<{ readonly index: number; readonly revision: number }> {
    if (this.refusal !== undefined) throw this.refusal
    // The process with the other state may have left since the last heartbeat.
    if (this.snapshots.inDoubt) await this.processes.compareAgain()
    return this.sharedSnapshots.take()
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

  /**
   * Whether the entries that were read at the start are applied. The machine then has every write that was committed
   * before the start.
   */
  get hasCaughtUp(): boolean {
    return this.applier.hasAppliedOwnLog
  }

  /** The node runs, the database answers, and the entries that were read at the start are applied. */
  get #isCurrent(): boolean {
    return !this.isStopped && this.leader.id !== null
  }

  /** Whether this process should do the work that only one process needs to do. That falls to the oldest live one. */
  get leads(): boolean {
    return this.#isCurrent && this.processes.roster.isFirst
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
      memory: this.memory.measureStatus(),
      members: this.processes.roster.members,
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
