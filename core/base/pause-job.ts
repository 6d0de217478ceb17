/**
 * Lets long jobs, such as a backup or the build of an index, finish in an application that keeps its event loop busy.
 *
 * Such a job works in short steps, and pauses after each. If every pause took a pass of the event loop, and the
 * application took 100 ms of each pass, a job of 5,000 steps would take over 8 minutes. So jobs earn time by waiting:
 * after a pause of 100 ms, their pauses end at once for the next 25 ms (`catchUpMs`). An idle event loop comes back at
 * once, so there every pause yields.
 *
 * All jobs on one clock share the earned time, so more jobs do not block the application for longer. Watches and
 * subscriptions share it too. They meet several limits in a row, and must pass all of them in the same pass.
 */
import { catchUpMs } from './catch-up.ts'

/** The part of a `Clock` that a pause needs. */
interface LoopClock {
  monotonicMs(): number
  soon(run: () => void): void
}

/** A shorter wait earns nothing. */
const MIN_WAITED_MS = 2

/** The time that the jobs have earned for the current pass. There is no entry if they have earned none. */
const earnedTimes = new WeakMap<LoopClock, { readonly fromMs: number; readonly untilMs: number }>()

/** Whether work may go on without yielding, although its own slice of time is used up. */
export const hasEarnedTime = (clock: LoopClock): boolean =>
  clock.monotonicMs() < (earnedTimes.get(clock)?.untilMs ?? -Infinity)

/** Yields to the event loop between two steps of a job, unless earned time is left. Never rejects. */
export function pauseJob(clock: LoopClock): Promise<void> {
  if (hasEarnedTime(clock)) return Promise.resolve()
  const pausedMs = clock.monotonicMs()
  return new Promise((resolve) =>
    clock.soon(() => {
      earnTime(clock, pausedMs)
      resolve()
    }),
  )
}

/** Grants the time for this pass to work that has waited since `pausedMs`, unless other work has earned it meanwhile. */
export function earnTime(clock: LoopClock, pausedMs: number): void {
  const nowMs = clock.monotonicMs()
  const waitedMs = nowMs - pausedMs
  const isEarnedAlready = (earnedTimes.get(clock)?.fromMs ?? -Infinity) > pausedMs
  if (waitedMs < MIN_WAITED_MS || isEarnedAlready) return
  const earnedTime = { fromMs: nowMs, untilMs: nowMs + catchUpMs(waitedMs) }
  earnedTimes.set(clock, earnedTime)
  clock.soon(() => {
    if (earnedTimes.get(clock) === earnedTime) earnedTimes.delete(clock)
  })
}
