/**
 * Sends a process's writes to the log in PostgreSQL, and fetches the entries of all processes from it. This happens in
 * "rounds", one at a time. A round appends a batch of the waiting commands, if any, as one entry. Its answer contains
 * the next entries that this process lacks. A round also serves as the "barrier" for consistent reads that began before
 * it was sent: it tells them up to which index the process must apply the log. `PostgresNode` (node.ts) calls `advance`
 * in every "turn", which is one run of its main loop.
 *
 * outbox.ts holds the entry that is being sent, and afterwards sends the other processes a "hint", which makes them
 * start a round. Hints can get lost, so idle processes also poll.
 *
 * | outcome of a round       | its reads | what follows                                                    |
 * | ------------------------ | --------- | --------------------------------------------------------------- |
 * | `ok`                     | confirmed | the entries go to the applier                                   |
 * | `compacted`              | put back  | the missing entries are deleted, so a snapshot is loaded        |
 * | `forked`                 | put back  | the database has lost entries, as in a failover: the node stops |
 * | untrusted (`isTrusted`)  | put back  | a round over a new connection                                   |
 * | a temporary error        | put back  | another round, after a growing pause                            |
 *
 * Invariants:
 * - Only the running round changes `position`, `headIndex` and `isReadOnly`, and `position.index <= headIndex`.
 * - An entry is sent only while `position` is at `headIndex`, so a process that lags catches up before it writes.
 */
import { Backoff } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { MemoryUse } from '../../core/machine/index.ts'
import { fitsBeside } from '../../engine/node/snapshot-room.ts'
import { isTransient } from './availability.ts'
import { entryOf } from './entries.ts'
import type { LogRow, LogTable, NewEntry, Position, Round } from './log-table.ts'
import { type SeenHistory, lostSnapshotError } from './lost-history.ts'
import type { PostgresNode } from './node.ts'
import { Outbox } from './outbox.ts'

/** Delays between attempts while the database fails. */
const RETRY = { firstMs: 50, maxMs: 1000 } as const
/** The least time between two rounds that reconnect to a read-only server. See `#reconnectGapMs`. */
const RECONNECT = { leastMs: 50, perProcessMs: 10 } as const
/** Rounds do not keep the process alive. The node's timer does that, as long as a caller waits. */
const IN_BACKGROUND = { background: true } as const
const RECONNECTING = { ...IN_BACKGROUND, reconnect: true } as const

/** A round appends an entry, or only reads. `reconnect` is a read that first opens a new connection. */
type RoundKind = 'append' | 'read' | 'reconnect'
type OkRound = Extract<Round, { status: 'ok' }>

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

export class Rounds {
  /** The last entry that has been received. */
  position: Position
  /**
   * The index of the last entry that the database is known to have, not counting the rows that the outbox holds
   * back. It is never below `position.index`.
   */
  headIndex: number
  /** The last answer came from a read-only server. */
  isReadOnly = false
  readonly outbox: Outbox
  readonly #node: PostgresNode
  readonly #table: LogTable
  readonly #seen: SeenHistory
  readonly #polling: Polling
  #isRunning = false
  /** The last answer was that the entries after `position` have been compacted. */
  #needsSnapshot = false
  /** When this process was last known to have all entries: the time at which the round that showed it was sent. */
  #currentAtMs = -Infinity
  /**
   * The cluster time (the store's clock, which the server keeps) in the last successful round, and when its answer
   * arrived.
   */
  #lastTime: { readonly clusterTime: number; readonly arrivedAtMs: number } | undefined

  // Reasons for the next round (`#isReadDue`). Sending a round resets all three.
  #isRequested = true
  /** The highest index that a hint has named since the last round was sent. */
  #hintedIndex = 0
  /** The polling interval counts from here. */
  #sentAtMs = -Infinity

  // Pauses that delay the next round, whatever its reason.
  /** Reads and appends back off separately, because a database that refuses appends may still serve reads. */
  readonly #reads = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  readonly #appends = { backoff: new Backoff(RETRY.firstMs, RETRY.maxMs), notBeforeMs: -Infinity }
  /** Applies only while `isReadOnly`. */
  #reconnectNotBeforeMs = -Infinity

  constructor(node: PostgresNode, table: LogTable, seen: SeenHistory, position: Position, polling: Polling) {
    this.#node = node
    this.#table = table
    this.#seen = seen
    this.position = position
    this.headIndex = position.index
    this.outbox = new Outbox(node, table)
    this.#polling = polling
    table.onHint((index) => {
      this.#hintedIndex = Math.max(this.#hintedIndex, index)
      if (index > this.position.index) node.schedule('event')
    })
  }

