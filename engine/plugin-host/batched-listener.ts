/**
 * Calls a listener a moment after its events, with many at a time. When a log entry has been applied, its callers wait
 * to continue. Once they have, and their next writes are on the way to the disk, the node has time for listeners.
 */
import type { Clock } from '../ports.ts'
import type { TimedListener } from '../../core/telemetry.ts'

/** Maximum number of events that wait. */
const MAX_WAITING = 1024

export class BatchedListener<P> {
  readonly #listener: TimedListener<P>
  readonly #clock: Pick<Clock, 'soon'>
  /** The events, as they were emitted together. */
  #waiting: (readonly P[])[] = []
  #count = 0

  constructor(listener: TimedListener<P>, clock: Pick<Clock, 'soon'>) {
    this.#listener = listener
    this.#clock = clock
  }

  readonly listen: TimedListener<P> = (payloads, atMs) => {
    if (payloads.length === 0) return atMs
    // Twice, because the node sends the next writes to the disk in the following pass of the event loop.
    if (this.#waiting.length === 0) this.#clock.soon(() => this.#clock.soon(this.catchUp))
    this.#waiting.push(payloads)
    this.#count += payloads.length
    if (this.#count < MAX_WAITING) return atMs
    this.catchUp()
    return NaN
  }

  /** Calls the listener for all events that wait. */
  readonly catchUp = (): void => {
    const waiting = this.#waiting
    if (waiting.length === 0) return
    this.#waiting = []
    this.#count = 0
    // In one call, because the running time of each call is checked: all of these delay the event loop together.
    this.#listener(waiting.length === 1 ? waiting[0]! : ([] as P[]).concat(...waiting), NaN)
  }
}
