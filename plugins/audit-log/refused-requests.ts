/**
 * Entries for HTTP requests that were refused before they became calls, or for calls that a rate limit has refused. A client
 * can send any number of these at little cost to the node, so only the first ones of each second have their own entries, and the
 * rest share one.
 */
import type { Clock, TelemetryEvents, Timer } from '../../engine/plugin.ts'
import { OWN } from './writer/batch.ts'
import type { Recorder } from './recorder.ts'

const SECOND_MS = 1000
/** Maximum number of requests per second that have their own entries. */
const ENTRIES_PER_SECOND = 20

export class RefusedRequests {
  readonly #recorder: Pick<Recorder, 'add' | 'addTraced'>
  readonly #clock: Pick<Clock, 'monotonicMs' | 'after' | 'cancel'>
  #secondEndsMs = -Infinity
  #entries = 0
  #others = 0
  #timer: Timer | undefined

  constructor(
    recorder: Pick<Recorder, 'add' | 'addTraced'>,
    clock: Pick<Clock, 'monotonicMs' | 'after' | 'cancel'>,
  ) {
    this.#recorder = recorder
    this.#clock = clock
  }

  add({ route, code, actor }: TelemetryEvents['request.refused']): void {
    if (!this.admit()) return
    const kind = { ...OWN, operation: route, code, outcome: 'not-applied', user: actor, via: 'plugin' }
    this.#recorder.addTraced(kind, undefined, undefined)
  }

  /** Counts a refusal. True if it may have an entry of its own. */
  admit(): boolean {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs >= this.#secondEndsMs) {
      this.flush()
      this.#secondEndsMs = nowMs + SECOND_MS
      this.#entries = 0
    }
    if (this.#entries === ENTRIES_PER_SECOND) {
      this.#others++
      this.#timer ??= this.#clock.after(this.#secondEndsMs - nowMs, () => this.flush())
      return false
    }
    this.#entries++
    return true
  }

  /** Writes the shared entry, with the number of requests that have no entry of their own. */
  flush(): void {
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
    if (this.#others === 0) return
    const metadata = `{"count":${this.#others}}`
    this.#others = 0
    this.#recorder.add({ ...OWN, operation: 'audit.refused' }, undefined, { metadata })
  }
}
