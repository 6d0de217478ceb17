/** Estimates whether an answer that waits for a slow link can still reach the client in time. */
import type { Clock } from '../../engine/ports.ts'
import type { LinkWindow } from '../protocol/link-window.ts'

/** An answer is judged only after this share of its time. Before that, too little is known of the link's speed. */
const MIN_WAITED_SHARE = 1 / 4
/** The estimated time is stretched by this factor, because an answer that arrives just too late wastes the link. */
const MARGIN = 1.25

const never = (): boolean => false

/**
 * Called when an answer begins to wait. Returns a function that tells whether the answer would arrive after `dueMs`,
 * even if it were sent at once. The link is busy for as long as the answer waits, so the bytes that the client confirms
 * meanwhile show its speed.
 *
 * @param window undefined if the connection is not paced. Nothing is known of its speed then.
 */
export function forecastLateness(
  window: LinkWindow | undefined,
  clock: Clock,
  bytes: number,
  dueMs: number,
): () => boolean {
  if (window === undefined || dueMs === Infinity) return never
  const sinceMs = clock.monotonicMs()
  const confirmedBefore = window.confirmedBytes
  return () => {
    const nowMs = clock.monotonicMs()
    const waitedMs = nowMs - sinceMs
    if (waitedMs <= (dueMs - sinceMs) * MIN_WAITED_SHARE) return false
    const bytesPerMs = (window.confirmedBytes - confirmedBefore) / waitedMs
    return nowMs + (MARGIN * (window.bytesInTransit + bytes)) / bytesPerMs > dueMs
  }
}
