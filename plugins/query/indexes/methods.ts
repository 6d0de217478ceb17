/** `db.indexes`. With auth on, its calls need the permission `admin`. */
import type { CallOptions, GuardedOptions, WriteOptions } from '../../../core/plugin.ts'
import type { NewIndex } from './definition.ts'

/** An index and its state. */
export interface IndexInfo {
  readonly name: string
  /** Only keys that start with this are indexed. */
  readonly prefix: string
  /** The indexed fields; each path is a list of names. */
  readonly paths: readonly (readonly string[])[]
  readonly unique: boolean
  readonly multi: boolean
  /** False while a unique index checks the keys that existed before it: until then it refuses no writes. */
  readonly isReady: boolean
}

/** `db.indexes`. */
export interface IndexMethods {
  /**
   * Creates an index of a field of the values, which queries then use automatically. Existing keys are indexed while
   * writes continue. Resolves when this node can use the index; `created` is false if an identical index existed. If
   * the call times out (`timeoutMs`, default 5000), the nodes complete the index nevertheless; repeat the call to
   * wait for it.
   *
   * @throws `NOT_UNIQUE` - the index is unique, and two keys have the same value; `details` names them (`key`,
   *   `other`) if the caller may read both. It was not created. `INVALID_ARGUMENT` - another index with this name exists, and stays; or a field is
   *   invalid. `SLICE_MISSING` - a member of the cluster does not support indexes, or has query off.
   *   `UNSUPPORTED` - the plugin `details.plugin` transforms the field in a value that exists. It was not created.
   */
  create(index: NewIndex & GuardedOptions): Promise<{ readonly created: boolean }>
  /** All indexes known to this node. */
  list(options?: CallOptions): Promise<readonly IndexInfo[]>
  /** Drops an index. `dropped` is false if no index has this name. */
  drop(index: { readonly name: string } & WriteOptions): Promise<{ readonly dropped: boolean }>
  /**
   * Makes every node rebuild its index; a unique index remains in force meanwhile. `rebuilt` is false if no index has
   * this name.
   */
  rebuild(index: { readonly name: string } & WriteOptions): Promise<{ readonly rebuilt: boolean }>
}
