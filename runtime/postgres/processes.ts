/**
 * The processes that share a store. They never talk to each other: each writes what it supports to the table of
 * processes, and the questions that Raft's members ask each other are answered from there.
 *
 * The table only keeps a process from being stopped by a newer one. Safety does not depend on it: a process that
 * meets an entry which it does not support stops, whether or not it was listed.
 */
import { hash } from 'node:crypto'
import { hostname, networkInterfaces } from 'node:os'
import type { Member, MemberState, MemberStatus } from '../../core/api/types.ts'
import { keepAliveDuring, within } from '../../core/base/deadline.ts'
import { retry } from '../../core/base/retry.ts'
import { type Clock, sleep } from '../../core/base/time.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { type Settings, activeSlice, checkSettings, isUnused, stateHash } from '../../core/machine/index.ts'
import type { AdminRequest } from '../../core/node/admin.ts'
import { MemberQueries } from '../../core/node/agreement/member-queries.ts'
import { objectionTo } from '../../core/node/agreement/support-check.ts'
import type {
  Objection,
  OtherMembers,
  Question,
  SupportQuestion,
} from '../../core/node/agreement/support-check.ts'
import type { NodeStart, NodeState } from '../../core/node/node-state.ts'
import type { CallDeadline } from '../../core/node/replicated-log.ts'
import { bootId, isSameBoot } from '../system/boot.ts'
import { isRunning, pidNamespace } from '../system/pids.ts'
import type { Database } from './connection/database.ts'
import type { ListedProcess } from './process-summary.ts'
import { HEARTBEAT_MS, NOTICE_MS, ProcessTable, REMOVE_MS, SILENT_MS } from './process-table.ts'
import type { Place, ProcessRow, Report } from './process-table.ts'
import type { StoreRow } from './schema.ts'
import { StateHashes } from './state-hashes.ts'

/** The interval of heartbeats after the report has changed, or a heartbeat has failed. */
const SOON_MS = 1000
/** After a slice has failed, hashes are compared for this long at the short interval: a snapshot follows. */
const COMPARE_MS = 3000
/** A list of the members, and leaving, wait no longer for the database. */
const ANSWER_MS = 1000
/** The time from the confirmation of a slice or a setting until it is in the log, at most. */
const ANNOUNCED_MS = 5000
/** Between two readings, while a process waits for a change in the table. */
const POLL_MS = 100
/** A process that starts removes rows of this age at once. */
const ABANDONED_MS = 600_000

/** What a reading of the table must include. */
interface Needs {
  readonly heartbeat?: true
  /** The whole reports, whose size grows with the number of processes. */
  readonly rows?: true
}

