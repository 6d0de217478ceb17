/** `db.indexes`. With auth on, its calls need the permission `admin`. */
import type { CallOptions, GuardedOptions, WriteOptions } from '../../../engine/plugin.ts'
import type { NewIndex } from './definition.ts'

/** An index and its state. */
export interface IndexInfo {
  /** The name that the index was given when it was created. */
  readonly name: string
  /** The index covers only the keys that start with this prefix. */
  readonly prefix: string
  /** The indexed fields. Each field is given as a list of property names, such as `['address', 'city']`. */
  readonly paths: readonly (readonly string[])[]
  /** True if no two keys may have the same value in this index. */
  readonly unique: boolean
  /** True if the indexed field is an array, whose items are indexed one by one. */
  readonly multi: boolean
  /**
   * False while a new unique index is still checking the existing keys for duplicates. Until that check has finished,
   * the index does not refuse any writes.
   */
  readonly isReady: boolean
}

/** `db.indexes`. */
export interface IndexMethods {
  /**
   * Creates an index on a field of the stored values, so that queries on that field need not read every key. Queries
   * use the index automatically. The existing keys are indexed while writes continue.
   *
   * The call resolves when this node can use the index. `created` is false if an identical index already existed. If
   * the call times out (`timeoutMs`, default 5000), the nodes still finish building the index, and you can repeat the
   * call to wait for it.
   *
   * @throws `NOT_UNIQUE` - you asked for a unique index, but two existing keys have the same value in that field. The
   *   index was not created. If you may read both keys, `details.key` and `details.other` name them.
   * @throws `INVALID_ARGUMENT` - the definition is invalid, or a different index already has this name. The existing
   *   index is kept.
   * @throws `MEMORY_FULL` - the index would exceed the memory quota, and was not created. If it existed already, it is
   *   kept, but this node's process cannot hold it.
   * @throws `SLICE_MISSING` - a member of the cluster does not support indexes, or has the plugin `query` turned off.
   * @throws `UNSUPPORTED` - a plugin has transformed the field in a stored value, for example by encrypting it, so the
   *   index could not see the real content. `details.plugin` names the plugin. The index was not created.
   */
  create(index: NewIndex & GuardedOptions): Promise<{ readonly created: boolean }>
  /** Returns all indexes that this node knows of. */
  list(options?: CallOptions): Promise<readonly IndexInfo[]>
  /**
   * Drops an index. `dropped` is false if no index has this name. A running node that has the index in its config
   * creates it again.
   */
  drop(index: { readonly name: string } & WriteOptions): Promise<{ readonly dropped: boolean }>
  /**
   * Makes every node rebuild its copy of the index. During the rebuild, a unique index keeps refusing duplicates.
   * `rebuilt` is false if no index has this name.
   */
  rebuild(index: { readonly name: string } & WriteOptions): Promise<{ readonly rebuilt: boolean }>
}
