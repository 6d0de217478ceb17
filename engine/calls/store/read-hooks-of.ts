/** The `read` taps of a store, for code that has stored values and is not an operation. */
import type { Store } from '../../api/store.ts'
import type { Key, Revision } from '../../../core/api/types.ts'
import { READ_HOOKS } from './internal.ts'

/** Returns the value after the `read` taps. Throws their errors, and those that refuse a `get` of the key. */
export type ReadHooks = (stored: {
  readonly key: Key
  readonly revision: Revision
  readonly value: unknown
}) => unknown

/**
 * A function that turns a stored value, as `ctx.changes`, `hooks.applied` and backups have it, into what `store.get` would
 * return. Undefined for a client, whose taps run in another process or thread. An operation has `call.afterReadHooks`.
 */
export const readHooksOf = (store: Store): ReadHooks | undefined =>
  (store as { readonly [READ_HOOKS]?: () => ReadHooks })[READ_HOOKS]?.()
