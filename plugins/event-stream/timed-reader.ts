/** Waits for the next record of an iterator, with a timeout. One timer serves all records of a reader. */
import type { BufferedIterator, Clock, Timer } from '../../engine/plugin.ts'

export class TimedReader<T> {
  readonly #iterator: BufferedIterator<T>
  readonly #clock: Clock
  #wake: (() => void) | undefined
  #timer: Timer
  /** When the timer fires. */
  #timerMs = Infinity

  constructor(iterator: BufferedIterator<T>, clock: Clock) {
    this.#iterator = iterator
    this.#clock = clock
  }

  /** The next record, or undefined if there is none by `untilMs` in monotonic time. Rejects like the iterator. */
  async next(untilMs: number): Promise<IteratorResult<T> | undefined> {
    for (;;) {
      const value = this.#iterator.take()
      if (value !== undefined) return { done: false, value }
      if (this.#clock.monotonicMs() >= untilMs) return undefined
      const { promise, resolve } = Promise.withResolvers<void>()
      if (this.whenMore(resolve, untilMs) === undefined) return this.#iterator.next()
      await promise
    }
  }

  /** Like `whenMore` of the iterator, but also calls `fn` at `untilMs`. Only one wait at a time. */
  whenMore(fn: () => void, untilMs: number): (() => void) | undefined {
    if (this.#iterator.whenMore(this.#wakeUp) === undefined) return undefined
    this.#wake = fn
    if (untilMs < this.#timerMs) this.#arm(untilMs)
    return this.#cancelWait
  }

  readonly #wakeUp = (): void => this.#cancelWait()?.()

  /** Cancels the wait, and returns its callback. */
  readonly #cancelWait = (): (() => void) | undefined => {
    const wake = this.#wake
    this.#wake = undefined
    return wake
  }

  /** Closes the iterator and the timer; a waiting caller continues, and finds the end. */
  close(): void {
    this.#clock.cancel(this.#timer)
    this.#iterator.return?.().catch(() => undefined)
    this.#wakeUp()
  }

  #arm(untilMs: number): void {
    this.#clock.cancel(this.#timer)
    this.#timerMs = untilMs
    // A node also reads ahead for its clients. If a caller waits, its stream keeps the process alive.
    this.#timer = this.#clock.after(
      Math.max(0, untilMs - this.#clock.monotonicMs()),
      () => {
        this.#timerMs = Infinity
        this.#wakeUp()
      },
      { keepAlive: false },
    )
  }
}
