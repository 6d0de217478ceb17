/**
 * The exchange with the log in the database, one round at a time. A round appends the commands that have accumulated as one
 * entry, returns the entries that this process lacks, and is the barrier of all reads that began before it was sent.
 *
 * An entry has a unique origin, and the database appends an origin once. So after a lost answer the entry is sent again
 * until its row arrives, and only then the next one: outcomes are exact, and the writes of a process keep their order.
 *
 * A read-only server may have a full disk, or be the old primary after a switchover. Only a new connection shows whether the
 * URL still leads to it, so its answer counts only if the round has begun by connecting.
 */
import { Backoff } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { tracesIn } from '../../core/machine/index.ts'
import type { TakenBatches } from '../../core/node/proposals.ts'
import { skippedBySnapshot } from '../../core/node/waiters.ts'
import { isTransient } from './availability.ts'
import { TERM, entryOf, originPrefixOf } from './entries.ts'
import type { LogRow, LogTable, Position, Round } from './log-table.ts'
import type { SeenHistory } from './lost-history.ts'
import type { PostgresNode } from './node.ts'

/** Delays between attempts while the database fails. */
const RETRY = { firstMs: 50, maxMs: 1000 } as const
/** Least time between two hints from this process, and more for each process that has to receive them. */
const HINT = { leastMs: 20, perProcessMs: 2 } as const
/** Least time between two rounds that reconnect, and more for each process that does the same. */
const RECONNECT = { leastMs: 50, perProcessMs: 10 } as const
/** The ticker keeps the process alive while a caller waits. */
const IN_BACKGROUND = { background: true } as const
const RECONNECTING = { ...IN_BACKGROUND, reconnect: true } as const
const NO_COMMANDS = new Uint8Array(0)

/** Times between the rounds of an idle process, which are most of what an idle fleet costs the server. */
export interface Polling {
  readonly pollMs: number
  /** While hints arrive, a poll only confirms the contact, and finds entries whose hint was lost. */
  readonly listeningMs: number
}

/** The entry of this process whose row has not arrived yet. */
interface PendingEntry {
  readonly taken: TakenBatches
  readonly origin: string
  readonly takenAtMs: number
  /** An earlier attempt may have appended it, or still may. */
  isInDoubt: boolean
  /** An append has answered that it is on the disk and the synchronous standbys. */
  isDurable: boolean
}

export class Rounds {
  /** The last entry that has been received. */
  position: Position
  /** The last entry that the database is known to have. */
  headIndex: number
  /** The last answer came from a read-only server. */
  isReadOnly = false
  readonly #node: PostgresNode
  readonly #table: LogTable
  readonly #seen: SeenHistory
  readonly #polling: Polling
  readonly #originPrefix: string
  #originCount = 0
  #pending: PendingEntry | undefined
  #isRunning = false
  /** The last answer was that the entries after `position` have been compacted. */
  #needsSnapshot = false
  #isRequested = true
  #hintedIndex = 0
  #sentAtMs = -Infinity
  /** When the last round was sent that returned all entries. */
  #currentAtMs = -Infinity
  /** The database's cluster time in the last answer, and when that arrived. */
  #stamp = { clusterTime: 0, atMs: Infinity }
  /** Appends have a backoff of their own, because a database that refuses them may still serve reads. */
  readonly #reads = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  readonly #appends = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  /** The last entry of this process that the others have had no hint of; 0 if there is none. */
  #unannouncedIndex = 0
  #announceAtMs = -Infinity
  #reconnectAtMs = -Infinity

  constructor(node: PostgresNode, table: LogTable, seen: SeenHistory, position: Position, polling: Polling) {
    this.#node = node
    this.#table = table
    this.#seen = seen
    this.position = position
    this.headIndex = position.index
    this.#originPrefix = originPrefixOf(node.id)
    this.#polling = polling
    table.onHint((index) => {
      this.#hintedIndex = Math.max(this.#hintedIndex, index)
      if (index > this.position.index) node.schedule('event')
    })
  }

  /** Cluster time as of the last answer: no later entry has an earlier one, unless the server's clock is set back. */
  get confirmedTime(): number {
    return this.#stamp.clusterTime
  }

  /** Estimates the cluster time, too early by the way of one answer. */
  clusterTimeNow(): number {
    const { clusterTime, atMs } = this.#stamp
    return clusterTime + Math.max(0, this.#node.nowMs() - atMs)
  }

  /** Since this process was last known to have all entries, in ms. */
  get contactMs(): number {
    return this.#node.nowMs() - this.#currentAtMs
  }

  /** Monotonic time at which a turn is needed, if that should not wait for the next regular tick. */
  get dueMs(): number {
    return this.#unannouncedIndex === 0 ? Infinity : this.#announceAtMs
  }

  get #isBehind(): boolean {
    return this.position.index < this.headIndex
  }

