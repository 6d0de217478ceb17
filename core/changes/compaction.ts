/**
 * Carries out `compactHistory` on one node. New readers lose the changes at once. Open readers get a moment to pass them,
 * because a follower may apply the last changes and the compaction in one turn. Then the changes leave the store.
 */
import { sleep } from '../base/time.ts'
import type { Clock } from '../ports.ts'

/** How long open readers may take to pass the compacted changes. */
const GRACE_MS = 1000
const POLL_MS = 10

export interface CompactionOwner {
  /** Whether an open reader has not reached the revision. */
  hasReaderBefore(revision: number): boolean
  /** Removes the changes up to the revision from memory and from the store. */
  erase(through: number): Promise<void>
  failed(error: Error): void
}

export class Compaction {
  /** No reader may begin, and no search may look, before this revision. */
  through = 0
  /** Open readers end if they are before this revision. */
  endedThrough = 0
  /** The store has no byte of the changes up to this revision. */
  erasedThrough = 0
  readonly #clock: Clock
  readonly #owner: CompactionOwner
  readonly #stopping = new AbortController()
  #working: Promise<void> | undefined

  constructor(clock: Clock, owner: CompactionOwner) {
    this.#clock = clock
    this.#owner = owner
  }

  raise(through: number): void {
    this.through = through
    this.#working ??= this.#work()
  }

  /** The next start completes what is left. */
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
        // Readers that have been woken move on first.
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
