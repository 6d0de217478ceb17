/** Errors that locks and elections share. */
import { ConcordError } from '../../../core/plugin.ts'

export const KEY_GONE = 'its key has expired, was deleted, or was replaced by a restore'

export const lockLost = (name: string, why: string, cause?: unknown): ConcordError =>
  new ConcordError('LOCK_LOST', `the lock ${JSON.stringify(name)} is lost: ${why}`, {
    cause,
    details: { name },
  })
