import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../../support/until.ts'

const MAX_PAUSE_MS = 400

/**
 * Like `until`, for a condition that is costly to check, such as a query to another program, and that stays true once it is.
 * The pauses grow with the wait, and so prolong it by about a third at most.
 */
export function poll<T>(
  what: string,
  condition: () => T | PromiseLike<T>,
  deadlineMs?: number,
): ReturnType<typeof until<T>> {
  const beganMs = performance.now()
  const paced = async (): Promise<T> => {
    const value = await condition()
    if (!value) await sleep(Math.min((performance.now() - beganMs) / 3, MAX_PAUSE_MS))
    return value
  }
  return until<T>(what, paced, deadlineMs)
}
