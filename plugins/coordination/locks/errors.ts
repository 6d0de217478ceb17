/** Errors that locks and elections share. */
import { ConcordError } from '../../../engine/plugin.ts'

export const KEY_GONE = 'its key has expired, was deleted, or was replaced by a restore'

export function lockLost(name: string, reason: string, cause?: unknown): ConcordError {
  const error = new ConcordError('LOCK_LOST', `the lock ${JSON.stringify(name)} is lost: ${reason}`, {
    cause,
    details: { name },
  })
  // Turns the stacks into text. The lock keeps this error, and an unread stack would keep the node that has failed.
  void error.stack
  if (ConcordError.is(cause)) void cause.stack
  return error
}