  /** Makes the next round due now. */
  request(): void {
    this.#isRequested = true
    this.#node.schedule()
  }

  /** Called in every turn: starts a round if there is a reason for one, and none is running. */
  advance(nowMs: number): void {
    if (nowMs >= this.outbox.hintDueMs) this.outbox.sendHint()
    if (this.#isRunning || nowMs < this.#reads.notBeforeMs) return
    if (this.isReadOnly && nowMs < this.#reconnectNotBeforeMs) return
    const { applier } = this.#node
    // Entries that cannot be applied yet stay in the database.
    if (applier.isBacklogFull || (this.#isBehind && applier.isBusy)) return
    const entry = this.#mayAppend(nowMs) ? this.outbox.nextAttempt(nowMs) : undefined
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
   * Commands are taken for sending only while the database answers. As long as a command has not been taken, its caller
   * can be told for certain that it was `not-applied`.
   */
  #mayAppend(nowMs: number): boolean {
    const { database, availability } = this.#node
    if (!database.isConnected || availability.hasFailed || this.#isBehind) return false
    return nowMs >= this.#appends.notBeforeMs
  }

  #isReadDue(nowMs: number): boolean {
    const { reader, database } = this.#node
    if (this.#isRequested || this.#isBehind || reader.needsBarrier) return true
    if (this.#hintedIndex > this.position.index) return true
    if (!database.isConnected && this.outbox.hasWrites) return true
    const { pollMs, listeningMs } = this.#polling
    return nowMs - this.#sentAtMs >= (database.isListening || this.isReadOnly ? listeningMs : pollMs)
  }

  /** Runs one round, which appends `entry` if there is one. Rejects only with an error that must stop the node. */
  async #run(entry: NewEntry | undefined, sentAtMs: number): Promise<void> {
    const { reader, availability } = this.#node
    const readKind = this.isReadOnly ? 'reconnect' : 'read'
    const kind = entry === undefined ? readKind : 'append'
    const reads = reader.takeUnconfirmed()
    this.#sentAtMs = sentAtMs
    this.#isRequested = false
    this.#hintedIndex = 0
    if (kind === 'reconnect') this.#reconnectNotBeforeMs = sentAtMs + this.#reconnectGapMs
    availability.asked(sentAtMs)
    let round: Round
    try {
      round = await this.#send(kind, entry)
    } catch (error) {
      reader.putBack(reads)
      return this.#retryOrThrow(error, kind)
    }
    if (this.#node.isStopped) return
    this.isReadOnly = round.isReadOnly
    if (!isTrusted(round, kind)) {
      reader.putBack(reads)
      return kind === 'reconnect' ? this.#retryOrThrow(outdatedError(this.position), kind) : this.request()
    }
    availability.answered(kind === 'append')
    if (round.placedAt !== undefined && round.status !== 'forked') this.outbox.markDurable()
    if (round.status === 'ok') return this.#accept(round, kind, reads, sentAtMs)
    reader.putBack(reads)
    return round.status === 'forked' ? this.#stopAfterLoss() : this.#loadSnapshot()
  }

  #send(kind: RoundKind, entry: NewEntry | undefined): Promise<Round> {
    if (entry !== undefined) return this.#table.append(this.position, entry, IN_BACKGROUND)
    return this.#table.read(this.position, kind === 'reconnect' ? RECONNECTING : IN_BACKGROUND)
  }

  /** Handles the answer `ok`: passes its entries on, and tells the round's `reads` which index they must wait for. */
  #accept(round: OkRound, kind: RoundKind, reads: readonly number[], sentAtMs: number): void {
    const node = this.#node
    const { headIndex, clusterTime } = round
    this.#needsSnapshot = false
    if (node.machine.isFreed) throw lostSnapshotError(node.machine)
    // The start has left the rest of a long log to the rounds, and waits until that is applied.
    if (!node.applier.replay.isOver && headIndex < node.applier.replay.lastIndex) {
      const text = `the database has lost the entries after ${headIndex} while this process read its log. Open the store again`
      throw new ConcordError('DIVERGED', text, { details: { index: headIndex } })
    }
    this.#reads.backoff.reset()
    if (kind === 'append') this.#appends.backoff.reset()
    // Rows that are held back do not count as missing. Otherwise `#isBehind` would block the resend that frees them.
    const rows = this.outbox.receivable(round.rows)
    const holdsRowsBack = rows.length < round.rows.length
    this.headIndex = holdsRowsBack ? this.position.index + rows.length : headIndex
    this.#lastTime = { clusterTime, arrivedAtMs: node.nowMs() }
    for (const row of rows) if (!node.isStopped) this.#receive(row)
    if (this.position.index === headIndex) this.#currentAtMs = sentAtMs
    node.reader.confirm(reads, { index: headIndex, clusterTime })
    node.maybeExpire()
  }

  #receive(row: LogRow): void {
    const { index, origin, epoch } = row
    const entry = entryOf(row, this.position)
    if (epoch !== this.position.epoch) this.#node.serverChanged()
    this.position = { index, origin, epoch }
    this.#seen.received(this.position)
    this.outbox.settle(row)
    this.#seen.applied(this.#node.machine)
    this.#node.applier.add(entry, this.#currentAtMs)
  }

  /** Handles a failure of the database. Throws the error, unless another attempt may succeed. */
  #retryOrThrow(error: unknown, kind: RoundKind): void {
    if (this.#node.isStopped) return
    if (!isTransient(error)) throw error
    if (kind === 'append') this.outbox.markFailed(error)
    const attempts = kind === 'append' ? this.#appends : this.#reads
    attempts.notBeforeMs = this.#node.nowMs() + attempts.backoff.next()
    this.#isRequested = true
    this.#node.availability.failed(error, kind === 'append')
  }

  /**
   * Handles the answer `forked`. Makes sure that the lost revisions are not used again, and then throws the error that
   * stops the node. If the database fails before that, the next round gets the same answer and tries again.
   */
  async #stopAfterLoss(): Promise<void> {
    this.#seen.applied(this.#node.machine)
    const loss = await this.#seen
      .settleLoss(this.position)
      .catch((error: unknown) => this.#retryOrThrow(error, 'read'))
    if (loss !== undefined) throw loss
  }

  /** Handles the answer `compacted`: the newest snapshot replaces this process's state. */
  async #loadSnapshot(): Promise<void> {
    const node = this.#node
    this.#needsSnapshot = true
    this.outbox.giveUp()
    this.#isRequested = true
    const makeRoom = (loadedUse: MemoryUse): void => {
      node.memoryGuard.check(loadedUse)
      if (!node.machine.isFreed && !fitsBeside(node, loadedUse)) node.applier.freeData()
    }
    const loaded = await node.snapshotLoader
      .load(this.position, makeRoom)
      .catch((error: unknown) => this.#retryOrThrow(error, 'read'))
    // The load has failed, or has reached another server after a failover. The next round shows what to do.
    if (loaded === undefined || node.isStopped) return
    this.#needsSnapshot = false
    this.position = loaded.position
    this.#seen.received(this.position)
    this.headIndex = Math.max(this.headIndex, loaded.position.index)
    node.applier.install(loaded)
    node.reader.advance()
  }

  // ------------------------------------------------------------------------------------ time and lag

  /**
   * The cluster time of the last successful round. No later entry has an earlier time, unless the server's clock is set
   * back.
   */
  get confirmedTime(): number {
    return this.#lastTime?.clusterTime ?? 0
  }

  /** Estimates the current cluster time. The estimate is behind by the time that the last answer took to arrive. */
  clusterTimeNow(): number {
    if (this.#lastTime === undefined) return 0
    return this.#lastTime.clusterTime + Math.max(0, this.#node.nowMs() - this.#lastTime.arrivedAtMs)
  }

  /** The ms that have passed since this process was last known to have all entries. */
  get contactMs(): number {
    return this.#node.nowMs() - this.#currentAtMs
  }

  get #isBehind(): boolean {
    return this.position.index < this.headIndex
  }

  /**
   * The pause between two rounds that reconnect. It grows with the number of processes, because all of them reconnect.
   * Its growth ends at the polling interval, so that an idle process does not seem to have lost contact.
   */
  get #reconnectGapMs(): number {
    const sharedMs = RECONNECT.perProcessMs * this.#node.processes.roster.members.length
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
    if (this.#needsSnapshot) {
      lag.measure('log', { done: index, due: index + 1 }, 'a snapshot from the database')
    } else {
      const due = applier.isBusy ? 0 : this.headIndex
      lag.measure('log', { done: index, due }, 'writes from the database')
    }
  }
}

/**
 * Whether an answer counts. A read-only server may have a full disk, or may be a former primary whose log is out of
 * date. Only a new connection shows whether the URL still leads to that server. So its answer counts only over a new
 * connection, and only if the server has this process's last entry.
 */
const isTrusted = ({ isReadOnly, status }: Round, kind: RoundKind): boolean =>
  !isReadOnly || (kind === 'reconnect' && status !== 'forked')

/**
 * The error for a read-only server that lacks this process's last entry. The node does not treat that as `forked`,
 * because the primary may still have the entry.
 */
const outdatedError = ({ index }: Position): ConcordError =>
  new ConcordError('STORAGE_FAILED', `the server is read-only and lacks entry ${index}, expected the primary`)
