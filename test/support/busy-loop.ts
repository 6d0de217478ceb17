/** An application that keeps its event loop busy, simulated on a stopped clock so that it costs no real time. */
import type { ManualClock } from './clock.ts'

/**
 * Runs `work` while each pass of the event loop takes `passMs` on the clock, and returns the number of passes.
 *
 * @param inEachPass what the application does in a pass.
 */
export async function passesOf(
  work: () => Promise<unknown>,
  clock: ManualClock,
  passMs: number,
  inEachPass?: (pass: number) => void,
): Promise<number> {
  let passes = 0
  const runPass = (): void => {
    inEachPass?.(passes)
    passes++
    clock.tick(passMs)
    next = setImmediate(runPass)
  }
  let next = setImmediate(runPass)
  try {
    await work()
    return passes
  } finally {
    clearImmediate(next)
  }
}