export class Processes implements OtherMembers {
  readonly queries: MemberQueries
  readonly divergence: NodeState['divergence'] = {
    applied: (index, _table, replay, isRequested) => {
      this.#hashes.applied(index, stateHash(this.#node.machine), isRequested === true)
      if (isRequested && !replay) this.#beatOftenFor(COMPARE_MS)
      if (this.#announced.size > 0) this.#withdraw((question) => !this.#couldStopOthers(question))
    },
  }
  /** As of the last reading of the table; includes this process. */
  members: readonly Member[]
  /** This is the oldest process that is not silent. Only a hint: for some seconds it may hold for two, or for none. */
  isFirst = false

  readonly #node: NodeState
  readonly #clock: Clock
  readonly #table: ProcessTable
  readonly #place: Place
  readonly #hashes: StateHashes
  /** With the time at which each ends. */
  readonly #announced = new Map<SupportQuestion, number>()
  #phase: 'new' | 'joining' | 'joined' | 'left' = 'new'
  #others: readonly ListedProcess[] = []
  /** Those of the others, from the last reading that included them. */
  #rows: readonly ProcessRow[] = []
  #rowsAtMs = 0
  /** The reading that began last, and the one that waits for it. */
  #reading: Promise<unknown> = Promise.resolve()
  #nextReading: Promise<void> | undefined
  #needs: Needs = {}
  /** Since when this process has tried in vain to reach the database. */
  #awaySinceMs = Infinity
  /** The database has returned after an outage, and has had no heartbeat since. */
  #hasSeenOutage = false
  #beatAtMs = -Infinity
  #oftenUntilMs = -Infinity
  #upkeepAtMs = -Infinity
  #isInUpkeep = false
  /** The revision up to which the history was compacted at the last tick. */
  #compacted = 0

  constructor(node: NodeState, start: NodeStart, database: Database, store: StoreRow) {
    this.#node = node
    this.#clock = node.ports.clock
    this.#table = new ProcessTable(database, store)
    this.#place = placeOfThisProcess(this.#clock)
    this.#hashes = new StateHashes(node.id, [start.machine.appliedIndex, stateHash(start.machine)])
    this.queries = new MemberQueries(node, this, start)
    this.members = [memberOf(node.id, this.#place)]
  }

  // ------------------------------------------------------------------------------------ life cycle

  /**
   * Adds this process to the table, and puts the settings of its config into effect unless another process objects.
   *
   * @throws `PLUGIN_FAILED` - the `configure` of a slice has failed. `NOT_READY`, `STOPPED`.
   */
  join(deadline: CallDeadline): Promise<void> {
    return keepAliveDuring(this.#clock, deadline, this.#join(deadline))
  }

  async #join(deadline: CallDeadline): Promise<void> {
    this.#phase = 'joining'
    await this.#refreshBy(deadline, { heartbeat: true })
    // Both sides write first and read then (see `objections`), so at least one of them sees the other.
    for (;;) {
      await this.#refreshBy(deadline, { rows: true })
      const mustWait = this.#rows.some((row) => this.#announcesUnsupported(row))
      await this.#node.readPoint('strong', 0, deadline)
      if (!mustWait) break
      await sleep(this.#clock, POLL_MS, { keepAlive: true })
    }
    await this.#agree(deadline)
    if (this.#phase === 'joining') this.#phase = 'joined'
    // Plugins report their URLs next.
    this.#upkeepAtMs = this.#node.nowMs()
    this.#beatOftenFor(2 * SOON_MS)
  }

  /** Called at every tick. */
  tick(): void {
    if (this.#phase !== 'joined' || this.#isInUpkeep) return
    const nowMs = this.#node.nowMs()
    // A caller of `compactHistory` waits for the report of every process.
    const compacted = this.#node.ports.changeLog?.compaction.erasedThrough ?? 0
    if (compacted > this.#compacted) this.#upkeepAtMs = -Infinity
    this.#compacted = compacted
    const intervalMs = this.#upkeepAtMs < this.#oftenUntilMs ? SOON_MS : HEARTBEAT_MS
    if (nowMs < this.#upkeepAtMs + intervalMs) return
    this.#upkeepAtMs = nowMs
    this.#isInUpkeep = true
    void this.#refresh({ heartbeat: true })
      .then(
        () => this.#agree({ deadlineMs: this.#node.nowMs() + HEARTBEAT_MS }),
        () => this.#beatOftenFor(0),
      )
      // The agreements have reported it, and the next heartbeat tries again.
      .catch(() => undefined)
      .finally(() => (this.#isInUpkeep = false))
  }

  disconnected(): void {
    this.#awaySinceMs = this.#node.nowMs()
  }

  /** The server may have lost the last heartbeat. */
  reconnected(): void {
    this.#hasSeenOutage = this.#isAfterOutage
    this.#awaySinceMs = Infinity
    this.#upkeepAtMs = -Infinity
  }

  /** Never rejects: a row that stays is removed by another process. */
  async leave(): Promise<void> {
    const hasRow = this.#phase === 'joining' || this.#phase === 'joined'
    this.#phase = 'left'
    const own = { id: this.#node.id, seenMs: Infinity }
    if (hasRow) await this.#waitBriefly(this.#table.remove([own]), { deadlineMs: Infinity })
  }

  /** Only failed attempts to reach the database count. A gap in this process's heartbeats may just mean that it was frozen. */
  get #isAfterOutage(): boolean {
    return this.#hasSeenOutage || this.#node.nowMs() - this.#awaySinceMs > HEARTBEAT_MS
  }

  #beatOftenFor(forMs: number): void {
    this.#oftenUntilMs = Math.max(this.#oftenUntilMs, this.#node.nowMs() + forMs + 1)
  }

  async #agree(deadline: CallDeadline): Promise<void> {
    await this.queries.agreement.agree(deadline)
    await this.queries.sliceAgreement.agree(deadline).catch((error: unknown) => {
      const isObjection =
        ConcordError.is(error) && ['SLICE_MISSING', 'UNSUPPORTED', 'NOT_READY'].includes(error.code)
      if (!isObjection) throw error
    })
  }

  // ------------------------------------------------------------------------------------- questions

  async readMembers(deadline: CallDeadline): Promise<Member[]> {
    await this.#waitBriefly(this.#refresh(), deadline)
    return [...this.members]
  }

  async statuses(own: MemberState, deadline: CallDeadline): Promise<MemberStatus[]> {
    await this.#waitBriefly(this.#refresh({ rows: true }), deadline)
    const sinceReadMs = this.#node.nowMs() - this.#rowsAtMs
    const states = new Map([[this.#node.id, own]])
    for (const { id, report, ageMs } of this.#rows) {
      if (report === undefined || ageMs + sinceReadMs > SILENT_MS) continue
      states.set(id, { ...report.state, wallMs: Math.round(report.state.wallMs + ageMs + sinceReadMs) })
    }
    return this.members.map((member) => {
      const state = states.get(member.id) ?? null
      // Against the end of the log as it knew it: entries since its heartbeat are no lag.
      const lag = state && Math.max(0, state.commitIndex - state.appliedIndex)
      return { ...member, reachable: state !== null, lag, state }
    })
  }

  async objections(question: Question, deadline: CallDeadline): Promise<Objection[]> {
    if (question.kind === 'retired') {
      // All processes share the snapshot that drops the slice. The heartbeat keeps new ones from configuring it again.
      await this.#waitBriefly(this.#refresh({ heartbeat: true }), deadline)
      return []
    }
    await this.#refreshBy(deadline)
    await this.#awaitRemovals(question, deadline)
    const found = this.#objectionsTo(question)
    if (found.length > 0 && question.kind === 'sliceSettings')
      this.#withdraw((other) => other.kind === 'slice' && other.name === question.name)
    if (found.length > 0 || !this.#couldStopOthers(question)) return found
    // A process that registers after the next reading finds the announcement, and waits for its outcome.
    this.#announced.set(question, this.#node.nowMs() + ANNOUNCED_MS)
    this.#beatOftenFor(ANNOUNCED_MS)
    await this.#refreshBy(deadline, { heartbeat: true })
    await this.#refreshBy(deadline)
    const late = this.#objectionsTo(question)
    if (late.length > 0) this.#announced.delete(question)
    return late
  }

  /** Waits out the notice if only overdue processes object: this process may be the only one, and end after its call. */
  async #awaitRemovals(question: SupportQuestion, deadline: CallDeadline): Promise<void> {
    const endMs = Math.min(this.#node.nowMs() + NOTICE_MS + 2 * SOON_MS, deadline.deadlineMs - ANSWER_MS / 2)
    const isWorthWaiting = (): boolean => {
      const awaited = this.#others.filter(({ liveness }) => liveness === 'overdue')
      const count = this.#objectionsTo(question, awaited).length
      return count > 0 && count === this.#objectionsTo(question).length
    }
    while (isWorthWaiting() && this.#node.nowMs() < endMs) {
      await sleep(this.#clock, POLL_MS, { signal: deadline.signal, keepAlive: true })
      await this.#refreshBy(deadline)
    }
  }

  #objectionsTo(question: SupportQuestion, processes = this.#others): Objection[] {
    const asked =
      question.kind === 'sliceSettings' ? { ...question, settings: digest(question.settings) } : question
    return processes.flatMap(({ id, liveness, brief }) => {
      const why =
        brief === undefined ? 'this version cannot read its report' : objectionTo(brief.support, asked)
      if (why === '') return []
      const isAnswer = liveness === 'live'
      const silent = `${why}; it is silent, and is removed from the members within ${REMOVE_MS / 1000} s`
      return { member: this.#labelOf(id), reason: isAnswer ? why : silent, isAnswer }
    })
  }

  /** Whether the state lacks what the question is about. */
  #couldStopOthers(question: SupportQuestion): boolean {
    const { machine } = this.#node
    if (question.kind === 'settings')
      return Object.entries(question.values).some(
        ([name, value]) => machine.settings[name as keyof Settings] !== value,
      )
    if (question.kind !== 'slice') return false
    const active = activeSlice(machine, question.name)
    if (active === undefined || active.version < question.version) return true
    return question.isFirstUse === true && isUnused(machine, active)
  }

  /** Ends announcements, from the next heartbeat on. */
  #withdraw(isOver: (question: SupportQuestion, untilMs: number) => boolean): void {
    for (const [question, untilMs] of this.#announced)
      if (isOver(question, untilMs)) this.#announced.delete(question)
  }

  #announcesUnsupported({ ageMs, report }: ProcessRow): boolean {
    if (report === undefined || ageMs > ANNOUNCED_MS) return false
    return report.announced.some((question) =>
      question.kind === 'settings'
        ? checkSettings(question.values) !== undefined
        : this.queries.objectionTo(question) !== '',
    )
  }

  /** Several processes may have the same `node.id`. */
  #labelOf(id: string): string {
    const name = nameOf(id)
    return this.members.some((other) => other.name === name && other.id !== id) ? id : name
  }

  // ------------------------------------------------------------------------------------- the table

  /** Waits a moment for the database, and goes on without it. */
  async #waitBriefly(work: Promise<void>, { deadlineMs }: CallDeadline): Promise<void> {
    const nowMs = this.#node.nowMs()
    const deadline = { deadlineMs: nowMs + Math.min(ANSWER_MS, (deadlineMs - nowMs) / 2) }
    await keepAliveDuring(this.#clock, deadline, within(this.#clock, deadline, work)).catch(() => undefined)
  }

  /** @throws `NOT_READY` - the database has not answered by the deadline. `STOPPED`, `AbortError`. */
  async #refreshBy(deadline: CallDeadline, needs?: Needs): Promise<void> {
    const late = (): Error => new Error('the database has not answered in time')
    const attempt = (): Promise<void> => within(this.#clock, deadline, this.#refresh(needs), late)
    const mayRetry = (): boolean => this.#node.refusal === undefined && deadline.signal?.aborted !== true
    try {
      await retry(this.#clock, deadline, attempt, mayRetry)
    } catch (error) {
      if (!mayRetry()) throw this.#node.refusal ?? error
      throw new ConcordError('NOT_READY', `cannot read the table of processes: ${messageOf(error)}`)
    }
  }

  /** Resolves after a reading of the table that began after this call. Concurrent calls share one. */
  #refresh(needs: Needs = {}): Promise<void> {
    this.#needs = { ...this.#needs, ...needs }
    if (this.#nextReading === undefined) {
      this.#nextReading = this.#reading.then(() => {
        this.#nextReading = undefined
        return this.#read()
      })
      this.#reading = this.#nextReading.catch(() => undefined)
    }
    return this.#nextReading
  }

  async #read(): Promise<void> {
    const { id } = this.#node
    const nowMs = this.#node.nowMs()
    const isListed = this.#phase === 'joining' || this.#phase === 'joined'
    const { heartbeat = false, rows = false } = this.#needs
    this.#needs = {}
    let listed: readonly ListedProcess[] | undefined
    if (isListed && (heartbeat || nowMs - this.#beatAtMs >= SOON_MS)) listed = await this.#beat(nowMs)
    else if (!rows) listed = await this.#table.list()
    const needsRow = (each: ListedProcess): boolean =>
      each.id !== id && (each.brief === undefined || this.#hasEnded(each))
    if (listed === undefined || rows || listed.some(needsRow)) await this.#readRows()
    else this.#update(listed)
  }

  async #beat(nowMs: number): Promise<ListedProcess[]> {
    const isAfterOutage = this.#isAfterOutage
    this.#beatAtMs = nowMs
    const listed = await this.#table.beat(this.#node.id, this.#report(nowMs), isAfterOutage)
    if (isAfterOutage) this.#hasSeenOutage = false
    return listed
  }

  async #readRows(): Promise<void> {
    const { id } = this.#node
    const all = await this.#table.read()
    const isAbandoned = ({ ageMs }: ProcessRow): boolean => this.#phase === 'joining' && ageMs > ABANDONED_MS
    const ended = all.filter((row) => row.id !== id && (isAbandoned(row) || this.#hasEnded(row)))
    const rows = all.filter((row) => !ended.includes(row))
    this.#rowsAtMs = this.#node.nowMs()
    this.#rows = rows.filter((row) => row.id !== id)
    this.#update(rows)
    if (ended.length > 0) await this.#table.remove(ended)
  }

  #report(nowMs: number): Report {
    this.#withdraw((_, untilMs) => untilMs <= nowMs)
    const { support, state } = this.queries
    const slices = support.slices.map((slice) => ({
      ...slice,
      settings: slice.settings && digest(slice.settings),
    }))
    const distinct = new Map([...this.#announced.keys()].map((each) => [JSON.stringify(each), each]))
    return {
      place: this.#place,
      support: { ...support, slices },
      state,
      hashes: this.#hashes.reported,
      announced: [...distinct.values()],
    }
  }

  /** Spares a restarted process the wait for the removal of its predecessor. */
  #hasEnded({ brief }: ListedProcess): boolean {
    if (brief?.place.machine !== this.#place.machine) return false
    return !isRunning(brief.place.pid) && isSameBoot(brief.place.boot, bootId(this.#clock))
  }

  #update(listed: readonly ListedProcess[]): void {
    const self = this.#node.id
    this.#others = listed.filter(({ id }) => id !== self)
    const members = listed.map(({ id, brief }) => memberOf(id, brief?.place))
    if (listed.length === this.#others.length) members.push(memberOf(self, this.#place))
    this.members = members
    this.isFirst =
      (listed.find(({ id, liveness }) => id === self || liveness === 'live')?.id ?? self) === self
    this.#node.memory.setOthers(
      this.#others.flatMap(({ id, brief }) =>
        brief?.memory === undefined ? [] : { name: nameOf(id), limits: brief.memory },
      ),
    )
    this.#compareHashes()
  }

  #compareHashes(): void {
    const node = this.#node
    if (node.refusal !== undefined) return
    const others = this.#others.flatMap(({ id, liveness, brief }) =>
      brief === undefined || liveness !== 'live' ? [] : { id, hashes: brief.hashes },
    )
    try {
      const { isInDoubt, found } = this.#hashes.compare(others)
      node.snapshots.inDoubt = isInDoubt
      if (found !== undefined) node.events.differing(found)
    } catch (error) {
      // Read the log before stopping. After a failover the others may report a history that has replaced this one: the read
      // then finds the loss, and the node starts again by itself. If it fails otherwise, the next heartbeat compares again.
      node.snapshots.inDoubt = true
      node.readPoint('strong', 0, { deadlineMs: node.nowMs() + HEARTBEAT_MS }).then(
        () => node.fail(error as Error),
        () => undefined,
      )
    }
  }
}

/** The error for an operation on members or the leader. */
export function needsRaft({ kind }: AdminRequest): ConcordError {
  const why =
    kind === 'transfer'
      ? 'a store on PostgreSQL has no leader to transfer'
      : `cannot ${kind} a member of a store on PostgreSQL: it has no voters, and a process is a member from open() until close()`
  return new ConcordError('UNSUPPORTED', why, { outcome: 'not-applied', details: { operation: kind } })
}

const nameOf = (id: string): string => id.split('/')[0]!

const digest = (text: string): string => hash('sha256', text, 'base64url').slice(0, 22)

const memberOf = (id: string, place: Place | undefined): Member => ({
  id,
  name: nameOf(id),
  address: place?.host ?? '',
  role: 'process',
  leader: false,
})

/** Includes the network addresses, because clones of a virtual machine have the same name and boot id. */
function placeOfThisProcess(clock: Clock): Place {
  const host = hostname()
  const machine = digest(JSON.stringify([host, pidNamespace(), addresses()]))
  return { host, pid: process.pid, machine, boot: bootId(clock) }
}

function addresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
  } catch {
    // Some sandboxes refuse the call.
    return []
  }
}
