/**
 * Keeps a wrong date from making things look old enough to delete. A machine may start with its clock a year ahead, and
 * nothing can tell that from a year in which it was off. So an age counts only the time for which there is evidence:
 * the dates of the things themselves, such as one backup for each day. A long gap between two dates is a "jump", and
 * does not count.
 *
 * The audit log's thread loads this file, so it must import only types.
 */
import type { Clock } from '../../core/base/time.ts'

const DAY_MS = 86_400_000
/** A longer gap between two dates is always a jump. The limit has a day to spare for weekly events. */
export const MAX_GAP_MS = 8 * DAY_MS
/**
 * Only this many jumps, the latest ones, count as nothing. Each earlier jump counts, up to `MAX_GAP_MS`. Otherwise
 * monthly backups would never age.
 */
const DOUBTED_JUMPS = 3

/**
 * Corrects the dates that their order shows to be wrong. A date in the future becomes that of the next thing, and a date
 * before that of an earlier thing becomes the earlier thing's date. So at the time 9, `[5, 99, 7, 1]` gives
 * `[5, 7, 7, 7]`.
 *
 * @param timesMs in the order in which the things really happened.
 */
export function plausibleTimes(timesMs: readonly number[], nowMs: number): number[] {
  const times = [...timesMs]
  for (let at = times.length - 1; at >= 0; at--)
    if (!(times[at]! <= nowMs)) times[at] = times[at + 1] ?? nowMs
  for (let at = 1; at < times.length; at++) times[at] = Math.max(times[at]!, times[at - 1]!)
  return times
}

/**
 * Maps each of these times, which may be in any order, to its age in ms without the jumps.
 *
 * @param runningMs how long the caller has run without a jump of the date. That time has certainly passed.
 * @param harmlessGapMs a longer gap is a jump too. Pass a gap that cannot by itself make a new thing expire.
 */
export function provenAges(
  timesMs: readonly number[],
  nowMs: number,
  runningMs = 0,
  harmlessGapMs = MAX_GAP_MS,
): Map<number, number> {
  const ages = new Map<number, number>()
  let [laterMs, ageMs, jumps] = [nowMs - runningMs, runningMs, 0]
  for (const timeMs of timesMs.toSorted((a, b) => b - a)) {
    const gapMs = Math.max(0, laterMs - timeMs)
    const isJump = gapMs > Math.min(harmlessGapMs, MAX_GAP_MS)
    if (isJump) jumps++
    if (!isJump || jumps > DOUBTED_JUMPS) ageMs += Math.min(gapMs, MAX_GAP_MS)
    laterMs -= gapMs
    ages.set(timeMs, Math.min(ageMs, Math.max(0, nowMs - timeMs)))
  }
  return ages
}

/** While a process runs, the monotonic clock shows even a small jump of the date. */
const MAX_DRIFT_MS = 3_600_000

/** Measures `runningMs` for `provenAges`. */
export class SteadyTime {
  readonly #clock: Pick<Clock, 'wallMs' | 'monotonicMs'>
  #sinceMs = 0
  /** The wall clock minus the monotonic clock at `#sinceMs`. */
  #offsetMs = Infinity

  constructor(clock: Pick<Clock, 'wallMs' | 'monotonicMs'>) {
    this.#clock = clock
    this.elapsedMs()
  }

  /** Returns the time since the construction, or since a call has found that the date has jumped. */
  elapsedMs(): number {
    const nowMs = this.#clock.monotonicMs()
    const offsetMs = this.#clock.wallMs() - nowMs
    if (Math.abs(offsetMs - this.#offsetMs) > MAX_DRIFT_MS)
      [this.#sinceMs, this.#offsetMs] = [nowMs, offsetMs]
    return nowMs - this.#sinceMs
  }
}
