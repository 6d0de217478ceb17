/**
 * Keeps track of the processes that share a store in PostgreSQL. They have no connections to each other. Instead, each
 * process has a row in a table of processes, which it rewrites every 5 s or sooner (a "heartbeat"). The row holds its
 * "report": where it runs, what its code supports, its status, and hashes of its state. From these rows, `PostgresNode`
 * (node.ts) gets the list of members, and notices if its state differs from the other processes' state.
 *
 * The main use is to protect running processes during a rolling deploy. A process stops when it meets a log entry that
 * it does not support, such as a new setting or a new version of a "slice" (a plugin's part of the state machine). So
 * before a process writes such an entry, it asks a "question": does every other process support this? Each report that
 * says no, or cannot be read, is an "objection".
 *
 * A process could start between that check and the write. So the writer "announces" the question in its own row, and
 * then reads the table again. A starting process writes its row first, then reads the table, and waits while something
 * that it lacks is announced. Both write before they read, so at least one of them sees the other. The safety of the
 * data does not depend on any of this, because an unsupported entry stops a process whether or not it was listed.
 *
 * process-roster.ts reads the table, and heartbeat-schedule.ts says when a heartbeat is due.
 *
 * A process is "live" until its last heartbeat is 12 s old, and "silent" after that. After 20 s it can become
 * "overdue", which means that its row is about to be removed. process-sql.ts has the exact rules.
 */
import type { Member, MemberState, MemberStatus } from '../../core/api/status.ts'
import { keepAliveDuring, within } from '../../engine/helpers/deadline.ts'
import { retry } from '../../engine/helpers/retry.ts'
import { succeeds } from '../../engine/helpers/succeeds.ts'
import { isTooOld, tooOldMessage } from '../../engine/helpers/version.ts'
import { type Clock, sleep } from '../../core/base/time.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import {
  type Settings,
  activeSlice,
  checkSettings,
  isUnused,
  memoryUse,
  stateHash,
} from '../../core/machine/index.ts'
import { APPLY_VERSION } from '../../core/machine/settings.ts'
import type { AdminRequest } from '../../engine/node/admin.ts'
import { MemberQueries } from '../../engine/node/member-checks/member-queries.ts'
import { objectionTo } from '../../engine/node/member-checks/support-check.ts'
import type {
  Objection,
  OtherMembers,
  Question,
  SupportQuestion,
} from '../../engine/node/member-checks/support-check.ts'
import type { NodeStart, NodeState } from '../../engine/node/node-state.ts'
import type { CallDeadline } from '../../engine/node/replicated-log.ts'
import type { Database } from './connection/database.ts'
import { HeartbeatSchedule, SOON_MS } from './heartbeat-schedule.ts'
import type { Position } from './log-table.ts'
import type { MemoryGuard } from './memory-guard.ts'
import { type Place, type Report, digest } from './process-report.ts'
import { type Need, type Phase, ProcessRoster, hasRow, nameOf } from './process-roster.ts'
import type { ListedProcess } from './process-summary.ts'
import { HEARTBEAT_MS, NOTICE_MS, REMOVE_MS, SILENT_MS } from './process-sql.ts'
import { type ProcessRow, ProcessTable } from './process-table.ts'
import type { StoreRow } from './schema.ts'
import { StateHashes } from './state-hashes.ts'

/**
 * After a slice has failed, heartbeats use the short interval for this long. The failure leads to a snapshot, so the
 * processes should compare their state hashes soon.
 */
const COMPARE_MS = 3000
/** How long `#waitBriefly` waits for the database at most, for example to list the members or to leave. */
const ANSWER_MS = 1000
/** How long an announcement lasts. The announced slice or setting is expected to be in the log within this time. */
const ANNOUNCED_MS = 5000
/** The pause between two readings of the table, while a process waits for a change in it. */
const POLL_MS = 100

