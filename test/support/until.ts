// Taken at load time, so that `until` works in a test that mocks the timers.
const { setTimeout, clearTimeout } = globalThis

/** Far longer than any condition takes, also on the real clock: only a test that fails waits this long. */
const DEADLINE_MS = 60_000
const MAX_PAUSE_MS = 20

type Truthy<T> = Exclude<T, false | 0 | '' | null | undefined>

/**
 * Waits, on the clock of the tests, until `condition` returns or resolves to a truthy value, and resolves to that value.
 *
 * Rejects with the error of `condition` if it throws. Rejects with "timed out after 60000 ms waiting until `what`" at
 * the deadline, even if a call of `condition` is still pending.
 *
 * @example await until('the follower has the key', async () => (await follower.get('k')) === 1)
 */
export async function until<T>(
  what: string,
  condition: () => T | PromiseLike<T>,
  deadlineMs: number = DEADLINE_MS,
): Promise<Truthy<T>> {
  // Created here, so that its stack shows the caller.
  const error = new Error(`timed out after ${deadlineMs} ms waiting until ${what}`)
  const deadline = Promise.withResolvers<never>()
  const timer = setTimeout(() => deadline.reject(error), deadlineMs)
  try {
    for (let pauseMs = 1; ; pauseMs = Math.min(pauseMs + 1, MAX_PAUSE_MS)) {
      const value = await Promise.race([condition(), deadline.promise])
      if (value) return value as Truthy<T>
      await Promise.race([new Promise((resolve) => setTimeout(resolve, pauseMs)), deadline.promise])
    }
  } finally {
    clearTimeout(timer)
  }
}
