/** Recognizes the errors that plugins which change values cause. Both kinds concern a value, not the node that reports them. */
import { ConcordError } from '../errors.ts'

/** Whether a `read` tap has thrown this error, with any code. `details` has the `key` and the `revision` of the value. */
export const isFromReadTap = (
  error: unknown,
): error is ConcordError & { readonly details: { readonly key: string; readonly revision: number } } =>
  ConcordError.is(error) && error.details?.['hook'] === 'read'

/**
 * Whether a call was refused because a plugin transforms the value, for example by encrypting it. Indexes, slices and
 * `increment` work directly on the stored value. `details.plugin` names the plugin.
 *
 * Other `UNSUPPORTED` errors may end with an upgrade, or at another node; this one does not.
 */
export function isTransformRefusal(error: unknown): boolean {
  if (!ConcordError.is(error) || error.code !== 'UNSUPPORTED') return false
  const { details = {} } = error
  return 'plugin' in details && ('key' in details || 'index' in details)
}
