/**
 * The methods that the plugin query adds to every store, on a node in this process and through `connect`. Each call
 * needs the permission `read` on the prefix of its selection; if the caller has it only on some of these keys, the
 * call returns only those. Every call can reject with:
 *
 * - `PLUGIN_NOT_ENABLED`: query is off; the message has the config line that turns it on.
 * - `INVALID_ARGUMENT`: a field is unknown, undefined or of the wrong type; the message has its path. Nothing was
 *   read.
 * - `UNAUTHORIZED`, `FORBIDDEN`: the token is missing or unknown, or has no permission to read these keys.
 * - `PLUGIN_FAILED`: a regular expression is text, and the package `re2js` is not installed.
 * - `SNAPSHOT_TOO_OLD`: during a long read, writes have replaced more than `limits.iteratorBytes`, or on `open()` the
 *   reader has requested no entry for a minute; in key order, pass `details.cursor` as `after` to continue.
 * - `TIMEOUT` and other errors of the store: see their `outcome`. Streams have no deadline.
 */
import type { CallOptions, Consistency, Entry, GuardedOptions, Key, Revision } from '../../core/plugin.ts'
import type { Deletion } from './delete.ts'
import type { Order } from './order.ts'
import type { Page } from './page.ts'
import type { Explanation } from './search.ts'
import type { Selection } from './selection.ts'

/** Options of reads, in addition to their input. */
export interface QueryOptions extends CallOptions {
  /** Consistency of the read. Default: that of the store. */
  readonly consistency?: Consistency | undefined
}

/** The input of `query`. */
export interface Query<T = unknown> extends Selection<T> {
  /**
   * Default `ascending`, by key. Every other order keeps its matches in memory: at most 32 MiB, otherwise
   * `BATCH_TOO_LARGE`.
   */
  readonly order?: Order | undefined
  /** Maximum number of matches, from 0. Default: no limit. */
  readonly limit?: number | undefined
  /** Number of matches to skip, in the order and counted from `after`. They are still read. Default 0. */
  readonly offset?: number | undefined
  /**
   * Continues after this position: `next` of a page with the same order. In key order, ascending or descending, it is a key,
   * which need not exist.
   */
  readonly after?: Key | undefined
  /** False returns entries with the value undefined, without reading the values. Default true. */
  readonly values?: boolean | undefined
}

/** The input of `deleteWhere`. */
export interface DeleteSelection<T = unknown> extends Selection<T> {
  /**
   * Confirms that the selection may contain all keys. Without it, a selection is refused if its only conditions are
   * `where` and a `glob` or `regex` that matches every key, and if its `pattern` matches every key or looks like a glob.
   * `all: true` itself is refused if the keys are selected only by `prefix`, `suffix`, `contains` or `range`.
   */
  readonly all?: boolean
  /** Only reports what would be deleted. Default false. */
  readonly dryRun?: boolean
  /** Maximum number of keys to delete, the first in key order. Default: no limit. */
  readonly limit?: number
  /** Number of matches to skip, in key order. Default 0. */
  readonly offset?: number
}

interface WithoutValues {
  readonly values: false
}

/** The entries that a query finds. Declared with `await using`, the query ends with its block. */
export interface Found<T = unknown> extends AsyncIterableIterator<Entry<T>>, AsyncDisposable {
  /**
   * Revision of the store that the entries are from: pass it as `after` to `watch`. Undefined until the first entry, or
   * the end, has been returned.
   */
  readonly revision: Revision | undefined
  /**
   * Reads the remaining entries into an array.
   *
   * @throws `BATCH_TOO_LARGE` - they take more than 32 MiB; `for await` has no such limit.
   */
  toArray(): Promise<Entry<T>[]>
}

/** The methods that query adds to a store. */
export interface QueryMethods {
  /**
   * Streams any number of matching entries from a consistent snapshot, in key order by default. An invalid call
   * rejects at the first entry.
   *
   * @example
   * ```ts
   * const adults = db.query({ prefix: 'users/', where: { path: 'age', gte: 18 }, limit: 50 })
   * for await (const { key, value } of adults) console.log(key, value)
   * ```
   */
  query<T = unknown>(query: Query<T> & WithoutValues & QueryOptions): Found<undefined>
  query<T = unknown>(query?: Query<T> & QueryOptions): Found<T>
  /**
   * Returns one page of the matches, for a list on a screen: at most `limit` entries (default 100) and about 512 KiB,
   * and whether there are more. Pass `next` as `after` to get the next page.
   */
  queryPage<T = unknown>(query: Query<T> & WithoutValues & QueryOptions): Promise<Page<undefined>>
  queryPage<T = unknown>(query?: Query<T> & QueryOptions): Promise<Page<T>>
  /** The number of keys that match the selection; without a selection, of all keys that the caller may read. */
  count<T = unknown>(selection?: Selection<T> & QueryOptions): Promise<number>
  /** Runs a query, and returns how it was executed instead of its entries. */
  explain<T = unknown>(query?: Query<T> & QueryOptions): Promise<Explanation>
  /**
   * Deletes the keys that match the selection in a linearizable read and have not changed since. They are deleted in
   * atomic steps of at most `limits.batch` keys; `timeoutMs` applies to all steps together.
   *
   * Also needs the permission `delete` on the prefix, or on the start of `glob` before its first `*`.
   *
   * @throws `INVALID_ARGUMENT` - the selection may contain all keys, and `all` is not set. Nothing was deleted.
   * @throws `TIMEOUT` and other errors with the outcome `unknown` - some keys may be deleted. Repeat the call to
   *   delete the others.
   */
  deleteWhere<T = unknown>(selection: DeleteSelection<T> & QueryOptions & GuardedOptions): Promise<Deletion>
}
