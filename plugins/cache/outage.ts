/** Lets the callers of one store go on without the cache while the store does not answer. */
import { codesOf } from '../../core/base/temporary-errors.ts'
import { type Clock, ConcordError, withDeadline } from '../../core/plugin.ts'

/** An outage begins after two such periods without any answer. One could be a pause of this process. */
const SILENCE_MS = 500
/** How long the one caller waits whose call tests the store during an outage. */
const PROBE_MS = 100

const UNAVAILABLE = codesOf([
  'noLeader',
  'overloaded',
  'connectionLost',
  'timedOut',
  'nodeUnavailable',
  'storageUnavailable',
])

export const isUnavailable = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && UNAVAILABLE.has(error.code)

export class Outage {
  readonly #clock: Clock
  #isOn = false
  #pending = 0
  #answers = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The result of `call`; undefined if the store is unavailable or silent. Other errors are passed on. */
  async attempt<R>(call: () => Promise<R>): Promise<R | undefined> {
    if (this.#isOn && this.#pending > 0) return undefined
    const waitMs = this.#isOn ? PROBE_MS / 2 : SILENCE_MS
    const result = this.#follow(call())
    for (let silences = 0; silences < 2;) {
      const answers = this.#answers
      const found = await withDeadline(this.#clock, waitMs, result, () => null)
      if (found !== null) return found
      // A store that answers others is only busy, and loading instead would add to the load.
      silences = answers === this.#answers ? silences + 1 : 0
    }
    this.#isOn = true
    return undefined
  }

  async #follow<R>(call: Promise<R>): Promise<R | undefined> {
    this.#pending++
    try {
      const result = await call
      this.#answers++
      this.#isOn = false
      return result
    } catch (error) {
      if (!isUnavailable(error)) throw error
      return undefined
    } finally {
      this.#pending--
    }
  }
}
