/**
 * Keeps a watch from taking too much time or memory for a large batch of changes. The watch has to pause in two cases:
 *
 * - The time is used up. All watches of a node share a few milliseconds in each pass of the event loop.
 * - There is no room. The values that all calls hold for their results must fit into the node's memory budget for
 *   reads.
 */
import type { Clock, ResultMemory } from '../../engine/plugin.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

/**
 * How many changes are matched between two checks of the time. A watch with a regular expression checks before each.
 */
const CHANGES_PER_CHECK = 256

export type Failure = { readonly error: unknown }

/**
 * The request for memory for the next change: none -> waiting -> granted -> none. It stays at `none` if there is room
 * at once. `granted` lets the change that has waited go ahead without asking again. `ended` never rejects.
 */
type RoomRequest =
  | { readonly state: 'none' | 'granted' }
  | { readonly state: 'waiting'; readonly ended: Promise<void> }

export class WatchBudget {
  readonly #slice: SharedTimeSlice
  readonly #memory: ResultMemory
  readonly #waitEnded: (failure?: Failure) => void
  readonly #changesPerCheck: number
  #changesUntilCheck: number
  #room: RoomRequest = { state: 'none' }
  /** The memory that the values of the unfinished batch take, or else the values of the last result. */
  #heldBytes = 0

  /** @param waitEnded is called when a wait for room has ended, with the failure if there was one. */
  constructor(clock: Clock, memory: ResultMemory, hasRegex: boolean, waitEnded: (failure?: Failure) => void) {
    this.#slice = SharedTimeSlice.of(clock)
    this.#memory = memory
    this.#waitEnded = waitEnded
    this.#changesPerCheck = hasRegex ? 1 : CHANGES_PER_CHECK
    this.#changesUntilCheck = this.#changesPerCheck
  }

  get isWaitingForRoom(): boolean {
    return this.#room.state === 'waiting'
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
    if (this.#room.state === 'granted') {
      this.#room = { state: 'none' }
      return true
    }
    const wait = this.#memory.wait(bytes)
    if (wait === undefined) return true
    const end = (failure?: Failure): void => {
      this.#room = { state: 'granted' }
      this.#waitEnded(failure)
    }
    const ended = wait.then(
      () => end(),
      (error: unknown) => end({ error }),
    )
    this.#room = { state: 'waiting', ended }
    return false
  }

  /** Calls `fn` when the wait for room ends, or else in the next pass. Returns a function that cancels this. */
  whenResumable(fn: () => void): () => void {
    if (this.#room.state !== 'waiting') return this.#slice.whenRenewed(fn)
    let isWanted = true
    void this.#room.ended.then(() => isWanted && fn())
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
