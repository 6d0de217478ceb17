/** Limits the share of the time that a node spends on making recent backups. */
import type { Clock } from '../../../core/plugin.ts'

/** Each ms of work uses up this many ms of time. */
const TIME_PER_WORK = 20
/** Up to this much unused time is saved, so that one slow backup of a small store, such as the first, delays no other. */
const MAX_SAVED_MS = 10_000

export class Pace {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  /** The earliest start of the next backup, on the monotonic clock. */
  nextMs = -Infinity

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock
  }

  /** Passes the bytes of a file on, and postpones `nextMs` for the work of making them, also if that fails. */
  async *measure(file: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    const [startedMs, before] = [this.#clock.monotonicMs(), process.cpuUsage()]
    try {
      yield* file
    } finally {
      // Both overestimate: the elapsed time includes waits for the disk or a core, and the CPU time includes other threads.
      const { user, system } = process.cpuUsage(before)
      const workMs = Math.min(this.#clock.monotonicMs() - startedMs, (user + system) / 1000)
      this.nextMs = Math.max(this.nextMs, startedMs - MAX_SAVED_MS) + TIME_PER_WORK * workMs
    }
  }
}
