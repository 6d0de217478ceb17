/**
 * Records in the store that this node cannot write its log. If the process ends in that state, the entries in its
 * memory are lost, and the files do not show it. The next run therefore logs since when entries may be missing.
 */
import type { Context } from '../../core/plugin.ts'
import type { WriteFailure } from './writer/log-queue.ts'

/** Followed by the name of the node. */
export const FAILURE_FLAGS = 'unwritten/'

/** A previous run that ended while the log could not be written. */
export interface InterruptedRun {
  /** When writing began to fail, as ISO 8601. */
  readonly since: string
  readonly reason: string
}

export class FailureFlag {
  readonly #space: Context['space']
  readonly #key: string
  readonly #report: (run: InterruptedRun) => Promise<void>
  #isSet: boolean | undefined
  #last: Promise<void> = Promise.resolve()

  /** @param report resolves when the entry is written, or cannot be written now. */
  constructor(
    { space, node }: Pick<Context, 'space' | 'node'>,
    report: (run: InterruptedRun) => Promise<void>,
  ) {
    this.#space = space
    this.#key = FAILURE_FLAGS + node.id
    this.#report = report
  }

  /** Rejects if the store does not respond; the caller then has to try again. */
  set(failure: WriteFailure | undefined): Promise<void> {
    const next = (): Promise<void> => this.#set(failure)
    return (this.#last = this.#last.then(next, next))
  }

  async #set(failure: WriteFailure | undefined): Promise<void> {
    if (this.#isSet === undefined) {
      const left = await this.#space.get<InterruptedRun>(this.#key)
      if (left !== undefined) await this.#report(left)
      this.#isSet = left !== undefined
    }
    if (this.#isSet === (failure !== undefined)) return
    if (failure === undefined) await this.#space.delete(this.#key)
    else {
      const { since, message: reason } = failure
      await this.#space.put(this.#key, {
        since: new Date(since).toISOString(),
        reason,
      } satisfies InterruptedRun)
    }
    this.#isSet = failure !== undefined
  }
}
