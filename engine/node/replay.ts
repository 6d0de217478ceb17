/**
 * Tells when a restarted node has finished its replay. At its start, a node loads a snapshot, and then replays (applies
 * again) the log entries that it has found after that snapshot. Meanwhile the machine, which is the node's copy of the
 * replicated state, may be older than it was before the node stopped.
 *
 * Two things must not rely on that older state:
 *
 * - A check of a caller's permissions could accept a token that was revoked. So the check consults `mayBeOlder`.
 * - A stream that begins "now", such as a watch, would report old writes as new. So it begins at `finalRevision`. A
 *   revision is the number that the store gives to a write.
 *
 * Normally the replay ends when the last entry that was found has been applied. It ends earlier if a new leader has
 * replaced the end of the log (`committed`). A snapshot from the leader can end it too (`installed`).
 */
import type { Revision } from '../../core/api/types.ts'
import { AbortError } from '../../core/errors.ts'
import type { Machine } from '../../core/machine/index.ts'
import type { EntryId } from '../../core/raft/index.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

/** The read-only view of `Replay` that the store uses. */
export interface ReplayProgress {
  readonly isOver: boolean
  /**
   * Whether the machine may be older than before the node stopped. This is true during the replay. If a power failure
   * has cost the log some entries, it stays true afterwards, for as long as those entries may still be missing.
   */
  readonly mayBeOlder: boolean
  /** Whether the replay is still going on, and stores access tokens. See `NodeStart.replaysTokens`. */
  readonly hasPendingTokens: boolean
  /**
   * Resolves with the revision at which the replay has ended. Every write that a caller makes after the node's start
   * gets a later revision. The wait has no deadline, because a member of a cluster needs a leader to finish its replay.
   *
   * @throws `AbortError`.
   */
  finalRevision(signal: AbortSignal): Promise<Revision>
}

export class Replay implements ReplayProgress {
  readonly #lastTerm: number
  readonly #replaysTokens: boolean
  #lastIndex: number
  #lacksLostEntries: (() => boolean) | undefined
  #finalRevision: Revision | undefined
  readonly #waiting = new Set<(revision: Revision) => void>()

  /**
   * @param last the last entry that was found in the log at the start.
   * @param lacksLostEntries tells whether entries that were lost in a power failure may still be missing. Once it has
   *   returned false, it is not called again.
   */
  constructor(last: EntryId, machine: Machine, lacksLostEntries?: () => boolean, replaysTokens = false) {
    this.#replaysTokens = replaysTokens
    this.#lacksLostEntries = lacksLostEntries
    this.#lastIndex = last.index
    this.#lastTerm = last.term
    this.advance(machine)
  }

  get isOver(): boolean {
    return this.#finalRevision !== undefined
  }

  get mayBeOlder(): boolean {
    if (this.#lacksLostEntries?.() === false) this.#lacksLostEntries = undefined
    return !this.isOver || this.#lacksLostEntries !== undefined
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
   *
   * @param revision becomes the final revision if the replay ends here. Pass the snapshot's revision if the snapshot is
   *   known to be older than the node's start. Otherwise pass the revision of the replaced machine, because the
   *   snapshot may contain new writes, which streams must not miss.
   */
  installed({ index, term }: EntryId, revision: Revision): void {
    if (term > this.#lastTerm) this.#lastIndex = Math.min(this.#lastIndex, index)
    if (index >= this.#lastIndex) this.#end(revision)
  }

  /** Called after each entry that is applied. */
  advance({ appliedIndex, revision }: Machine): void {
    if (appliedIndex >= this.#lastIndex) this.#end(revision)
  }

  finalRevision(signal: AbortSignal): Promise<Revision> {
    if (this.#finalRevision !== undefined) return Promise.resolve(this.#finalRevision)
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#waiting.delete(end)
        reject(new AbortError(signal.reason, 'not-applied'))
      }
      const end = (revision: Revision): void => {
        removeAbortListener(signal, abort)
        resolve(revision)
      }
      if (signal.aborted) return abort()
      this.#waiting.add(end)
      addAbortListener(signal, abort)
    })
  }

  #end(revision: Revision): void {
    if (this.#finalRevision !== undefined) return
    this.#finalRevision = revision
    for (const end of this.#waiting) end(revision)
    this.#waiting.clear()
  }
}
