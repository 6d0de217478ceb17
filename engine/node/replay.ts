/**
 * Tells when a restarted node has finished its replay. At its start, a node loads a snapshot, and then replays (applies
 * again) the log entries that it has found after that snapshot. Meanwhile the machine, which is the node's copy of the
 * replicated state, may be older than it was before the node stopped.
 *
 * Two things must not rely on that older state:
 *
 * - A check of a caller's permissions could accept a token that was revoked. So the check consults `mayBeOlder`.
 * - A stream that begins "now", such as a watch, would report old writes as new. So it begins no earlier than
 *   `revision` (stream-starts.ts). A revision is the number that the store gives to a write.
 *
 * Normally the replay ends when the last entry that was found has been applied. It ends earlier if a new leader has
 * replaced the end of the log (`committed`). A snapshot from the leader can end it too (`installed`).
 */
import type { Revision } from '../../core/api/types.ts'
import type { Machine } from '../../core/machine/index.ts'
import type { EntryId } from '../../core/raft/index.ts'

/** The read-only view of `Replay` that the store uses. */
export interface ReplayProgress {
  readonly isOver: boolean
  /**
   * Whether the machine may be older than before the node stopped. This is true during the replay. It stays true
   * afterwards while the node has no data, and while entries that a power failure has cost the log may be missing.
   */
  readonly mayBeOlder: boolean
  /** Whether the replay is still going on, and stores access tokens. See `NodeStart.replaysTokens`. */
  readonly hasPendingTokens: boolean
  /** The revision of the last entry that the replay has applied. Its write was made before the node's start. */
  readonly revision: Revision
}

export class Replay implements ReplayProgress {
  readonly #lastTerm: number
  readonly #replaysTokens: boolean
  #lastIndex: number
  #mayLackEntries: (() => boolean) | undefined
  #isOver = false
  #revision: Revision = 0

  /**
   * @param last the last entry that was found in the log at the start.
   * @param mayLackEntries tells whether the machine may be too old even after the replay (see `mayBeOlder`). Once it
   *   has returned false, it is not called again.
   */
  constructor(last: EntryId, machine: Machine, mayLackEntries?: () => boolean, replaysTokens = false) {
    this.#replaysTokens = replaysTokens
    this.#mayLackEntries = mayLackEntries
    this.#lastIndex = last.index
    this.#lastTerm = last.term
    this.advance(machine)
  }

  get isOver(): boolean {
    return this.#isOver
  }

  get revision(): Revision {
    return this.#revision
  }

  get mayBeOlder(): boolean {
    if (this.#mayLackEntries?.() === false) this.#mayLackEntries = undefined
    return !this.isOver || this.#mayLackEntries !== undefined
  }

  get hasPendingTokens(): boolean {
    return this.#replaysTokens && !this.isOver
  }

  /** The index at which the replay ends. `committed` and `installed` may lower it. */
  get lastIndex(): number {
    return this.#lastIndex
  }

  /**
   * Shortens the replay if a new leader has replaced the end of the log. Called for each committed entry, in order.
   *
   * For example, the node finds entries up to 100, the last of term 3, but only those up to 90 were committed. If entry
   * 91 now arrives with term 4, the replay ends at 90. Waiting for entry 100 would be wrong, because the log may not
   * grow that long again.
   */
  committed({ index, term }: EntryId, machine: Machine): void {
    if (term <= this.#lastTerm || index > this.#lastIndex) return
    this.#lastIndex = index - 1
    this.advance(machine)
  }

  /**
   * Called when a snapshot from the leader replaces the machine. The replay ends in two cases:
   *
   * - The snapshot includes the entry `lastIndex`.
   * - The snapshot ends with an entry of a later term than the log had at the start. Any entries that the log had
   *   beyond the snapshot were then never committed, so there is nothing left to replay.
   */
  installed({ index, term }: EntryId): void {
    if (term > this.#lastTerm) this.#lastIndex = Math.min(this.#lastIndex, index)
    if (index >= this.#lastIndex) this.#isOver = true
  }

  /** Called after each entry that is applied. */
  advance({ appliedIndex, revision }: Machine): void {
    if (this.#isOver) return
    this.#revision = revision
    this.#isOver = appliedIndex >= this.#lastIndex
  }
}
