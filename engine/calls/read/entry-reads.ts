/**
 * `get` and `getMany` for a gateway that returns revisions along with the values, for example in headers. Its clients asked for
 * a `get`, so hooks, metrics, traces and the audit log must see one, and not a `getEntry` or a transaction.
 */
import type { Store } from '../../api/store.ts'
import type { Entry, Key, ReadOptions } from '../../../core/api/types.ts'

/** In the global registry, because a plugin may import another copy of this package. */
const AS_ENTRIES = Symbol.for('concord.asEntries')

function asEntries(options: ReadOptions | undefined): ReadOptions {
  // An assignment is faster than a computed key after a spread.
  const marked: ReadOptions & { [AS_ENTRIES]?: true } = { ...options }
  marked[AS_ENTRIES] = true
  return marked
}

/** Whether one of the functions below has made these options. */
export const wantsEntries = (options: object): boolean => AS_ENTRIES in options

/** Like `store.getEntry`, but authorized and reported as `get`. Only for a store of this node. */
export const getAsEntry = (store: Store, key: Key, options?: ReadOptions): Promise<Entry | undefined> =>
  store.get<Entry>(key, asEntries(options))

/**
 * The entries of these keys at one revision, authorized and reported as `getMany`. Like a transaction it is linearizable, even
 * if the default consistency is `eventual`. Only for a store of this node.
 */
export const getManyAsEntries = (
  store: Store,
  keys: readonly Key[],
  options?: ReadOptions,
): Promise<(Entry | undefined)[]> => store.getMany<Entry>(keys, asEntries(options))
