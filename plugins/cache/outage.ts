/** Lets the callers of one store go on without the cache while the store does not answer. */
import { codesOf } from '../../core/base/temporary-errors.ts'
import { type Clock, ConcordError, type Timer } from '../../core/plugin.ts'

/** An outage begins after two such periods without any answer. One could be a pause of this process. */
const SILENCE_MS = 500
/** How long callers wait whose calls test the store during an outage. */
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
  /** Released together, so that they share their loads. */
  readonly #waiting = new Set<(result: undefined) => void>()
  #timer: Timer
  #isOn = false
  #pending = 0
  #answers = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The result of `call`; undefined if the store is unavailable or silent. Other errors are passed on. */
  attempt<R>(call: () => Promise<R>): Promise<R | undefined> {
    // Callers may join a test that has just begun.
    if (this.#isOn && this.#pending > 0 && this.#waiting.size === 0) return Promise.resolve(undefined)
    const { promise, resolve, reject } = Promise.withResolvers<R | undefined>()
    const result = call()
    this.#pending++
    if (this.#waiting.add(resolve).size === 1) this.#watch(0)
    const end = (): void => {
      this.#pending--
      this.#waiting.delete(resolve)
      if (this.#waiting.size === 0) this.#clock.cancel(this.#timer)
    }
    result.then(
      (found) => {
        end()
        this.#answers++
        this.#isOn = false
        resolve(found)
      },
      (error: unknown) => {
        end()
        // With a short deadline, calls fail before the silence shows.
        this.#isOn = isUnavailable(error)
        if (this.#isOn) resolve(undefined)
        else reject(error)
      },
    )
    return promise
  }

  #watch(silences: number): void {
    const answers = this.#answers
    this.#timer = this.#clock.after(this.#isOn ? PROBE_MS / 2 : SILENCE_MS, () => {
      // A store that answers others is only busy, and loading instead would add to the load.
      if (answers !== this.#answers) return this.#watch(0)
      if (silences === 0) return this.#watch(1)
      this.#isOn = true
      for (const release of this.#waiting) release(undefined)
      this.#waiting.clear()
    })
  }
}
