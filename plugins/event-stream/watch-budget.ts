/**
 * Keeps a watch from taking too much time or memory for a large batch of changes. The watch has to pause in two cases:
 *
 * - The time is used up. All watches of a node share a few milliseconds in each turn of the event loop.
 * - There is no room. The values that all calls hold for their results must fit into the node's memory budget for
 *   reads.
 */
import type { ResultMemory } from '../../engine/plugin.ts'
import type { SelectedReadingOptions } from './selected-reading.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

/**
 * How many changes are matched between two checks of the time. A watch with a regular expression checks before each.
 */
const CHANGES_PER_CHECK = 256

export type Failure = { readonly error: unknown }

export class WatchBudget {
  readonly #slice: SharedTimeSlice
  readonly #memory: ResultMemory
  readonly #waitEnded: (failure?: Failure) => void
  readonly #changesPerCheck: number
  #changesUntilCheck: number
  /** The room for the next change. The promise stands for a wait, and never rejects. */
  #room: 'not-requested' | Promise<void> | 'granted' = 'not-requested'
  #heldBytes = 0

  /** @param waitEnded is called when a wait for room has ended, with the failure if there was one. */
  constructor({ selected, clock, memory }: SelectedReadingOptions, waitEnded: (failure?: Failure) => void) {
    this.#slice = SharedTimeSlice.of(clock)
    this.#memory = memory
    this.#waitEnded = waitEnded
    this.#changesPerCheck = selected.hasRegex ? 1 : CHANGES_PER_CHECK
    this.#changesUntilCheck = this.#changesPerCheck
  }

  get isWaitingForRoom(): boolean {
    return typeof this.#room !== 'string'
  }

  /** Asks for the time to match one change. If that is refused, ask again after `whenResumable`. */
  requestTime(): boolean {
    this.#changesUntilCheck--
    if (this.#changesUntilCheck > 0) return true
    if (this.#slice.isOver()) return false
    this.#changesUntilCheck = this.#changesPerCheck
    return true
  }

  /** Asks for room for the values of one change. If that is refused, ask again after `whenResumable`. */
  requestRoom(bytes: number): boolean {
    const wait = this.#room === 'granted' ? undefined : this.#memory.wait(bytes)
    this.#room = 'not-requested'
    if (wait === undefined) return true
    this.#room = wait.then(
      () => this.#endWait(undefined),
      (error: unknown) => this.#endWait({ error }),
    )
    return false
  }

  #endWait(failure: Failure | undefined): void {
    this.#room = 'granted'
    this.#waitEnded(failure)
  }

  /** Calls `fn` when the wait for room ends, or else in the next turn. Returns a function that cancels this. */
  whenResumable(fn: () => void): () => void {
    if (typeof this.#room === 'string') return this.#slice.whenRenewed(fn)
    let isWanted = true
    void this.#room.then(() => isWanted && fn())
    return () => void (isWanted = false)
  }

  /** Notes bytes that `memory` has counted for this watch, so that `release` gives them back. */
  noteHeld(bytes: number): void {
    this.#heldBytes += bytes
  }

  release(): void {
    if (this.#heldBytes === 0) return
    this.#memory.hold(-this.#heldBytes)
    this.#heldBytes = 0
  }
}
