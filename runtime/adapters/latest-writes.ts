/** Writes that overwrite each other, by name. They run one at a time, and of those that wait only the latest runs. */
import { ConcordError } from '../../core/errors.ts'

interface Waiting {
  readonly write: () => Promise<undefined>
  readonly resolve: (result: Promise<undefined>) => void
}

/** The most writes of one name that may wait. */
const MAX_WAITING = 4096

const isTooLarge = (error: unknown): boolean =>
  ConcordError.is(error) && (error.code === 'VALUE_TOO_LARGE' || error.code === 'MEMORY_FULL')

export class LatestWrites {
  readonly #queues = new Map<string, Waiting[][]>()

  /**
   * Settles like `write`, or like the later write that has run in its place. A write that `isSeparate` waits too, but
   * always runs itself.
   */
  run(name: string, write: Waiting['write'], isSeparate: boolean): Promise<undefined> {
    return new Promise((resolve) => {
      const groups = this.#queues.get(name) ?? []
      if (groups.reduce((sum, { length }) => sum + length, 0) >= MAX_WAITING)
        throw new ConcordError('OVERLOADED', `${MAX_WAITING} writes of one key are waiting; try again later`)
      if (isSeparate) groups.push([{ write, resolve }], [])
      else (groups.at(-1) ?? (groups[0] = [])).push({ write, resolve })
      if (!this.#queues.has(name)) void this.#drain(name, groups)
    })
  }

  async #drain(name: string, groups: Waiting[][]): Promise<void> {
    this.#queues.set(name, groups)
    for (let group = groups.shift(); group !== undefined; group = groups.shift()) {
      let shared: Promise<undefined> | undefined
      for (const { write, resolve } of group.toReversed()) {
        const result = shared ?? write()
        resolve(result)
        // If the value was too large, that of the write before it may still fit.
        if (!(await result.catch(isTooLarge))) shared = result
      }
    }
    this.#queues.delete(name)
  }
}
