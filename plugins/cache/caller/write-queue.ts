/**
 * Paces the sets of caches with `queuesBursts`, so that a burst is stored whole. Libraries make thousands of sets at once for one
 * `setMany`. The writes of one cache start in the order of their calls.
 */
import { oldGenerationBytes } from '../../../engine/helpers/heap-size.ts'
import { MAX_PENDING } from '../limits.ts'

/** Limits of the sets that the queue runs at once. They leave room for the caller's other sets. */
const WINDOW = { sets: 256, weight: MAX_PENDING.caller / 2 } as const
/** Maximum total weight of the waiting writes. Beyond it they all start, and count as a burst. */
const MAX_WAITING_WEIGHT = Math.min(256 * 2 ** 20, oldGenerationBytes() / 8)

export class WriteQueue {
  #waiting: (() => void)[] = []
  /** The writes that start next, in reverse order. */
  #due: (() => void)[] = []
  /** The number of waiting writes of each cache that has any. */
  readonly #counts = new Map<string, number>()
  #waitingWeight = 0
  #runningWeight = 0
  #running = 0

  get hasWaiting(): boolean {
    return this.#counts.size > 0
  }

  /** Starts `set`, an async function, when the window has room. */
  paced<R>(name: string, weight: number, set: () => Promise<R>): Promise<R> {
    return this.#enqueue(name, weight, () => {
      this.#running++
      this.#runningWeight += weight
      return set().finally(() => {
        this.#running--
        this.#runningWeight -= weight
        this.#fillWindow()
      })
    })
  }

  /** Starts `write`, an async function, after the waiting writes of its cache. It takes no room in the window. */
  inOrder<R>(name: string, weight: number, write: () => Promise<R>): Promise<R> {
    return this.#counts.has(name) ? this.#enqueue(name, weight, write) : write()
  }

  startAll(): void {
    while (this.hasWaiting) this.#startNext()
  }

  #enqueue<R>(name: string, weight: number, start: () => Promise<R>): Promise<R> {
    return new Promise((resolve) => {
      this.#count(name, 1, weight)
      this.#waiting.push(() => {
        this.#count(name, -1, -weight)
        resolve(start())
      })
      if (this.#waitingWeight > MAX_WAITING_WEIGHT) this.startAll()
      else this.#fillWindow()
    })
  }

  #count(name: string, writes: number, weight: number): void {
    const count = (this.#counts.get(name) ?? 0) + writes
    if (count === 0) this.#counts.delete(name)
    else this.#counts.set(name, count)
    this.#waitingWeight += weight
  }

  #fillWindow(): void {
    while (this.hasWaiting && this.#running < WINDOW.sets && this.#runningWeight < WINDOW.weight)
      this.#startNext()
  }

  #startNext(): void {
    if (this.#due.length === 0) [this.#due, this.#waiting] = [this.#waiting.reverse(), []]
    this.#due.pop()!()
  }
}