  /** Never so long that an idle process loses contact. */
  get #reconnectGapMs(): number {
    const sharedMs = RECONNECT.perProcessMs * this.#node.processes.members.length
    return Math.max(RECONNECT.leastMs, Math.min(sharedMs, this.#polling.listeningMs))
  }

  /** Called at every tick. While a restore is applied, no process fetches entries, and none lags. */
  measureLag(): void {
    const { lag, applier } = this.#node
    const { index } = this.position
    if (this.#needsSnapshot) lag.measure(index, index + 1, 'a snapshot from the database')
    else lag.measure(index, applier.isBusy ? 0 : this.headIndex, 'writes from the database')
  }

  /** Makes the next round due now. */
  request(): void {
    this.#isRequested = true
    this.#node.schedule()
  }

  /** Called in every turn: starts a round if there is a reason for one, and none is running. */
  advance(nowMs: number): void {
    if (nowMs >= this.#announceAtMs) this.announce()
    if (this.#isRunning || nowMs < this.#reads.notBeforeMs) return
    if (this.isReadOnly && nowMs < this.#reconnectAtMs) return
    const { applier } = this.#node
    // Entries that cannot be applied yet stay in the database.
    if (applier.isBacklogFull || (this.#isBehind && applier.isBusy)) return
    const entry = this.#entryToSend(nowMs)
    if (entry === undefined && !this.#isReadDue(nowMs)) return
    this.#isRunning = true
    this.#run(entry, nowMs).then(
      () => {
        this.#isRunning = false
        this.#node.schedule('event')
      },
      (error: Error) => this.#node.fail(error),
    )
  }

  /** Tells the other processes of this one's new entries. They also poll, so a hint may be lost. */
  announce(): void {
    if (this.#unannouncedIndex === 0) return
    const gapMs = Math.max(HINT.leastMs, HINT.perProcessMs * this.#node.processes.members.length)
    this.#announceAtMs = this.#node.nowMs() + gapMs
    void this.#table.announce(this.#unannouncedIndex)
    this.#unannouncedIndex = 0
  }

  /** Commands are taken only while the database answers: until then their callers can be told `not-applied`. */
  #entryToSend(nowMs: number): PendingEntry | undefined {
    const { proposals, database, availability } = this.#node
    const isPossible = database.isConnected && !availability.hasFailed && !this.#isBehind
    if (!isPossible || nowMs < this.#appends.notBeforeMs) return undefined
    if (this.#pending !== undefined || !proposals.hasUnplaced) return this.#pending
    const taken = proposals.take(0)
    if (taken === undefined) return undefined
    const origin = this.#originPrefix + (++this.#originCount).toString(36)
    return (this.#pending = { taken, origin, takenAtMs: nowMs, isInDoubt: false, isDurable: false })
  }

  #isReadDue(nowMs: number): boolean {
    const { reader, proposals, database } = this.#node
    if (this.#isRequested || this.#isBehind || reader.needsBarrier) return true
    if (this.#hintedIndex > this.position.index) return true
    if (!database.isConnected && (proposals.hasUnplaced || this.#pending !== undefined)) return true
    const { pollMs, listeningMs } = this.#polling
    return nowMs - this.#sentAtMs >= (database.isListening || this.isReadOnly ? listeningMs : pollMs)
  }

  /** Rejects with an error that must stop the node. */
  async #run(entry: PendingEntry | undefined, sentAtMs: number): Promise<void> {
    const node = this.#node
    const reads = node.reader.takeUnconfirmed()
    this.#sentAtMs = sentAtMs
    this.#isRequested = false
    this.#hintedIndex = 0
    node.availability.asked(sentAtMs)
    const reconnects = this.isReadOnly && entry === undefined
    if (reconnects) this.#reconnectAtMs = sentAtMs + this.#reconnectGapMs
    let round: Round
    try {
      round = await (entry === undefined
        ? this.#table.read(this.position, reconnects ? RECONNECTING : IN_BACKGROUND)
        : this.#append(entry))
    } catch (error) {
      node.reader.putBack(reads)
      return this.#failed(error, entry)
    }
    if (node.isStopped) return
    this.isReadOnly = round.isReadOnly
    if (round.isReadOnly && (!reconnects || round.status === 'forked')) {
      node.reader.putBack(reads)
      return reconnects ? this.#failed(outdatedError(this.position)) : this.request()
    }
    node.availability.answered(entry !== undefined)
    if (round.status === 'forked') {
      node.reader.putBack(reads)
      return this.#forked()
    }
    if (entry !== undefined && round.placedAt !== undefined) entry.isInDoubt = entry.isDurable = true
    this.#needsSnapshot = round.status !== 'ok'
    if (round.status !== 'ok') {
      node.reader.putBack(reads)
      return this.#reload()
    }
    this.#reads.backoff.reset()
    if (entry !== undefined) this.#appends.backoff.reset()
    const rows = this.#receivable(round.rows)
    this.headIndex = rows === round.rows ? round.headIndex : this.position.index + rows.length
    this.#stamp = { clusterTime: round.clusterTime, atMs: node.nowMs() }
    for (const row of rows) if (!node.isStopped) this.#receive(row)
    if (this.position.index === round.headIndex) this.#currentAtMs = sentAtMs
    node.reader.confirm(reads, { index: round.headIndex, clusterTime: round.clusterTime })
    node.maybeExpire()
  }

  /**
   * If all callers have given up, the origin is sent without their commands. Then these are in the log already or never
   * will be, and an entry that the database always refuses does not block the later ones.
   */
  #append({ taken, origin, isInDoubt }: PendingEntry): Promise<Round> {
    const isAbandoned = isInDoubt && !this.#node.proposals.isAwaited(taken)
    const data = isAbandoned ? NO_COMMANDS : taken.datas[0]!
    return this.#table.append(this.position, { origin, data, isResent: isInDoubt }, IN_BACKGROUND)
  }

  /**
   * A commit whose wait for the standby was canceled is visible, and a failover can still lose it. So while a caller waits
   * for the pending entry, the log ends before its row until a resend has waited for the standby.
   */
  #receivable(rows: readonly LogRow[]): readonly LogRow[] {
    const entry = this.#pending
    if (entry === undefined || entry.isDurable || !this.#node.proposals.isAwaited(entry.taken)) return rows
    const at = rows.findIndex(({ origin }) => origin === entry.origin)
    return at < 0 ? rows : rows.slice(0, at)
  }

  #receive(row: LogRow): void {
    const { index, origin, epoch } = row
    const entry = entryOf(row, this.position)
    if (epoch !== this.position.epoch) this.#node.serverChanged()
    this.position = { index, origin, epoch }
    this.#seen.received(this.position)
    // Not by the index in the answer: a database that loses the entry may put another one there.
    if (origin === this.#pending?.origin) this.#placed(this.#pending, row)
    this.#seen.applied(this.#node.machine)
    this.#node.applier.add(entry, this.#currentAtMs)
  }

  #placed({ taken, takenAtMs }: PendingEntry, { index, data }: LogRow): void {
    const { proposals, appendEvent, commitEvent } = this.#node
    const ids = [{ index, term: TERM }]
    proposals.slabs.appended(taken.datas, ids)
    proposals.place(taken, ids)
    this.#pending = undefined
    this.#unannouncedIndex = index
    if (!appendEvent.isWanted && !commitEvent.isWanted) return
    const facts = { bytes: data.length, durationMs: this.#node.nowMs() - takenAtMs, traces: tracesIn(data) }
    if (appendEvent.isWanted) appendEvent.emit({ entries: 1, lastIndex: index, ...facts })
    if (commitEvent.isWanted) commitEvent.emit({ index, term: TERM, ...facts })
  }

  /** @throws the error, unless another attempt may succeed. */
  #failed(error: unknown, entry?: PendingEntry): void {
    const node = this.#node
    if (node.isStopped) return
    if (!isTransient(error)) throw error
    if (entry !== undefined && error.code !== 'CANNOT_CONNECT') entry.isInDoubt = true
    if (entry !== undefined && !entry.isInDoubt) this.#requeue(entry)
    const attempts = entry === undefined ? this.#reads : this.#appends
    attempts.notBeforeMs = node.nowMs() + attempts.backoff.next()
    this.#isRequested = true
    node.availability.failed(error, entry !== undefined)
  }

  #requeue({ taken }: PendingEntry): void {
    this.#node.proposals.requeue(taken)
    this.#pending = undefined
  }

  /** Throws the error that stops the node. If the database fails first, the next round leads here again. */
  async #forked(): Promise<void> {
    this.#seen.applied(this.#node.machine)
    const loss = await this.#seen.settleLoss(this.position).catch((error: unknown) => this.#failed(error))
    if (loss !== undefined) throw loss
  }

  /** The entries that this process lacks have been compacted: the newest snapshot replaces its state. */
  async #reload(): Promise<void> {
    const node = this.#node
    const entry = this.#pending
    if (entry !== undefined && !entry.isInDoubt) this.#requeue(entry)
    // Its row may be among the deleted ones, so sending it again could apply it twice.
    else if (entry !== undefined) node.proposals.failUnknown(entry.taken, skippedBySnapshot)
    this.#pending = undefined
    this.#isRequested = true
    const loaded = await node.sharedSnapshots
      .load(this.position)
      .catch((error: unknown) => this.#failed(error))
    // The next round tells what the present server has.
    if (loaded === undefined || node.isStopped) return
    this.#needsSnapshot = false
    this.position = loaded.position
    this.#seen.received(this.position)
    this.headIndex = Math.max(this.headIndex, loaded.position.index)
    node.applier.install(loaded.meta, loaded)
    node.reader.advance()
  }
}

/** Not a fork: the primary may still have the entry. */
const outdatedError = ({ index }: Position): ConcordError =>
  new ConcordError('STORAGE_FAILED', `the server is read-only and lacks entry ${index}, expected the primary`)
