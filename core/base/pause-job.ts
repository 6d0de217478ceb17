/**
 * Lets long jobs, such as a backup or the build of an index, finish in an application that keeps its event loop busy.
 *
 * Such a job works in short steps, and pauses after each. If every pause took a pass of the event loop, and the
 * application took 100 ms of each pass, a job of 5,000 steps would take over 8 minutes. So jobs earn time by waiting:
 * after a pause of 100 ms, their pauses end at once for the next 25 ms (`catchUpMs`). An idle event loop comes back at
 * once, so there every pause yields.
 *
 * All jobs on one clock share the earned time, so more jobs do not block the application for longer.
 */
import { catchUpMs } from './catch-up.ts'

/** The part of a `Clock` that a pause needs. */
interface LoopClock {
  monotonicMs(): number
  soon(run: () => void): void
}

/** A shorter wait earns nothing. */
const MIN_WAITED_MS = 2

/** When the time ends that the jobs have earned for the current pass. There is no entry if they have earned none. */
const earnedUntilMs = new WeakMap<LoopClock, number>()

/** Yields to the event loop between two steps of a job, unless earned time is left. Never rejects. */
export function pauseJob(clock: LoopClock): Promise<void> {
  const pausedMs = clock.monotonicMs()
  if (pausedMs < (earnedUntilMs.get(clock) ?? -Infinity)) return Promise.resolve()
  return new Promise((resolve) =>
    clock.soon(() => {
      earn(clock, pausedMs)
      resolve()
    }),
  )
}

/** Grants the time for this pass, unless another job has earned it already. */
function earn(clock: LoopClock, pausedMs: number): void {
  const nowMs = clock.monotonicMs()
  const waitedMs = nowMs - pausedMs
  if (waitedMs < MIN_WAITED_MS || earnedUntilMs.has(clock)) return
  earnedUntilMs.set(clock, nowMs + catchUpMs(waitedMs))
  clock.soon(() => earnedUntilMs.delete(clock))
}
