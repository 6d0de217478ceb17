/**
 * Limits how many snapshots are read at the same time, the earliest first: after an import that has replaced the
 * whole history, all watches of a node need one at once. A snapshot occupies a slot only while its reader waits for a
 * page, so a reader that stops in the middle does not delay the others.
 */
/** Maximum number of snapshots that are read at the same time. */
const MAX_SNAPSHOTS = 4

interface Waiting {
  readonly order: number
  readonly go: () => void
}

export class SnapshotTurns {
  #begun = 0
  #running = 0
  /** In the order in which their snapshots began. */
  readonly #waiting: Waiting[] = []

  /** Returns a function for one snapshot that runs its work when a slot is free. */
  begin(): <T>(work: () => Promise<T>) => Promise<T> {
    const order = this.#begun++
    return async (work) => {
      if (this.#running < MAX_SNAPSHOTS) this.#running++
      else await this.#turn(order)
      try {
        return await work()
      } finally {
        this.#release()
      }
    }
  }

  #turn(order: number): Promise<void> {
    return new Promise((go) => {
      const before = this.#waiting.findLastIndex((other) => other.order < order)
      this.#waiting.splice(before + 1, 0, { order, go })
    })
  }

  #release(): void {
    const next = this.#waiting.shift()
    if (next === undefined) this.#running--
    else next.go()
  }
}
