/** Tells the readers and searches that wait for the change log when there may be more to read. */
export class Listeners {
  readonly #listeners = new Set<() => void>()
  #isWakeScheduled = false

  /** Calls `listener` once, at the next wake. */
  add(listener: () => void): void {
    this.#listeners.add(listener)
  }

  remove(listener: () => void): void {
    this.#listeners.delete(listener)
  }

  /** Calls the listeners in a microtask, so that entries that are applied in one go wake them only once. */
  wake(): void {
    if (this.#listeners.size === 0 || this.#isWakeScheduled) return
    this.#isWakeScheduled = true
    void Promise.resolve().then(() => {
      this.#isWakeScheduled = false
      const listeners = [...this.#listeners]
      this.#listeners.clear()
      for (const listener of listeners) listener()
    })
  }
}
