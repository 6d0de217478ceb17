/**
 * Delays the results of calls that may write until plugins have finished work that must precede them: see
 * `Context.holdAnswers`.
 */

/** Resolves when the result of a call may be returned. Never rejects. */
export type Hold = () => Promise<void>

export type HoldAnswer = <R>(result: Promise<R>) => Promise<R>

/** Combines the holds of all plugins; undefined if there are none. */
export function holdingAnswers(holds: readonly Hold[]): HoldAnswer | undefined {
  if (holds.length === 0) return undefined
  return async (result) => {
    try {
      return await result
    } finally {
      await Promise.all(holds.map((hold) => hold()))
    }
  }
}
