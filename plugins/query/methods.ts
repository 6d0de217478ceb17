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
import type { CallOptions, Consistency, Entry, GuardedOptions, Key, Revision } from '../../engine/plugin.ts'
import type { Deletion } from './delete.ts'
import type { Order } from './order.ts'
import type { Page } from './page.ts'
import type { Explanation } from './search.ts'
import type { Selection } from './selection.ts'

/** The options that a query accepts in addition to the fields that select its keys. */
export interface QueryOptions extends CallOptions {
  /** How up to date the query's result must be. Default: the store's default for reads. */
  readonly consistency?: Consistency | undefined
}

/** Describes a query: which keys it selects, how it sorts the matches, and which of the matches it returns. */
export interface Query<T = unknown> extends Selection<T> {
  /**
   * How the matches are sorted. The default, `ascending`, sorts by key and can stream any number of matches. For any
   * other order, including `descending`, the node holds the requested matches in memory, including any that `offset`
   * skips. Above 32 MiB, the query fails with `BATCH_TOO_LARGE`.
   */
  readonly order?: Order | undefined
  /** The maximum number of matches to return, which may be 0. Default: no limit. */
  readonly limit?: number | undefined
  /**
   * The number of matches to skip before the first one is returned. If you also pass `after`, counting starts at that
   * position. The node still has to read the skipped matches. Default 0.
   */
  readonly offset?: number | undefined
  /**
   * Returns only the matches that come after this position. Pass the `next` of the previous page, and keep the same
   * `order`. If the query is sorted by key (ascending or descending), you can also pass any key, even one that does not
   * exist.
   */
  readonly after?: Key | undefined
  /**
   * Set this to false if you need only the keys. Each entry's `value` is then undefined. Sorting by a field still needs
   * the values, so they count towards the 32 MiB limit for sorting. Default true.
   */
  readonly values?: boolean | undefined
}

/** Says which keys `deleteWhere` deletes. */
export interface DeleteSelection<T = unknown> extends Selection<T> {
  /**
   * Allows a selection that could delete every key. To prevent accidents, you must pass `all: true` in these cases:
   *
   * - The selection accepts every key name. Examples are `{}`, `{ glob: '*' }` and `{ where }`.
   * - The selection's regular expression matches every key.
   * - `pattern`, which takes a regular expression, looks like a glob such as `tmp/*`.
   *
   * If you select keys only by `prefix`, `suffix`, `contains` or `range`, there is nothing to confirm, and `all: true`
   * is refused.
   */
  readonly all?: boolean
  /** If true, the call deletes nothing, and only reports what it would delete. Default false. */
  readonly dryRun?: boolean
  /**
   * The maximum number of keys to delete. If more keys match, the first ones in key order are deleted. Default: no
   * limit.
   */
  readonly limit?: number
  /** The number of matching keys to skip, in key order, before deleting begins. Default 0. */
  readonly offset?: number
}

/** Marks a query that asks for keys only. The entries that it returns have the `value` undefined. */
interface WithoutValues {
  readonly values: false
}

/**
 * An iterator over the entries that a query finds. Read it with `for await`. If you declare it with `await using`, the
 * query is stopped at the end of the block.
 */
export interface Found<T = unknown> extends AsyncIterableIterator<Entry<T>>, AsyncDisposable {
  /**
   * The revision of the store at which the query read its entries. To receive every later change, pass it to `db.watch`
   * as `after`. It is undefined until you have received the first entry, or the query has ended without one.
   */
  readonly revision: Revision | undefined
  /**
   * Reads the remaining entries into an array.
   *
   * @throws `BATCH_TOO_LARGE` - the entries take more than 32 MiB. Read them with `for await`, which has no such limit.
   */
  toArray(): Promise<Entry<T>[]>
}

/** The methods that query adds to a store. */
export interface QueryMethods {
  /**
   * Finds the entries whose keys and values match your conditions, and streams them, however many there are. All
   * entries come from one consistent snapshot of the store. They are sorted by key unless you pass `order`.
   *
   * If the query is invalid, this method does not throw. You get the error when you ask for the first entry.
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
   * Returns one page of the entries that match a query, for example to show a list on a screen. A page has at most
   * `limit` entries (default 100), and ends earlier if it reaches about 512 KiB.
   *
   * If `more` is true in the result, further matches follow. To get the next page, repeat the call with the result's
   * `next` as the option `after`.
   *
   * @throws `BATCH_TOO_LARGE` - `order` is not `ascending`, and the matches up to `limit` take more than 32 MiB. The
   *   node collects them before it cuts the page, so pass a lower `limit`.
   */
  queryPage<T = unknown>(query: Query<T> & WithoutValues & QueryOptions): Promise<Page<undefined>>
  queryPage<T = unknown>(query?: Query<T> & QueryOptions): Promise<Page<T>>
  /** Counts the keys that match the selection. Without a selection, it counts all keys that the caller may read. */
  count<T = unknown>(selection?: Selection<T> & QueryOptions): Promise<number>
  /**
   * Runs a query and reports how it was executed, such as which index it used and how many keys it read. It does not
   * return the entries.
   */
  explain<T = unknown>(query?: Query<T> & QueryOptions): Promise<Explanation>
  /**
   * Deletes the keys that match the selection. The call first finds the keys in up-to-date data, and then deletes them.
   * A key that someone changes in between is deleted only if it still matches. The call sees your earlier writes on the
   * same `db`. If you select only by `prefix`, your later writes below that prefix wait for the deletion. With a filter
   * such as `where`, `glob` or `range`, they go on beside it, and the keys that they create are spared.
   *
   * The keys are deleted in batches of at most `limits.batch` keys (an option in the config), so the call is not
   * atomic. `timeoutMs` is the time limit for all batches together.
   *
   * With access control on, you need the permission `delete` on the selection's `prefix`. If you select with a `glob`
   * such as `logs/*.tmp`, you need it on `logs/`, the part before the first `*`. Keys that you may not read are not
   * deleted.
   *
   * @throws `INVALID_ARGUMENT` - the selection could match every key. If you mean that, pass `all: true`. Or a text in
   *   the selection is empty, such as `prefix` or `startsWith`. Nothing was deleted.
   * @throws `TIMEOUT` and other errors whose `outcome` is `unknown` - some keys may have been deleted. Repeat the call
   *   to delete the others. With `where`, the call can also time out on a key that another node writes without pause.
   */
  deleteWhere<T = unknown>(selection: DeleteSelection<T> & QueryOptions & GuardedOptions): Promise<Deletion>
}
