/** For a call whose last error says that nothing was applied, although an earlier step may have taken effect. */
import { AbortError, ConcordError } from '../../core/errors.ts'

/**
 * Gives a `ConcordError` or `AbortError` the outcome `unknown`. A converted error is not retryable, because a retry
 * could have the effect twice.
 *
 * @param doubt is added to the message, and says what may have happened.
 */
export function inDoubt(error: unknown, doubt: string): unknown {
  if (error instanceof AbortError) return new AbortError(error.cause, 'unknown')
  if (!ConcordError.is(error) || error.outcome === 'unknown') return error
  const { code, message, details } = error
  const text = `${message}; ${doubt}`
  return new ConcordError(code, text, { outcome: 'unknown', retryable: false, details, cause: error })
}
