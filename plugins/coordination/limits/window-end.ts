/**
 * Tells whether two answers of the store are about the same fixed window of a rate limit. permits.ts needs this,
 * because permits are void once their window has been reset. Windows have no ID, so only their ends can be compared.
 *
 * An answer says how long its window had left (`resetMs`) at some moment between request and answer. So it places the
 * end in a range. For example, a write that is sent at 100 ms and answered at 110 ms with `resetMs: 500` places the end
 * between 600 and 610 ms. All times are on the monotonic clock.
 */
import type { LimitResult } from './types.ts'

/** The safety margin for durations: `ms` for rounding, and `share` for clocks that run at slightly different speeds. */
const TOLERANCE = { ms: 2, share: 0.001 }

/** The store's answer to a write. The store counted the units at some moment between `askedMs` and `answeredMs`. */
export interface Answer {
  readonly result: LimitResult
  readonly askedMs: number
  readonly answeredMs: number
}

/** Subtracts the safety margin from a duration. */
export const shortened = (durationMs: number): number => durationMs * (1 - TOLERANCE.share) - TOLERANCE.ms

const earliestEndMs = ({ askedMs, result }: Answer): number => askedMs + result.resetMs
const latestEndMs = ({ answeredMs, result }: Answer): number => answeredMs + result.resetMs
const toleranceMs = (earlier: Answer, later: Answer): number =>
  TOLERANCE.ms + (later.answeredMs - earlier.askedMs) * TOLERANCE.share

/** Whether the window of `earlier` cannot have ended yet, and the ranges for the two ends overlap. */
export function hasSameEnd(earlier: Answer, later: Answer): boolean {
  const mayHaveEnded = later.answeredMs >= earlier.askedMs + shortened(earlier.result.resetMs)
  const endsLater = earliestEndMs(later) > latestEndMs(earlier) + toleranceMs(earlier, later)
  const endsSooner = latestEndMs(later) < earliestEndMs(earlier) - toleranceMs(earlier, later)
  return !mayHaveEnded && !endsLater && !endsSooner
}

/**
 * Whether the window of `later` may have begun after the write `earlier` was sent. `hasSameEnd` can overlook such a new
 * window: if a reset came 1 ms after the old window began, the end moves by only 1 ms, which is within the tolerance.
 */
export function mayHaveBegunSince(earlier: Answer, later: Answer, windowMs: number): boolean {
  // The beginning is unknown for a counter that had more than a whole window left.
  if (earlier.result.resetMs > windowMs) return false
  return latestEndMs(later) - windowMs >= earlier.askedMs - toleranceMs(earlier, later)
}
