/**
 * Committed entries that wait to be applied. All except restores are applied in the turn in which they
 * arrive. A restore of a million keys takes seconds: it is done a few milliseconds at a time, and later
 * entries wait. Until it is done, reads get the state from before it.
 */
import type { Restored } from '../machine/index.ts'
import type { Clock } from '../ports.ts'
import type { Entry } from '../raft/index.ts'

/** Longest work between two pauses for other tasks. */
const SLICE_MS = 4
/** With this much waiting, new writes are refused. */
const MAX_WAITING_BYTES = 64 * 1024 * 1024

export interface BacklogOwner {
  /** The steps of the restore in an entry; undefined when it has none. */
  restoring(entry: Entry): Generator<void, Restored> | undefined
  /** @param restored the new state, if the entry restores a backup. */
  apply(entry: Entry, restored?: Restored): void
  /** Entries have been applied outside of a turn. */
  moved(): void
  failed(error: Error): void
}

interface Waiting {
  readonly entry: Entry
  /** When it was committed here, in monotonic time. */
  readonly atMs: number
}

interface UnderWay extends Waiting {
  readonly steps: Generator<void, Restored>
}

export class Backlog {
  readonly #clock: Clock
  readonly #owner: BacklogOwner
  #restore: UnderWay | undefined
  #waiting: Waiting[] = []
  #waitingBytes = 0
  /** Number of the current run: a cancelled restore belongs to an earlier one, and does not continue. */
  #run = 0

  constructor(clock: Clock, owner: BacklogOwner) {
    this.#clock = clock
    this.#owner = owner
  }

  get isLong(): boolean {
    return this.#waitingBytes > MAX_WAITING_BYTES
  }

  /** For how long the oldest committed entry has waited to be applied, in ms; 0: none is waiting. */
  get behindMs(): number {
    const oldest = this.#restore ?? this.#waiting[0]
    return oldest === undefined ? 0 : this.#clock.monotonicMs() - oldest.atMs
  }

  /** Applies the entry, or puts it into the queue. */
  add(entry: Entry): void {
    if (this.#restore !== undefined || this.#waiting.length > 0) {
      this.#waiting.push({ entry, atMs: this.#clock.monotonicMs() })
      this.#waitingBytes += entry.data.length
      return
    }
    this.#take(entry)
    if (this.#restore !== undefined) this.#scheduleSlice()
  }

  /** Drops all waiting entries: a newer state has replaced the machine, or the node stops. */
  clear(): void {
    this.#run++
    this.#restore?.steps.return(undefined as never)
    this.#restore = undefined
    this.#waiting = []
    this.#waitingBytes = 0
  }

  #take(entry: Entry, atMs?: number): void {
    const steps = this.#owner.restoring(entry)
    if (steps === undefined) this.#owner.apply(entry)
    else this.#restore = { entry, atMs: atMs ?? this.#clock.monotonicMs(), steps }
  }

  #scheduleSlice(): void {
    const run = this.#run
    this.#clock.soon(() => {
      if (run !== this.#run) return
      try {
        this.#slice()
      } catch (error) {
        this.#owner.failed(error as Error)
      }
    })
  }

  #slice(): void {
    const run = this.#run
    const endMs = this.#clock.monotonicMs() + SLICE_MS
    while (this.#clock.monotonicMs() < endMs) {
      if (this.#restore !== undefined) this.#step(this.#restore)
      else if (this.#waiting.length > 0) this.#takeFirst()
      else break
      if (run !== this.#run) return
    }
    if (this.#restore !== undefined || this.#waiting.length > 0) this.#scheduleSlice()
    this.#owner.moved()
  }

  #step({ entry, steps }: UnderWay): void {
    const { done, value } = steps.next()
    if (done !== true) return
    this.#restore = undefined
    this.#owner.apply(entry, value)
  }

  #takeFirst(): void {
    const { entry, atMs } = this.#waiting.shift()!
    this.#waitingBytes -= entry.data.length
    this.#take(entry, atMs)
  }
}
