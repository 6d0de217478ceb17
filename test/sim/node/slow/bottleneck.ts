/**
 * Passes only so many bytes a second, as a link or a disk does. What cannot pass at once waits in a queue.
 *
 * There is one queue for each lane, and each keeps its order. The lanes that have something to pass share the capacity
 * equally, like TCP connections on one link. So a heartbeat on one lane overtakes a large value on another.
 */
import type { Clock, Timer } from '../../../../engine/ports.ts'

interface Transfer {
  leftBytes: number
  readonly done: () => void
}

export class Bottleneck {
  readonly #clock: Clock
  /** Only the lanes that have something to pass. */
  readonly #lanes = new Map<string, Transfer[]>()
  #bytesPerMs: number
  /** The time up to which `leftBytes` is correct. */
  #countedToMs = 0
  #timer: Timer

  constructor(clock: Clock, bytesPerSecond: number) {
    this.#clock = clock
    this.#bytesPerMs = bytesPerSecond / 1000
  }

  get queuedBytes(): number {
    return [...this.#lanes.values()].flat().reduce((sum, { leftBytes }) => sum + leftBytes, 0)
  }

  /** Also applies to what is waiting already. */
  setCapacity(bytesPerSecond: number): void {
    this.#countProgress()
    this.#bytesPerMs = bytesPerSecond / 1000
    this.#awaitNext()
  }

  /** Calls `done` when the bytes have passed. */
  add(lane: string, bytes: number, done: () => void): void {
    const transfer = { leftBytes: bytes, done }
    const queue = this.#lanes.get(lane)
    if (queue !== undefined) return void queue.push(transfer)
    this.#countProgress()
    this.#lanes.set(lane, [transfer])
    this.#awaitNext()
  }

  #countProgress(): void {
    const nowMs = this.#clock.monotonicMs()
    const passedBytes = (nowMs - this.#countedToMs) * this.#bytesPerMs
    for (const [first] of this.#lanes.values()) first!.leftBytes -= passedBytes / this.#lanes.size
    this.#countedToMs = nowMs
  }

  /** Sets the timer for the transfer that will end first. */
  #awaitNext(): void {
    if (this.#timer !== undefined) this.#clock.cancel(this.#timer)
    if (this.#lanes.size === 0) return
    const [lane, queue] = [...this.#lanes].reduce((best, other) =>
      other[1][0]!.leftBytes < best[1][0]!.leftBytes ? other : best,
    )
    const delayMs = (queue[0]!.leftBytes * this.#lanes.size) / this.#bytesPerMs
    this.#timer = this.#clock.after(delayMs, () => {
      this.#countProgress()
      const { done } = queue.shift()!
      if (queue.length === 0) this.#lanes.delete(lane)
      this.#awaitNext()
      done()
    })
  }
}
