/**
 * Deletes old changes from one node's change log (its history of changes to keys) after `db.compactHistory`. Changes
 * are numbered by revision, and a compaction deletes all changes up to a given revision. `NodeChangeLog` calls `raise`
 * when the node has applied the compaction.
 *
 * A reader of the change log, such as a watch, should not fail merely because it is a moment behind. That happens
 * easily, because a follower may apply the last changes and the compaction together, before any reader can run. So a
 * compaction up to revision 100 takes three steps, each with a field of its own:
 *
 * 1. `through` becomes 100 at once. New readers and searches no longer get the changes up to 100.
 * 2. `endedThrough` becomes 100 when all open readers have reached 100, or when this step has waited a second for them.
 *    A reader that is still behind then fails with `COMPACTED`.
 * 3. `erasedThrough` becomes 100 when the changes have been removed from storage.
 *
 * So `erasedThrough <= endedThrough <= through` always holds.
 */
import { sleep } from '../../core/base/time.ts'
import type { Clock } from '../ports.ts'

/** How long open readers may take to pass the compacted changes. */
const GRACE_MS = 1000
const POLL_MS = 10

export interface CompactionOwner {
  /** Returns whether any open reader has yet to reach the revision. */
  hasReaderBefore(revision: number): boolean
  /** Removes the changes up to the revision from memory and from storage. */
  erase(through: number): Promise<void>
  failed(error: Error): void
}

export class Compaction {
  /** New readers and searches do not get the changes up to this revision. */
  through = 0
  /** Even a reader that was already open fails if it has not reached this revision. */
  endedThrough = 0
  /** Storage no longer holds any byte of the changes up to this revision. */
  erasedThrough = 0
  readonly #clock: Clock
  readonly #owner: CompactionOwner
  readonly #stopping = new AbortController()
  #working: Promise<void> | undefined

  constructor(clock: Clock, owner: CompactionOwner) {
    this.#clock = clock
    this.#owner = owner
  }

  /** Compacts up to a revision, which must be higher than before. Steps 2 and 3 run in the background. */
  raise(through: number): void {
    this.through = through
    this.#working ??= this.#work()
  }

  /** Stops the background work. An unfinished compaction is completed when the node next starts. */
  async stop(): Promise<void> {
    this.#stopping.abort()
    await this.#working
  }

  async #work(): Promise<void> {
    const clock = this.#clock
    const { signal } = this.#stopping
    try {
      while (this.erasedThrough < this.through) {
        const { through } = this
        // Yield to the event loop, so that readers that have just been woken can move on before they are checked.
        await new Promise<void>((resolve) => clock.soon(resolve))
        const untilMs = clock.monotonicMs() + GRACE_MS
        while (this.#owner.hasReaderBefore(through) && clock.monotonicMs() < untilMs)
          await sleep(clock, POLL_MS, { signal, keepAlive: true })
        signal.throwIfAborted()
        this.endedThrough = through
        await this.#owner.erase(through)
        this.erasedThrough = through
      }
    } catch (error) {
      if (!signal.aborted) this.#owner.failed(error as Error)
    } finally {
      this.#working = undefined
    }
  }
}
