/**
 * Sends a process's writes to the log in PostgreSQL, and fetches the entries of all processes from it. This happens in
 * "rounds", one at a time. A round appends a batch of the waiting commands, if any, as one entry. Its answer contains
 * the next entries that this process lacks. A round also serves as the "barrier" for consistent reads that began before
 * it was sent: it tells them up to which index the process must apply the log. `PostgresNode` (node.ts) calls `advance`
 * in every "turn", which is one run of its main loop.
 *
 * An answer can get lost, and the process then does not know whether its entry was appended. So each entry has a unique
 * id, its "origin", and the database appends an origin only once. The process resends the entry until it receives the
 * entry's row, and only then sends the next entry. So the process normally learns the outcome, and its writes keep
 * their order.
 *
 * After an append, a process sends the others a "hint": a notification with the new index, which makes them start a
 * round. Hints can get lost, so idle processes also poll.
 *
 * Three kinds of answer need special care:
 * - `compacted`: the entries that this process lacks have been deleted. The process loads a snapshot instead.
 * - `forked`: the database has lost entries that this process has received, as in a failover. The node stops.
 * - The server is read-only. Its disk may be full, or it may be a former primary whose log is out of date. Only a new
 *   connection shows whether the URL still leads to that server. So its answer counts only if the round began by
 *   opening a new connection.
 */
import { Backoff } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { type MemoryUse, tracesIn } from '../../core/machine/index.ts'
import type { TakenBatches } from '../../engine/node/proposals.ts'
import { fitsBeside } from '../../engine/node/snapshot-room.ts'
import { skippedBySnapshot } from '../../engine/node/waiters.ts'
import { isTransient } from './availability.ts'
import { TERM, entryOf, originPrefixOf } from './entries.ts'
import type { LogRow, LogTable, Position, Round } from './log-table.ts'
import { type SeenHistory, lostSnapshotError } from './lost-history.ts'
import type { PostgresNode } from './node.ts'

/** Delays between attempts while the database fails. */
const RETRY = { firstMs: 50, maxMs: 1000 } as const
/**
 * The least time between two hints from this process: `perProcessMs` for each process of the store, and at least
 * `leastMs`. With 50 processes, that is 100 ms.
 */
const HINT = { leastMs: 20, perProcessMs: 2 } as const
/** The least time between two rounds that reconnect to a read-only server. See `#reconnectGapMs`. */
const RECONNECT = { leastMs: 50, perProcessMs: 10 } as const
/** Rounds do not keep the process alive. The node's timer does that, as long as a caller waits. */
const IN_BACKGROUND = { background: true } as const
const RECONNECTING = { ...IN_BACKGROUND, reconnect: true } as const
const NO_COMMANDS = new Uint8Array(0)

/** The intervals between the rounds of an idle process. These polls are most of the load that idle processes cause. */
export interface Polling {
  /** The interval when hints cannot arrive, as behind a connection pooler. */
  readonly pollMs: number
  /**
   * The interval when hints arrive, or the server is read-only. With hints, a poll only confirms that the database
   * answers, and finds entries whose hint was lost.
   */
  readonly listeningMs: number
}

/** The entry of this process whose row has not arrived yet. */
interface PendingEntry {
  readonly taken: TakenBatches
  readonly origin: string
  readonly takenAtMs: number
  /** An earlier attempt may have appended the entry, or may still do so. */
  isInDoubt: boolean
  /** An append has confirmed that the entry is on the server's disk, and on its synchronous standbys (replicas). */
  isDurable: boolean
}

export class Rounds {
  /** The last entry that has been received. */
  position: Position
  /**
   * The index of the last entry that the database is known to have, not counting the rows that `#receivable` holds
   * back. It is never below `position.index`.
   */
  headIndex: number
  /** The last answer came from a read-only server. */
  isReadOnly = false
  readonly #node: PostgresNode
  readonly #table: LogTable
  readonly #seen: SeenHistory
  readonly #polling: Polling
  readonly #originPrefix: string
  #originCount = 0
  /** While this is set, no further commands are taken for sending. That keeps this process's writes in order. */
  #pending: PendingEntry | undefined
  #isRunning = false
  /** The last answer was that the entries after `position` have been compacted. */
  #needsSnapshot = false
  #isRequested = true
  /** The highest index that a hint has named since the last round was sent. */
  #hintedIndex = 0
  #sentAtMs = -Infinity
  /** When this process was last known to have all entries: the time at which the round that showed it was sent. */
  #currentAtMs = -Infinity
  /**
   * The cluster time (the store's clock, which the server keeps) in the last successful round, and when its answer
   * arrived.
   */
  #stamp = { clusterTime: 0, atMs: Infinity }
  /** Reads and appends back off separately, because a database that refuses appends may still serve reads. */
  readonly #reads = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  readonly #appends = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  /** The index of this process's last entry, if no hint has been sent for it yet. Otherwise 0. */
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

  /**
   * The cluster time of the last successful round. No later entry has an earlier time, unless the server's clock is set
   * back.
   */
  get confirmedTime(): number {
    return this.#stamp.clusterTime
  }

  /** Estimates the current cluster time. The estimate is behind by the time that the last answer took to arrive. */
  clusterTimeNow(): number {
    const { clusterTime, atMs } = this.#stamp
    return clusterTime + Math.max(0, this.#node.nowMs() - atMs)
  }

  /** The ms that have passed since this process was last known to have all entries. */
  get contactMs(): number {
    return this.#node.nowMs() - this.#currentAtMs
  }

  /** The monotonic time at which the next hint is to be sent, so that the node runs a turn then. Infinity if none. */
  get dueMs(): number {
    return this.#unannouncedIndex === 0 ? Infinity : this.#announceAtMs
  }

  get #isBehind(): boolean {
    return this.position.index < this.headIndex
  }

