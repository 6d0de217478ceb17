/**
 * Gets a process's writes into the log in PostgreSQL exactly once, and in order.
 *
 * An answer can get lost, and the process then does not know whether its entry was appended. So each entry has a unique
 * id, its "origin", and the database appends an origin only once. The process resends the entry until it receives the
 * entry's row, and only then takes the next commands. This class holds that one entry, and rounds.ts sends it.
 *
 * Once the entry is in the log, the other processes get a "hint": a notification with its index, so that they need not
 * wait for their next poll. A lost hint only causes a delay.
 */
import type { ConcordError } from '../../core/errors.ts'
import { tracesIn } from '../../core/machine/index.ts'
import type { TakenBatches } from '../../engine/node/proposals.ts'
import { skippedBySnapshot } from '../../engine/node/waiters.ts'
import { TERM, originPrefixOf } from './entries.ts'
import type { LogRow, LogTable, NewEntry } from './log-table.ts'
import type { PostgresNode } from './node.ts'

/**
 * The least time between two hints from this process: `perProcessMs` for each process of the store, and at least
 * `leastMs`. With 50 processes, that is 100 ms.
 */
const HINT_GAP = { leastMs: 20, perProcessMs: 2 } as const
const NO_COMMANDS = new Uint8Array(0)

/** The entry of this process whose row has not arrived yet. */
interface PendingEntry {
  readonly taken: TakenBatches
  readonly origin: string
  readonly takenAtMs: number
  /**
   * What the earlier attempts have achieved:
   * - `unsent`: none has reached the server.
   * - `in-doubt`: one may have appended the entry, or may still do so.
   * - `durable`: one has confirmed that the entry is on the server's disk, and on its synchronous standbys (replicas).
   */
  delivery: 'unsent' | 'in-doubt' | 'durable'
}

type WritingNode = Pick<
  PostgresNode,
  'id' | 'nowMs' | 'processes' | 'proposals' | 'appendEvent' | 'commitEvent'
>

export class Outbox {
  readonly #node: WritingNode
  readonly #table: LogTable
  readonly #originPrefix: string
  #originCount = 0
  #pending: PendingEntry | undefined
  /** The index of this process's last entry, if no hint has been sent for it yet. */
  #unhintedIndex: number | undefined
  /** When the gap after the previous hint ends. */
  #hintNotBeforeMs = -Infinity

  constructor(node: WritingNode, table: LogTable) {
    this.#node = node
    this.#table = table
    this.#originPrefix = originPrefixOf(node.id)
  }

  get hasWrites(): boolean {
    return this.#pending !== undefined || this.#node.proposals.hasUnplaced
  }

  /**
   * Returns what to append next: the pending entry, or a new one from the waiting commands.
   *
   * If an entry must be resent, but all of its callers have given up, its origin is sent without the commands. Once
   * that has succeeded, the commands are either in the log already, or never will be. This way, an entry that the
   * database always refuses does not block the later entries.
   */
  nextAttempt(nowMs: number): NewEntry | undefined {
    this.#pending ??= this.#takeCommands(nowMs)
    if (this.#pending === undefined) return undefined
    const { taken, origin, delivery } = this.#pending
    const isResent = delivery !== 'unsent'
    const isAbandoned = isResent && !this.#node.proposals.isAwaited(taken)
    return { origin, data: isAbandoned ? NO_COMMANDS : taken.datas[0]!, isResent }
  }

  #takeCommands(nowMs: number): PendingEntry | undefined {
    const { proposals } = this.#node
    const taken = proposals.hasUnplaced ? proposals.take(0) : undefined
    if (taken === undefined) return undefined
    this.#originCount++
    const origin = this.#originPrefix + this.#originCount.toString(36)
    return { taken, origin, takenAtMs: nowMs, delivery: 'unsent' }
  }

  /** An append has answered with the entry's index. */
  markDurable(): void {
    if (this.#pending !== undefined) this.#pending.delivery = 'durable'
  }

  /** An append has failed. If no attempt can have reached the server, the commands go back into the queue. */
  markFailed(error: ConcordError): void {
    if (this.#pending?.delivery !== 'unsent') return
    if (error.code === 'CANNOT_CONNECT') this.giveUp()
    else this.#pending.delivery = 'in-doubt'
  }

  /**
   * Drops the pending entry. Its commands go back into the queue if they were never sent. Otherwise their callers are
   * told that the outcome is unknown. That is necessary when a snapshot replaces the log: the entry may be among the
   * deleted rows, where the database no longer finds its origin, so resending it could apply it twice.
   */
  giveUp(): void {
    if (this.#pending === undefined) return
    const { taken, delivery } = this.#pending
    if (delivery === 'unsent') this.#node.proposals.requeue(taken)
    else this.#node.proposals.failUnknown(taken, skippedBySnapshot)
    this.#pending = undefined
  }

  /**
   * Returns the rows that may be applied now. It holds back the pending entry's row, and all later rows, while a caller
   * waits for that entry and no append has confirmed it as durable. The reason is that PostgreSQL shows a commit even
   * if its wait for the standby was canceled, and a failover can still lose such a commit. Resending the entry waits
   * for the standby again.
   */
  receivable(rows: readonly LogRow[]): readonly LogRow[] {
    const entry = this.#pending
    if (entry === undefined || entry.delivery === 'durable' || !this.#node.proposals.isAwaited(entry.taken))
      return rows
    const at = rows.findIndex(({ origin }) => origin === entry.origin)
    return at < 0 ? rows : rows.slice(0, at)
  }

  /**
   * If `row` is the pending entry's row, tells its commands their index, and makes a hint due. The row is recognized by
   * its origin, not by the index that the append has answered. A database that loses the entry may put another there.
   */
  settle({ index, origin, data }: LogRow): void {
    if (origin !== this.#pending?.origin) return
    const { taken, takenAtMs } = this.#pending
    const { proposals, appendEvent, commitEvent } = this.#node
    const ids = [{ index, term: TERM }]
    proposals.slabs.appended(taken.datas, ids)
    proposals.place(taken, ids)
    this.#pending = undefined
    this.#unhintedIndex = index
    if (!appendEvent.isWanted && !commitEvent.isWanted) return
    const facts = { bytes: data.length, durationMs: this.#node.nowMs() - takenAtMs, traces: tracesIn(data) }
    if (appendEvent.isWanted) appendEvent.emit({ entries: 1, lastIndex: index, ...facts })
    if (commitEvent.isWanted) commitEvent.emit({ index, term: TERM, ...facts })
  }

  /** The monotonic time at which the next hint is to be sent, so that the node runs a turn then. Infinity if none. */
  get hintDueMs(): number {
    return this.#unhintedIndex === undefined ? Infinity : this.#hintNotBeforeMs
  }

  /** Sends the waiting hint, if any, without regard to the gap. */
  sendHint(): void {
    if (this.#unhintedIndex === undefined) return
    const { members } = this.#node.processes.roster
    const gapMs = Math.max(HINT_GAP.leastMs, HINT_GAP.perProcessMs * members.length)
    this.#hintNotBeforeMs = this.#node.nowMs() + gapMs
    void this.#table.announce(this.#unhintedIndex)
    this.#unhintedIndex = undefined
  }
}
