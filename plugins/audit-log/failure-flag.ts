/**
 * Records in the store that this node cannot write its log. If the process ends in that state, the entries in its
 * memory are lost, and the files do not show it. The next run therefore logs since when entries may be missing.
 */
import type { Context } from '../../engine/plugin.ts'
import type { LogIdentity } from './identity.ts'
import type { WriteFailure } from './writer/log-queue.ts'

/** Followed by the name of the node. On PostgreSQL, a `/` and the id of the log follow, or its place if it has no id. */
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
  /** The keys that a previous run may have set, and that this run has not looked at yet. */
  readonly #unchecked: Set<string>
  readonly #report: (run: InterruptedRun) => Promise<void>
  #isSet = false
  #last: Promise<void> = Promise.resolve()

  /** @param report resolves when the entry is written, or cannot be written now. */
  constructor(
    { space, node }: Pick<Context, 'space' | 'node'>,
    identity: LogIdentity | undefined,
    report: (run: InterruptedRun) => Promise<void>,
  ) {
    this.#space = space
    const keyOf = (log?: string): string => FAILURE_FLAGS + node.id + (log === undefined ? '' : `/${log}`)
    this.#key = keyOf(identity?.id ?? identity?.place)
    // COMPAT(data, 9ecd9075): on PostgreSQL too, the key had only the name of the node.
    this.#unchecked = new Set([keyOf(), keyOf(identity?.place), this.#key])
    this.#report = report
  }

  /** Rejects if the store does not respond; the caller then has to try again. */
  set(failure: WriteFailure | undefined): Promise<void> {
    const next = (): Promise<void> => this.#set(failure)
    return (this.#last = this.#last.then(next, next))
  }

  async #set(failure: WriteFailure | undefined): Promise<void> {
    for (const key of this.#unchecked) {
      const left = await this.#space.get<InterruptedRun>(key)
      if (left !== undefined) await this.#report(left)
      this.#unchecked.delete(key)
      if (key === this.#key) this.#isSet = left !== undefined
      else if (left !== undefined) await this.#space.delete(key)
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
