/**
 * The replay of the log that a node has found at its start. Until it is over, the machine may be older than it was before
 * the node stopped, so it must decide neither a caller's rights nor where a stream from "now" begins.
 */
import type { Revision } from '../../core/api/types.ts'
import { AbortError } from '../../core/errors.ts'
import type { Machine } from '../../core/machine/index.ts'
import type { EntryId } from '../../core/raft/index.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

/** What the store knows of the replay. */
export interface ReplayProgress {
  readonly isOver: boolean
  /** The machine may be older than before the stop. After a power failure, that can outlast the replay of what is left. */
  readonly mayBeOlder: boolean
  /**
   * The revision at which the replay has ended. Every write that is called after the start has a later one. It has no
   * deadline: on a member of a cluster, the replay needs a leader.
   *
   * @throws `AbortError`.
   */
  finalRevision(signal: AbortSignal): Promise<Revision>
}

export class Replay implements ReplayProgress {
  readonly #lastTerm: number
  #lastIndex: number
  #lacksLostEntries: (() => boolean) | undefined
  #finalRevision: Revision | undefined
  readonly #waiting = new Set<(revision: Revision) => void>()

  /**
   * @param last the last entry that was found.
   * @param lacksLostEntries whether entries that a power failure has taken may still be missing. Not called again once false.
   */
  constructor(last: EntryId, machine: Machine, lacksLostEntries?: () => boolean) {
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

  /** Committed entries up to this index are replayed. */
  get lastIndex(): number {
    return this.#lastIndex
  }

  /**
   * Called for each committed entry, in order. The end of the log that was found may never have been committed: an entry of
   * a later term has then replaced it, and the log may stay shorter than it was.
   */
  committed({ index, term }: EntryId, machine: Machine): void {
    if (term <= this.#lastTerm || index > this.#lastIndex) return
    this.#lastIndex = index - 1
    this.advance(machine)
  }

  /**
   * Called when a snapshot from the leader replaces the machine.
   *
   * @param revision where streams begin: that of the snapshot, or that of the replaced machine if the snapshot may contain
   *   writes that were called after the start.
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
