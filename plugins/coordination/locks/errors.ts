/** Errors that locks and elections share. */
import { ConcordError, type Store } from '../../../core/plugin.ts'

/** A node reports its status at once. */
const STATUS_MS = 250

export const KEY_GONE = 'its key has expired, was deleted, or was replaced by a restore'

export const lockLost = (name: string, why: string, cause?: unknown): ConcordError =>
  new ConcordError('LOCK_LOST', `the lock ${JSON.stringify(name)} is lost: ${why}`, {
    cause,
    details: { name },
  })

/**
 * An operation that waits for a leader until its deadline ends with `TIMEOUT`. Returns `NO_LEADER` in its place if the
 * node has none, as a call of the store would.
 */
export async function toCallerError(
  store: Store,
  token: string | undefined,
  error: unknown,
): Promise<unknown> {
  if (!ConcordError.is(error) || error.code !== 'TIMEOUT') return error
  const status = await store.status({ token, timeoutMs: STATUS_MS }).catch(() => undefined)
  if (status?.leader !== null) return error
  const text = 'the cluster has no leader: an election is in progress, or a majority is unreachable'
  return new ConcordError('NO_LEADER', text, { cause: error })
}
