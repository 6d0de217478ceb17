/** Tells the caller of a failed operation whether it is safe to call again. */
import { AbortError, ConcordError, messageOf } from '../../../core/errors.ts'
import type { Registered } from './operation-calls.ts'

/**
 * Converts a failure of `run` into the error for the caller. Above all it decides the error's `outcome`. With
 * `not-applied`, the call has changed nothing. With `unknown`, it may have taken effect, so a retry could apply it
 * twice.
 *
 * - A `ConcordError` is normally passed on unchanged. But if the operation may write, the outcome becomes `unknown`
 *   when `run` has already written something, when the call timed out, or when the node stopped. For example, if the
 *   first of two puts succeeds and the second is refused, the call as a whole has taken effect in part.
 * - An `AbortError` gets the outcome `unknown` if the operation may write.
 * - Any other error is a fault of the plugin, and becomes `PLUGIN_FAILED`. Its outcome is `unknown` if the operation
 *   may write.
 *
 * @param hasChanged whether `run` has written something, or may have.
 */
export function toCallerError(
  { plugin, name, operation }: Registered,
  error: unknown,
  hasChanged: boolean,
): ConcordError | AbortError {
  const mayWrite = operation.effect !== 'read'
  if (error instanceof AbortError) return mayWrite ? new AbortError(error.cause, 'unknown') : error
  if (!ConcordError.is(error)) {
    const text = `plugin "${plugin}": ${name} failed: ${messageOf(error)}`
    const outcome = mayWrite ? 'unknown' : 'not-applied'
    return new ConcordError('PLUGIN_FAILED', text, {
      outcome,
      cause: error,
      details: { plugin, operation: name },
    })
  }
  const isGivenUp = error.code === 'TIMEOUT' || error.code === 'STOPPED'
  if (!mayWrite || error.outcome === 'unknown' || !(hasChanged || isGivenUp)) return error
  const { code, message, details } = error
  const text = `${message}; ${name} may have taken effect, or a part of it`
  return new ConcordError(code, text, { outcome: 'unknown', details, cause: error })
}
