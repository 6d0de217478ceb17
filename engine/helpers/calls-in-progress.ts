/** Counts the calls of the application that `close` waits for, and refuses new ones from then on. */
export class CallsInProgress {
  size = 0
  #refusal: (() => Error) | undefined
  #idle: PromiseWithResolvers<void> | undefined

  /** From now on `admit` and `begin` throw this error. */
  refuse(refusal: () => Error): void {
    this.#refusal = refusal
  }

  get isRefusing(): boolean {
    return this.#refusal !== undefined
  }

  admit(): void {
    if (this.#refusal !== undefined) throw this.#refusal()
  }

  /** Starts a call that was admitted before it had to wait. */
  admitted<R>(start: () => R): R {
    const refusal = this.#refusal
    this.#refusal = undefined
    try {
      return start()
    } finally {
      this.#refusal ??= refusal
    }
  }

  /** Admits a call and counts it. `end` must follow, unless this throws. */
  begin(): void {
    this.admit()
    this.size++
  }

  end(): void {
    if (--this.size > 0) return
    this.#idle?.resolve()
    this.#idle = undefined
  }

  /** Resolves when no call is in progress. */
  async idle(): Promise<void> {
    if (this.size > 0) await (this.#idle ??= Promise.withResolvers()).promise
  }
}
