/** Limits the share of the time that a node spends on making recent backups. */
import type { Clock } from '../../../engine/plugin.ts'

/** Each millisecond of work postpones the next backup by this many milliseconds. */
const TIME_PER_WORK = 20
/** Up to this much unused time is saved, so that one slow backup of a small store, such as the first, delays no other. */
const MAX_SAVED_MS = 10_000

/** Estimated time to back up one MB of small values on a slow core, in ms. The time of zstd doubles about every two levels. */
const workPerMegabyte = (level: number): number => 30 + 4 * 2 ** (level / 2)

export class Pace {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #maxMsPerByte: number
  /** The earliest start of the next backup, on the monotonic clock. */
  nextMs = -Infinity

  /** @param level the compression level. */
  constructor(clock: Pick<Clock, 'monotonicMs'>, level: number) {
    this.#clock = clock
    this.#maxMsPerByte = workPerMegabyte(level) / 1e6
  }

  /**
   * Passes the bytes of a file on, and postpones `nextMs` for the work of making them, also if that fails.
   *
   * @param stateBytes returns how much of the state has gone into the file.
   */
  async *measure(
    file: AsyncIterable<Uint8Array>,
    stateBytes: () => number,
  ): AsyncGenerator<Uint8Array, void, undefined> {
    const [startedMs, before] = [this.#clock.monotonicMs(), process.cpuUsage()]
    try {
      yield* file
    } finally {
      // The elapsed time and the CPU time both include the work of a busy application, so the size of the state limits them.
      const { user, system } = process.cpuUsage(before)
      const workMs = Math.min(
        this.#clock.monotonicMs() - startedMs,
        (user + system) / 1000,
        stateBytes() * this.#maxMsPerByte,
      )
      this.nextMs = Math.max(this.nextMs, startedMs - MAX_SAVED_MS) + TIME_PER_WORK * workMs
    }
  }
}
