/** Limits how many jobs run at the same time. Its users bound the number that wait. */
export class Semaphore {
  readonly #permits: number
  /** The waiting jobs, by rank, then by arrival. Empty unless all permits are taken. */
  readonly #waiting: { readonly rank: number; readonly resume: () => void }[] = []
  /** Number of running jobs. */
  running = 0

  constructor(permits: number) {
    this.#permits = permits
  }

  /** Runs `job` when a permit is free. Of the waiting jobs, that of the lowest rank starts first. */
  async withPermit<R>(job: () => Promise<R>, rank = 0): Promise<R> {
    if (this.running < this.#permits) this.running++
    else {
      const at = this.#waiting.findLastIndex((waiter) => waiter.rank <= rank) + 1
      await new Promise<void>((resume) => this.#waiting.splice(at, 0, { rank, resume }))
    }
    try {
      return await job()
    } finally {
      const next = this.#waiting.shift()
      // The next job takes over the permit, so that no new call can overtake it.
      if (next === undefined) this.running--
      else next.resume()
    }
  }
}
