/** Writes that overwrite each other, by name. They run one at a time, and of those that wait only the latest runs. */

interface Turn {
  /** Undefined once it has begun. */
  write: (() => Promise<undefined>) | undefined
  readonly done: Promise<undefined>
}

export class LatestWrites {
  readonly #lastTurns = new Map<string, Turn>()

  /** Settles like `write`, or like the later write that has run in its place. */
  run(name: string, write: () => Promise<undefined>): Promise<undefined> {
    const last = this.#lastTurns.get(name)
    if (last?.write !== undefined) return Object.assign(last, { write }).done
    const begin = (): Promise<undefined> => {
      const written = turn.write!()
      turn.write = undefined
      return written.finally(() => this.#lastTurns.get(name) === turn && this.#lastTurns.delete(name))
    }
    const turn: Turn = { write, done: Promise.resolve(last?.done).then(begin, begin) }
    this.#lastTurns.set(name, turn)
    return turn.done
  }
}
