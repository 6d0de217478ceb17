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
import { type Settings, activeSlice, checkSettings, stateHash } from '../../core/machine/index.ts'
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
import { HEARTBEAT_MS, ProcessTable, REMOVE_MS, SILENT_MS } from './process-table.ts'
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
const JOIN_POLL_MS = 100
/** A process that starts removes rows of this age at once. */
const ABANDONED_MS = 600_000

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
  #others: readonly ProcessRow[] = []
  #readAtMs = 0
  /** The reading that began last, and the one that waits for it. */
  #reading: Promise<unknown> = Promise.resolve()
  #nextReading: Promise<void> | undefined
  #mustBeat = false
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
    await this.#refreshBy(deadline, true)
    // Both sides write first and read then (see `objections`), so at least one of them sees the other.
    for (;;) {
      await this.#refreshBy(deadline, false)
      const mustWait = this.#others.some((row) => this.#announcesUnsupported(row))
      await this.#node.readPoint('strong', 0, deadline)
      if (!mustWait) break
      await sleep(this.#clock, JOIN_POLL_MS)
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
    void this.#refresh(true)
      .then(
        () => this.#agree({ deadlineMs: this.#node.nowMs() + HEARTBEAT_MS }),
        () => this.#beatOftenFor(0),
      )
      // The agreements have reported it, and the next heartbeat tries again.
      .catch(() => undefined)
      .finally(() => (this.#isInUpkeep = false))
  }

  /** The server may have lost the last heartbeat. */
  reconnected(): void {
    this.#upkeepAtMs = -Infinity
  }

  /** Never rejects: a row that stays is removed by another process. */
  async leave(): Promise<void> {
    const hasRow = this.#phase === 'joining' || this.#phase === 'joined'
    this.#phase = 'left'
    const own = { id: this.#node.id, seenMs: Infinity }
    if (hasRow) await this.#waitBriefly(this.#table.remove([own]), { deadlineMs: Infinity })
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
    await this.#waitBriefly(this.#refresh(false), deadline)
    return [...this.members]
  }

  async statuses(own: MemberState, deadline: CallDeadline): Promise<MemberStatus[]> {
    await this.#waitBriefly(this.#refresh(false), deadline)
    const sinceReadMs = this.#node.nowMs() - this.#readAtMs
    const states = new Map([[this.#node.id, own]])
    for (const { id, report, ageMs } of this.#others) {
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
      await this.#waitBriefly(this.#refresh(true), deadline)
      return []
    }
    await this.#refreshBy(deadline, false)
    const found = this.#objectionsTo(question)
    if (found.length > 0 && question.kind === 'sliceSettings')
      this.#withdraw((other) => other.kind === 'slice' && other.name === question.name)
    if (found.length > 0 || !this.#couldStopOthers(question)) return found
    // A process that registers after the next reading finds the announcement, and waits for its outcome.
    this.#announced.set(question, this.#node.nowMs() + ANNOUNCED_MS)
    this.#beatOftenFor(ANNOUNCED_MS)
    await this.#refreshBy(deadline, true)
    await this.#refreshBy(deadline, false)
    const late = this.#objectionsTo(question)
    if (late.length > 0) this.#announced.delete(question)
    return late
  }

  #objectionsTo(question: SupportQuestion): Objection[] {
    const asked =
      question.kind === 'sliceSettings' ? { ...question, settings: digest(question.settings) } : question
    return this.#others.flatMap(({ id, ageMs, report }) => {
      const why =
        report === undefined ? 'this version cannot read its report' : objectionTo(report.support, asked)
      if (why === '') return []
      const isAnswer = ageMs <= SILENT_MS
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
    return (
      question.kind === 'slice' && (activeSlice(machine, question.name)?.version ?? -1) < question.version
    )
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
  async #refreshBy(deadline: CallDeadline, mustBeat: boolean): Promise<void> {
    const late = (): Error => new Error('the database has not answered in time')
    const attempt = (): Promise<void> => within(this.#clock, deadline, this.#refresh(mustBeat), late)
    const mayRetry = (): boolean => this.#node.refusal === undefined && deadline.signal?.aborted !== true
    try {
      await retry(this.#clock, deadline, attempt, mayRetry)
    } catch (error) {
      if (!mayRetry()) throw this.#node.refusal ?? error
      throw new ConcordError('NOT_READY', `cannot read the table of processes: ${messageOf(error)}`)
    }
  }

  /** Resolves after a reading of the table that began after this call. Concurrent calls share one. */
  #refresh(mustBeat: boolean): Promise<void> {
    this.#mustBeat ||= mustBeat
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
    const beats = isListed && (this.#mustBeat || nowMs - this.#beatAtMs >= SOON_MS)
    this.#mustBeat = false
    if (beats) this.#beatAtMs = nowMs
    const all = await (beats ? this.#table.beat(id, this.#report(nowMs)) : this.#table.read())
    const ended = all.filter((row) => row.id !== id && this.#hasEnded(row))
    const rows = all.filter((row) => !ended.includes(row))
    this.#readAtMs = this.#node.nowMs()
    this.#others = rows.filter((row) => row.id !== id)
    this.#updateMembers(rows)
    this.#compareHashes()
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
  #hasEnded({ ageMs, report }: ProcessRow): boolean {
    if (this.#phase === 'joining' && ageMs > ABANDONED_MS) return true
    if (report?.place.machine !== this.#place.machine) return false
    return !isRunning(report.place.pid) && isSameBoot(report.place.boot, bootId(this.#clock))
  }

  #updateMembers(rows: readonly ProcessRow[]): void {
    const self = this.#node.id
    const members = rows.map(({ id, report }) => memberOf(id, report?.place))
    if (rows.length === this.#others.length) members.push(memberOf(self, this.#place))
    this.members = members
    this.isFirst = (rows.find(({ id, ageMs }) => id === self || ageMs <= SILENT_MS)?.id ?? self) === self
    this.#node.memory.setOthers(
      this.#others.flatMap(({ id, report }) => {
        const limits = report?.state.memory
        return limits === undefined ? [] : { name: nameOf(id), limits }
      }),
    )
  }

  #compareHashes(): void {
    const node = this.#node
    if (node.refusal !== undefined) return
    const others = this.#others.flatMap(({ id, ageMs, report }) =>
      report === undefined || ageMs > SILENT_MS ? [] : { id, hashes: report.hashes },
    )
    try {
      const { isInDoubt, found } = this.#hashes.compare(others)
      node.snapshots.inDoubt = isInDoubt
      if (found !== undefined) node.events.differing(found)
    } catch (error) {
      node.fail(error as Error)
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