export class Processes implements OtherMembers {
  readonly roster: ProcessRoster
  readonly schedule: HeartbeatSchedule
  readonly queries: MemberQueries
  /** Is told of applied entries. Records the state's hash, and ends announcements of what is now in the state. */
  readonly divergence: NodeState['divergence'] = {
    applied: (index, _table, replay, isRequested) => {
      this.#hashes.applied(index, stateHash(this.#node.machine), isRequested === true)
      if (isRequested && !replay) this.schedule.hurryFor(COMPARE_MS)
      if (this.#announced.size > 0) this.#withdraw((question) => !this.#couldStopOthers(question))
    },
  }

  readonly #node: NodeState
  readonly #clock: Clock
  readonly #memoryGuard: MemoryGuard
  readonly #table: ProcessTable
  readonly #hashes: StateHashes
  /** The questions that this process announces, each with the monotonic time at which its announcement ends. */
  readonly #announced = new Map<SupportQuestion, number>()
  #phase: Phase = 'new'
  /** An upkeep (a regular heartbeat and what follows it) is running. */
  #isInUpkeep = false

  constructor(
    node: NodeState & { readonly position: Position; readonly memoryGuard: MemoryGuard },
    start: NodeStart,
    database: Database,
    store: StoreRow,
  ) {
    this.#node = node
    this.#clock = node.ports.clock
    this.#memoryGuard = node.memoryGuard
    this.#table = new ProcessTable(database, store)
    this.#hashes = new StateHashes(node.id, [start.machine.appliedIndex, stateHash(start.machine)])
    this.queries = new MemberQueries(node, this, start)
    this.schedule = new HeartbeatSchedule(this.#clock)
    const ownProcess = {
      id: node.id,
      phase: () => this.#phase,
      position: () => node.position,
      report: this.#report.bind(this),
      onRead: this.#learnFrom.bind(this),
    }
    this.roster = new ProcessRoster(ownProcess, this.#clock, this.#table, this.schedule)
  }

  // ------------------------------------------------------------------------------------ life cycle

  /**
   * Adds this process to the table, and puts the settings of its config into effect unless another process objects.
   *
   * @throws `UNSUPPORTED` - a live process is too old. `PLUGIN_FAILED` - the `configure` of a slice has failed.
   *   `MEMORY_FULL` - this process is too small for the data. `NOT_READY`, `STOPPED`.
   */
  join(deadline: CallDeadline): Promise<void> {
    return keepAliveDuring(this.#clock, deadline, this.#join(deadline))
  }

  async #join(deadline: CallDeadline): Promise<void> {
    // The first heartbeat must say whether this process is a guest, or its quota would apply to all for a while.
    await this.#refreshBy(deadline, 'members')
    if (this.#node.refusal !== undefined) throw this.#node.refusal
    this.#memoryGuard.join(memoryUse(this.#node.machine))
    this.#phase = 'joining'
    // Write first, and then read: the counterpart of `#announce`.
    await this.#refreshBy(deadline, 'heartbeat')
    await this.#awaitUnsupportedAnnouncements(deadline)
    await this.#agree(deadline)
    if (this.#phase === 'joining') this.#phase = 'joined'
    // Plugins add their URLs to the report next, so send the following heartbeats soon.
    this.schedule.beginInterval()
    this.schedule.hurryFor(2 * SOON_MS)
  }

  /**
   * Waits while another process announces something that this one does not support. The strong read catches up with
   * the log, so this process stops here if such an entry was written. It also stops beside a process that is too old.
   */
  async #awaitUnsupportedAnnouncements(deadline: CallDeadline): Promise<void> {
    for (;;) {
      await this.#refreshBy(deadline, 'reports')
      const [tooOld] = this.tooOld
      if (tooOld !== undefined) throw new ConcordError('UNSUPPORTED', tooOld, { outcome: 'not-applied' })
      const mustWait = this.roster.reports.rows.some((row) => this.#announcesUnsupported(row))
      await this.#node.readPoint('strong', 0, deadline)
      if (!mustWait) return
      await sleep(this.#clock, POLL_MS, { keepAlive: true })
    }
  }

  /**
   * Starts an upkeep if one is due, and returns its promise, which never rejects. Called at the ticks of the node's
   * regular timer, while the database answers.
   */
  tick(): Promise<void> | undefined {
    if (this.#phase !== 'joined' || this.#isInUpkeep) return undefined
    this.schedule.noteCompaction(this.#node.ports.changeLog?.compaction.erasedThrough ?? 0)
    return this.schedule.isDue ? this.#runUpkeep() : undefined
  }

  /**
   * Sends a heartbeat, and then tries again to put the config into effect. A failed heartbeat is repeated soon. If only
   * the config fails, the next upkeep tries again.
   */
  async #runUpkeep(): Promise<void> {
    this.#isInUpkeep = true
    this.schedule.beginInterval()
    const isSent = await succeeds(this.roster.refresh('heartbeat'))
    if (isSent && this.#hasUnknownOlderProcess()) await succeeds(this.roster.refresh('reports'))
    if (isSent) await succeeds(this.#agree({ deadlineMs: this.#node.nowMs() + HEARTBEAT_MS }))
    else this.schedule.hurryFor(0)
    this.#isInUpkeep = false
  }

  /**
   * A warning for each live process whose version is too old. Such a process does not look at versions, so it can start
   * beside this one. This one then keeps running, because a stray process must not take the application down.
   */
  get tooOld(): string[] {
    const live = new Set(this.roster.others.flatMap(({ id, liveness }) => (liveness === 'live' ? id : [])))
    return this.roster.reports.rows.flatMap(({ id, report }) => {
      if (report === undefined || !live.has(id) || !isTooOld(report.state.version)) return []
      const { pid, host } = report.place
      return tooOldMessage(`the process ${nameOf(id)} (pid ${pid} on ${host})`, report.state.version)
    })
  }

  /**
   * Whether a process supports less than this one, and its version has not been read. Only whole reports name the
   * version, and they are too large to be read with every heartbeat.
   */
  #hasUnknownOlderProcess(): boolean {
    const { others, reports } = this.roster
    return others.some(
      ({ id, brief }) =>
        (brief?.support.bounds['applyVersion']?.[1] ?? APPLY_VERSION) < APPLY_VERSION &&
        !reports.rows.some((row) => row.id === id),
    )
  }

  /** Removes this process's row. Never rejects: if the row stays, another process removes it later. */
  async leave(): Promise<void> {
    const hadRow = hasRow(this.#phase)
    this.#phase = 'left'
    const ownRow = { id: this.#node.id, seenMs: Infinity }
    if (hadRow) await this.#waitBriefly(this.#table.remove([ownRow]), { deadlineMs: Infinity })
  }

  /** Writes the settings and slices that this process's config asks for to the log, unless another process objects. */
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
    await this.#waitBriefly(this.roster.refresh('members'), deadline)
    return [...this.roster.members]
  }

  /**
   * Reads the table, and so compares the state hashes again.
   *
   * @throws `NOT_READY` - the database does not answer. `STOPPED`.
   */
  compareAgain(): Promise<void> {
    const deadline = { deadlineMs: this.#node.nowMs() + HEARTBEAT_MS }
    return keepAliveDuring(this.#clock, deadline, this.#refreshBy(deadline, 'members'))
  }

  async statuses(ownState: MemberState, deadline: CallDeadline): Promise<MemberStatus[]> {
    await this.#waitBriefly(this.roster.refresh('reports'), deadline)
    const { rows, readAtMs } = this.roster.reports
    const sinceReadMs = this.#node.nowMs() - readAtMs
    const states = new Map([[this.#node.id, ownState]])
    for (const { id, report, ageMs } of rows) {
      if (report === undefined || ageMs + sinceReadMs > SILENT_MS) continue
      states.set(id, { ...report.state, wallMs: Math.round(report.state.wallMs + ageMs + sinceReadMs) })
    }
    return this.roster.members.map((member) => {
      const state = states.get(member.id) ?? null
      // Measure the lag against the end of the log that the process knew at its heartbeat. Entries that were written
      // since then would make every process seem to lag.
      const lag = state && Math.max(0, state.commitIndex - state.appliedIndex)
      return { ...member, reachable: state !== null, lag, state }
    })
  }

  /**
   * Returns the other processes' objections. If there are none, and the change could stop a process that is just
   * starting, this announces the question and checks once more.
   */
  async objections(question: Question, deadline: CallDeadline): Promise<Objection[]> {
    if (question.kind === 'retired') {
      // This asks whether the others can start without a slice that was retired (removed from the state). They can,
      // because all processes share the snapshot that drops the slice. The heartbeat publishes the retirement, which
      // keeps new processes from configuring the slice again.
      await this.#waitBriefly(this.roster.refresh('heartbeat'), deadline)
      return []
    }
    await this.#refreshBy(deadline, 'members')
    await this.#awaitRemovals(question, deadline)
    const objections = this.#objectionsTo(question)
    if (objections.length > 0 && question.kind === 'sliceSettings')
      this.#withdraw((announcement) => announcement.kind === 'slice' && announcement.name === question.name)
    if (objections.length > 0 || !this.#couldStopOthers(question)) return objections
    return this.#announce(question, deadline)
  }

  /**
   * Announces the question, and returns the objections of processes that have started meanwhile. It takes two
   * statements, because a heartbeat sees the table only as it was before its own write. The second one sees every
   * process that has added its row so far. A process that adds its row later finds the announcement, and waits.
   */
  async #announce(question: SupportQuestion, deadline: CallDeadline): Promise<Objection[]> {
    this.#announced.set(question, this.#node.nowMs() + ANNOUNCED_MS)
    this.schedule.hurryFor(ANNOUNCED_MS)
    await this.#refreshBy(deadline, 'heartbeat')
    await this.#refreshBy(deadline, 'members')
    const objections = this.#objectionsTo(question)
    if (objections.length > 0) this.#announced.delete(question)
    return objections
  }

  /**
   * If all objections come from overdue processes, waits a few seconds for their rows to be removed. A process that has
   * just started removes such a row in two steps: one heartbeat marks the row, and another deletes it `NOTICE_MS`
   * later. Failing at once would not do: this process may be the only one left, and may exit after its call, so that
   * the rows would stay.
   */
  async #awaitRemovals(question: SupportQuestion, deadline: CallDeadline): Promise<void> {
    const endMs = Math.min(this.#node.nowMs() + NOTICE_MS + 2 * SOON_MS, deadline.deadlineMs - ANSWER_MS / 2)
    const isWorthWaiting = (): boolean => {
      const awaited = this.roster.others.filter(({ liveness }) => liveness === 'overdue')
      const count = this.#objectionsTo(question, awaited).length
      return count > 0 && count === this.#objectionsTo(question).length
    }
    while (isWorthWaiting() && this.#node.nowMs() < endMs) {
      await sleep(this.#clock, POLL_MS, { signal: deadline.signal, keepAlive: true })
      await this.#refreshBy(deadline, 'members')
    }
  }

  #objectionsTo(question: SupportQuestion, processes = this.roster.others): Objection[] {
    const digestedQuestion =
      question.kind === 'sliceSettings' ? { ...question, settings: digest(question.settings) } : question
    return processes.flatMap(({ id, liveness, brief }) => {
      const objection =
        brief === undefined
          ? 'this version cannot read its report'
          : objectionTo(brief.support, digestedQuestion)
      if (objection === '') return []
      const isAnswer = liveness === 'live'
      const silent = `${objection}; it is silent, and is removed from the members within ${REMOVE_MS / 1000} s`
      return { member: this.#labelOf(id), reason: isAnswer ? objection : silent, isAnswer }
    })
  }

  /**
   * Whether the change in question could stop a process that does not support it. That is so if the state does not have
   * the setting's value or the slice's version yet, or if the slice is about to be used for the first time.
   */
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

  /** Ends the announcements for which `isOver` is true. The other processes see that after the next heartbeat. */
  #withdraw(isOver: (question: SupportQuestion, untilMs: number) => boolean): void {
    for (const [question, untilMs] of this.#announced)
      if (isOver(question, untilMs)) this.#announced.delete(question)
  }

  /** Whether another process's row has a recent announcement of something that this process does not support. */
  #announcesUnsupported({ ageMs, report }: ProcessRow): boolean {
    if (report === undefined || ageMs > ANNOUNCED_MS) return false
    return report.announced.some((question) =>
      question.kind === 'settings'
        ? checkSettings(question.values) !== undefined
        : this.queries.objectionTo(question) !== '',
    )
  }

  /** Names a process in an objection: by its configured `node.id`, or by its full id if several share that name. */
  #labelOf(id: string): string {
    const name = nameOf(id)
    return this.roster.members.some((member) => member.name === name && member.id !== id) ? id : name
  }

  // ------------------------------------------------------------------------------------- the table

  /**
   * Waits for `work` for at most `ANSWER_MS`, and at most half the time until the deadline. Ignores a failure or a
   * timeout.
   */
  async #waitBriefly(work: Promise<void>, { deadlineMs }: CallDeadline): Promise<void> {
    const nowMs = this.#node.nowMs()
    const deadline = { deadlineMs: nowMs + Math.min(ANSWER_MS, (deadlineMs - nowMs) / 2) }
    await keepAliveDuring(this.#clock, deadline, within(this.#clock, deadline, work)).catch(() => undefined)
  }

  /**
   * Reads the table, and retries until the deadline.
   *
   * @throws `NOT_READY` - the database has not answered by the deadline. `STOPPED`, `AbortError`.
   */
  async #refreshBy(deadline: CallDeadline, need: Need): Promise<void> {
    const late = (): Error => new Error('the database has not answered in time')
    const attempt = (): Promise<void> => within(this.#clock, deadline, this.roster.refresh(need), late)
    const mayRetry = (): boolean => this.#node.refusal === undefined && deadline.signal?.aborted !== true
    try {
      await retry(this.#clock, deadline, attempt, mayRetry)
    } catch (error) {
      if (!mayRetry()) throw this.#node.refusal ?? error
      throw new ConcordError('NOT_READY', `cannot read the table of processes: ${messageOf(error)}`)
    }
  }

  // -------------------------------------------------------------------- what the roster calls

  #report(place: Place, nowMs: number): Report {
    this.#withdraw((_, untilMs) => untilMs <= nowMs)
    const { support, state } = this.queries
    const slices = support.slices.map((slice) => ({
      ...slice,
      settings: slice.settings && digest(slice.settings),
    }))
    const distinct = new Map(
      [...this.#announced.keys()].map((question) => [JSON.stringify(question), question]),
    )
    const announced = [...distinct.values()]
    const { isGuest } = this.#memoryGuard
    return {
      place,
      support: { ...support, slices },
      state,
      isGuest,
      hashes: this.#hashes.reported,
      announced,
    }
  }

  /** Passes the other processes' memory limits on to the node, and checks their state hashes. */
  #learnFrom(others: readonly ListedProcess[]): void {
    // A silent process may still be running, so its limits count too.
    const processes = others.flatMap(({ id, brief }) =>
      brief?.memory === undefined ? [] : { name: nameOf(id), limits: brief.memory, isGuest: brief.isGuest },
    )
    const { machine, memory } = this.#node
    memory.setOthers(processes.filter(({ isGuest }) => !isGuest))
    this.#memoryGuard.setOthers(processes)
    // Freed data is about to be replaced by a snapshot, whose size is not known yet.
    if (!machine.isFreed && this.#memoryGuard.promote(memoryUse(machine))) this.schedule.hurryFor(0)
    this.#compareHashes(others)
  }

  /**
   * Compares this process's state hashes with the hashes of the live processes. If a majority agrees on another hash,
   * `compare` throws, and this process stops. While it is unclear whose state is right, it takes no snapshot.
   */
  #compareHashes(others: readonly ListedProcess[]): void {
    const node = this.#node
    if (node.refusal !== undefined) return
    const reported = others.flatMap(({ id, liveness, brief }) =>
      brief === undefined || liveness !== 'live' ? [] : { id, hashes: brief.hashes },
    )
    // Read the log before reporting a difference or stopping. A failover may have lost entries that this process has
    // applied, which would explain the other hashes. The read then detects the loss, and the node can start again by
    // itself.
    const readLog = (): Promise<boolean> =>
      succeeds(node.readPoint('strong', 0, { deadlineMs: node.nowMs() + HEARTBEAT_MS }))
    try {
      const { isInDoubt, found: difference } = this.#hashes.compare(reported)
      node.snapshots.inDoubt = isInDoubt
      if (difference === undefined) return
      // A difference is found only once, so report it even if the database has not answered.
      void readLog().then((isRead) => {
        if (isRead || node.refusal === undefined) node.events.differing(difference)
      })
    } catch (error) {
      node.snapshots.inDoubt = true
      // If the read fails for another reason than a loss, the next heartbeat compares again.
      void readLog().then((isRead) => {
        if (isRead) node.fail(error as Error)
      })
    }
  }
}

/** The error for an administrative operation that needs Raft: a change of the members, or a transfer of leadership. */
export function needsRaft({ kind }: AdminRequest): ConcordError {
  const message =
    kind === 'transfer'
      ? 'a store on PostgreSQL has no leader to transfer'
      : `cannot ${kind} a member of a store on PostgreSQL: it has no voters, and a process is a member from open() until close()`
  return new ConcordError('UNSUPPORTED', message, { outcome: 'not-applied', details: { operation: kind } })
}