  /**
   * The pause between two rounds that reconnect. It grows with the number of processes, because all of them reconnect.
   * Its growth ends at the polling interval, so that an idle process does not seem to have lost contact.
   */
  get #reconnectGapMs(): number {
    const sharedMs = RECONNECT.perProcessMs * this.#node.processes.members.length
    return Math.max(RECONNECT.leastMs, Math.min(sharedMs, this.#polling.listeningMs))
  }

  /**
   * Tells the node's `lag` how far this process is behind the database. Called at every tick of the node's timer.
   * Unfetched entries do not count while the applier is busy. During the restore of a backup, for example, no process
   * fetches entries, and that is not a lag.
   */
  measureLag(): void {
    const { lag, applier } = this.#node
    const { index } = this.position
    if (this.#needsSnapshot)
      lag.measure('log', { done: index, due: index + 1 }, 'a snapshot from the database')
    else
      lag.measure(
        'log',
        { done: index, due: applier.isBusy ? 0 : this.headIndex },
        'writes from the database',
      )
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

  /**
   * Sends a hint of this process's last entry, unless that has been done. A lost hint only causes a delay, because the
   * others also poll.
   */
  announce(): void {
    if (this.#unannouncedIndex === 0) return
    const gapMs = Math.max(HINT.leastMs, HINT.perProcessMs * this.#node.processes.members.length)
    this.#announceAtMs = this.#node.nowMs() + gapMs
    void this.#table.announce(this.#unannouncedIndex)
    this.#unannouncedIndex = 0
  }

  /**
   * Returns the entry for the next round: the pending entry, or a new one from the waiting commands. Returns undefined
   * if the round should not append. Commands are taken only while the database answers. As long as a command has not
   * been taken, its caller can be told for certain that it was `not-applied`.
   */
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

  /** Runs one round, which appends `entry` if there is one. Rejects only with an error that must stop the node. */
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
    // Do not trust a read-only server over an old connection: request a round that reconnects. If the server lacks this
    // process's last entry even then, count the round as failed.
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
    if (node.machine.isFreed) throw lostSnapshotError(node.machine)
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
   * Sends the entry. If an entry must be resent, but all of its callers have given up, its origin is sent without the
   * commands. Once that has succeeded, the commands are either in the log already, or never will be. This way, an entry
   * that the database always refuses does not block the later entries.
   */
  #append({ taken, origin, isInDoubt }: PendingEntry): Promise<Round> {
    const isAbandoned = isInDoubt && !this.#node.proposals.isAwaited(taken)
    const data = isAbandoned ? NO_COMMANDS : taken.datas[0]!
    return this.#table.append(this.position, { origin, data, isResent: isInDoubt }, IN_BACKGROUND)
  }

  /**
   * Returns the rows that may be applied now. It holds back the pending entry's row, and all later rows, while a caller
   * waits for that entry and no append has confirmed it as durable. The reason is that PostgreSQL shows a commit even
   * if its wait for the standby was canceled, and a failover can still lose such a commit. Resending the entry waits
   * for the standby again.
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
    // Recognize the pending entry by its origin, not by the index that the append has answered. A database that loses
    // the entry may put another entry at that index.
    if (origin === this.#pending?.origin) this.#placed(this.#pending, row)
    this.#seen.applied(this.#node.machine)
    this.#node.applier.add(entry, this.#currentAtMs)
  }

  /** The pending entry's row has arrived. Tells the waiting commands their index, and makes a hint due. */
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

  /**
   * Handles a failed round: delays the next attempt, and notes whether the entry may have reached the server. If no
   * attempt can have reached it, the entry's commands go back into the queue.
   *
   * @throws the error, unless another attempt may succeed.
   */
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

  /**
   * Handles the answer `forked`. Makes sure that the lost revisions are not used again, and then throws the error that
   * stops the node. If the database fails before that, the next round gets the same answer and tries again.
   */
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
    // The entry may be among the deleted rows, where the database no longer finds its origin. Resending it could then
    // apply it twice, so its callers are told that the outcome is unknown.
    else if (entry !== undefined) node.proposals.failUnknown(entry.taken, skippedBySnapshot)
    this.#pending = undefined
    this.#isRequested = true
    const makeRoom = (loadedUse: MemoryUse): void => {
      if (!node.machine.isFreed && !fitsBeside(node, loadedUse)) node.applier.freeData()
    }
    const loaded = await node.snapshotLoader
      .load(this.position, makeRoom)
      .catch((error: unknown) => this.#failed(error))
    // The load has failed, or has reached another server after a failover. The next round shows what to do.
    if (loaded === undefined || node.isStopped) return
    this.#needsSnapshot = false
    this.position = loaded.position
    this.#seen.received(this.position)
    this.headIndex = Math.max(this.headIndex, loaded.position.index)
    node.applier.install(loaded)
    node.reader.advance()
  }
}

/**
 * The error for a read-only server that lacks this process's last entry. The node does not treat that as `forked`,
 * because the primary may still have the entry.
 */
const outdatedError = ({ index }: Position): ConcordError =>
  new ConcordError('STORAGE_FAILED', `the server is read-only and lacks entry ${index}, expected the primary`)
