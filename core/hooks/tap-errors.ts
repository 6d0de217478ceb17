/** Recognizes the errors that plugins which change values cause. Both kinds concern a value, not the node that reports them. */
import { ConcordError } from '../errors.ts'

/**
 * Whether a `read` tap has thrown this error, with any code. `details` has the `key` and the `revision` of the value.
 *
 * The calls that return many values react as follows:
 * - A watch ends with the error. If you resume it with `after: details.revision`, you also miss the other changes
 *   of that batch or transaction. To miss nothing, replace the value, and watch again with `snapshot: true`.
 * - A mirror keeps its keys, becomes stale, and tries to reload every few seconds. If its first load fails,
 *   `db.mirror` rejects.
 * - A page of `db.history` ends before the value, unless the error is `retryable`, and the next page fails. To skip
 *   the value, continue with `before: details.revision`.
 *
 * You can still get rid of the value with `put`, `delete`, `revert` or a restore.
 */
export const isFromReadTap = (
  error: unknown,
): error is ConcordError & { readonly details: { readonly key: string; readonly revision: number } } =>
  ConcordError.is(error) && error.details?.['hook'] === 'read'

/**
 * Whether a call was refused because a plugin transforms the value, for example by encrypting it. Indexes, slices and
 * `increment` work directly on the stored value. `details.plugin` names the plugin.
 *
 * Other `UNSUPPORTED` errors may end with an upgrade, or at another node; this one does not.
 *
 * To decide, Concord tests whether the plugin's `read` hook undoes what its `write` hook has changed. It assumes a
 * transformation if the `read` hook throws, or reads `actor`, `caller`, `credential`, `operation`, `options` or
 * `plugin` from the request.
 */
export function isTransformRefusal(error: unknown): boolean {
  if (!ConcordError.is(error) || error.code !== 'UNSUPPORTED') return false
  const { details = {} } = error
  return 'plugin' in details && ('key' in details || 'index' in details)
}
