/** Holds the callback of the one consumer that waits for a stream, as in `BufferedIterator.whenMore`. */
export class Waiter {
  #callback: (() => void) | undefined

  get isWaiting(): boolean {
    return this.#callback !== undefined
  }

  /** Replaces the callback. Returns a function that cancels the wait. */
  wait(callback: () => void): () => void {
    this.#callback = callback
    return this.#cancel
  }

  /** Ends the wait, if there is one, and calls its callback synchronously. The callback may wait again. */
  readonly wake = (): void => {
    const callback = this.#callback
    this.#callback = undefined
    callback?.()
  }

  readonly #cancel = (): void => (this.#callback = undefined)
}
