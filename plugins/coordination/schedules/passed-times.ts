/** The planned times that have passed on a process's clock, and that it has not yet added to the record. */
import type { Timetable } from '../../../engine/plugin.ts'

/** Limits the work after a long outage or a jump of the clock: each planned time costs a computation in its time zone. */
export const MAX_COUNTED = 1000

/** Computes each time once, however often a process tries to add it during an outage. */
export class PassedTimes {
  readonly #timetable: Timetable
  readonly #limit: number
  #times: number[] = []
  #afterMs = Infinity
  #untilMs = -Infinity

  constructor(timetable: Timetable, backlog: number) {
    this.#timetable = timetable
    this.#limit = backlog + MAX_COUNTED
  }

  /** The latest times after `afterMs` and until `untilMs`, oldest first. */
  between(afterMs: number, untilMs: number): readonly number[] {
    // The clock may have been set back.
    const continues = afterMs >= this.#afterMs && untilMs >= this.#untilMs
    const cachedTimes = continues ? this.#times.filter((time) => time > afterMs) : []
    const fromMs = continues ? Math.max(afterMs, this.#untilMs) : afterMs
    this.#times = [...cachedTimes, ...latestTimes(this.#timetable, fromMs, untilMs, this.#limit)].slice(
      -this.#limit,
    )
    this.#afterMs = afterMs
    this.#untilMs = untilMs
    return this.#times
  }
}

/** The last `limit` planned times after `afterMs` and until `untilMs`, oldest first. */
export function latestTimes(timetable: Timetable, afterMs: number, untilMs: number, limit: number): number[] {
  let times: number[] = []
  // In stretches of growing length, backwards from the end.
  for (let toMs = untilMs, spanMs = 60_000; toMs > afterMs && times.length < limit; spanMs *= 2) {
    const fromMs = Math.max(afterMs, toMs - spanMs)
    const stretchTimes = timetable.between(fromMs, toMs, limit + 1)
    if (stretchTimes.length > limit) spanMs /= 8
    else [times, toMs] = [[...stretchTimes, ...times], fromMs]
  }
  return times.slice(-limit)
}
