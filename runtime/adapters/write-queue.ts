/**
 * Paces the writes of adapters to a cache, which does not store the rest of a burst. Libraries make thousands of sets at once for
 * one `setMany`. Writes start in the order of their calls.
 */
import { getHeapStatistics } from 'node:v8'

/** The size of the writes in progress: half of what a cache takes from one store. */
const WINDOW_BYTES = 4 * 2 ** 20
/** An allowance for each write, like that of the cache for a set with one tag. */
const WRITE_BYTES = 3072
/** Beyond this, all waiting writes start, and the cache treats them as a burst. */
const MAX_WAITING_BYTES = Math.min(256 * 2 ** 20, getHeapStatistics().heap_size_limit / 8)

export class WriteQueue {
  #waiting: (() => void)[] = []
  /** The writes that start next, in reverse order. */
  #due: (() => void)[] = []
  #waitingBytes = 0
  #runningBytes = 0

  /** Settles like `write`, which must not throw. */
  run<R>(valueBytes: number, write: () => Promise<R>): Promise<R> {
    const bytes = WRITE_BYTES + valueBytes
    const ended = (): void => {
      this.#runningBytes -= bytes
      this.#startUpTo(WINDOW_BYTES)
    }
    return new Promise((resolve) => {
      this.#waitingBytes += bytes
      this.#waiting.push(() => {
        this.#waitingBytes -= bytes
        this.#runningBytes += bytes
        resolve(write().finally(ended))
      })
      this.#startUpTo(this.#waitingBytes > MAX_WAITING_BYTES ? Infinity : WINDOW_BYTES)
    })
  }

  /** Starts `removal` after the earlier writes. It takes no room, because in an outage it lasts for its whole deadline. */
  async inOrder<R>(removal: () => Promise<R>): Promise<R> {
    if (this.#waitingBytes === 0) return removal()
    return new Promise((resolve) => void this.run(0, async () => resolve(removal())))
  }

  #startUpTo(limitBytes: number): void {
    while (this.#waitingBytes > 0 && this.#runningBytes < limitBytes) {
      if (this.#due.length === 0) [this.#due, this.#waiting] = [this.#waiting.reverse(), []]
      this.#due.pop()!()
    }
  }
}
