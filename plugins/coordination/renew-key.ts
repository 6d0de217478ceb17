/** Renews the key of a lock or a run, and never a later key of the same name. */
import { type CallOptions, ConcordError, type Guard, type Store } from '../../engine/plugin.ts'

/**
 * Sets the TTL again, in seconds. Returns false, and changes nothing, if the key is gone or has been created again.
 *
 * It uses a guard, and not the key's revision. An earlier attempt that has timed out may still change that revision,
 * and this one would then need a second trip through the log.
 */
export async function renewKey(
  store: Store,
  guard: Guard,
  ttl: number,
  options?: CallOptions,
): Promise<boolean> {
  try {
    return (await store.touch(guard.key, ttl, { ...options, guard })).touched
  } catch (error) {
    if (isFailureOf(guard, error)) return false
    throw error
  }
}

/** Whether this guard has failed, and not another one that the caller has put on its store. */
export const isFailureOf = ({ key, createRevision }: Guard, error: unknown): boolean =>
  ConcordError.is(error) &&
  error.code === 'GUARD_FAILED' &&
  error.details?.['key'] === key &&
  error.details['createRevision'] === createRevision
