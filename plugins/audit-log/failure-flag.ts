/**
 * Records in the store that this node cannot write its log. If the process ends in that state, the entries in its
 * memory are lost, and the files do not show it. The next run therefore logs since when entries may be missing.
 */
import type { Context } from '../../core/plugin.ts'
import type { Trouble } from './writer/log-queue.ts'

const PREFIX = 'unwritten/'

/** A previous run that ended while the log could not be written. */
export interface Interrupted {
  /** When the trouble started, as ISO 8601. */
  readonly since: string
  readonly reason: string
}

export class TroubleMark {
  readonly #space: Context['space']
  readonly #key: string
  readonly #report: (run: Interrupted) => Promise<void>
  #isSet: boolean | undefined
  #last: Promise<void> = Promise.resolve()

  /** @param report resolves when the entry is written, or cannot be written now. */
  constructor({ space, node }: Pick<Context, 'space' | 'node'>, report: (run: Interrupted) => Promise<void>) {
    this.#space = space
    this.#key = PREFIX + node.id
    this.#report = report
  }

  /** Rejects if the store does not respond; the caller then has to try again. */
  set(trouble: Trouble | undefined): Promise<void> {
    const next = (): Promise<void> => this.#set(trouble)
    return (this.#last = this.#last.then(next, next))
  }

  async #set(trouble: Trouble | undefined): Promise<void> {
    if (this.#isSet === undefined) {
      const left = await this.#space.get<Interrupted>(this.#key)
      if (left !== undefined) await this.#report(left)
      this.#isSet = left !== undefined
    }
    if (this.#isSet === (trouble !== undefined)) return
    if (trouble === undefined) await this.#space.delete(this.#key)
    else {
      const { since, message: reason } = trouble
      await this.#space.put(this.#key, { since: new Date(since).toISOString(), reason } satisfies Interrupted)
    }
    this.#isSet = trouble !== undefined
  }
}
