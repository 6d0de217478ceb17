/**
 * Implements the object that `db.plugin('query')` returns, the plugin's "service". Its methods are thin wrappers around
 * `db.query`, `db.count` and `db.deleteWhere` that resolve with a plain array or number. They suit short results, and
 * applications that were migrated from a store with such calls.
 *
 * `db.query` streams results in key order, so their total size is not limited. An array is built in memory, so the
 * methods here fail if it would take more than `MAX_KEPT_BYTES`.
 *
 * A "selection" is the argument that says which keys a query matches, for example by a prefix or by their values.
 */
import { isOptionsObject } from '../../core/base/guards.ts'
import {
  ConcordError,
  invalidArgument,
  type CallOptions,
  type Consistency,
  type Entry,
  type Key,
  type Store,
} from '../../engine/plugin.ts'
import type { DeleteSelection } from './methods.ts'
import { MAX_KEPT_BYTES, sizeOfEntry } from './ordered.ts'
import type { Selection } from './selection.ts'

/** The options that the methods of `db.plugin('query')` accept in addition to their selection. */
export interface ListOptions extends CallOptions {
  /** How up to date the result must be. Default: the store's default for reads. */
  readonly consistency?: Consistency | undefined
}

/**
 * Narrows a result to some of the matches. For example, `{ offset: 20, limit: 10 }` selects the 21st to the 30th match.
 */
export interface Part {
  /** The maximum number of matches to return, which may be 0. Default: no limit. */
  readonly limit?: number
  /** The number of matches to skip first. Default 0. */
  readonly offset?: number
}

/**
 * The service behind `db.plugin('query')`. Its calls run with the application's own permissions, and can reject with
 * the same errors as the store's query methods. A call that returns an array also rejects with `BATCH_TOO_LARGE` if the
 * array would take more than 32 MiB.
 */
export interface QueryService {
  /**
   * Returns the keys that match the selection, as an array in key order.
   *
   * @throws `BATCH_TOO_LARGE` - the array would take more than 32 MiB. `db.query` has no such limit.
   */
  keys<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<Key[]>
  /**
   * Returns the entries that match the selection, as an array in key order.
   *
   * @throws `BATCH_TOO_LARGE` - the array would take more than 32 MiB. `db.query` has no such limit.
   */
  where<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<Entry<T>[]>
  /**
   * Counts the keys that match the selection. If you pass `limit` or `offset`, it counts only the matches that remain
   * after those options are applied. For example, 25 matches with `offset: 20` give 5.
   */
  count<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<number>
  /** Deletes the matching keys as `db.deleteWhere` does, but resolves with just the number of deleted keys. */
  deleteWhere<T = unknown>(selection: DeleteSelection<T> & ListOptions): Promise<number>
}

export function serviceOf(store: Store): QueryService {
  const list = async <T, R>(
    selection: Selection<T> & Part & ListOptions,
    values: boolean,
    make: (entry: Entry<T>) => R,
  ): Promise<R[]> => {
    const query = checked(selection)
    checkPart('offset', query.offset ?? 0)
    const results: R[] = []
    let bytes = 0
    for await (const entry of store.query<T>({ ...query, values })) {
      bytes += sizeOfEntry(entry)
      if (bytes > MAX_KEPT_BYTES) throw tooLarge()
      results.push(make(entry))
    }
    return results
  }
  return Object.freeze<QueryService>({
    keys: (selection = {}) => list(selection, false, ({ key }) => key),
    where: (selection = {}) => list(selection, true, (entry) => entry),
    count: async (input = {}) => {
      const { offset = 0, limit = Infinity, ...selection } = checked(input)
      checkPart('offset', offset)
      if (limit !== Infinity) checkPart('limit', limit)
      return Math.min(Math.max(0, (await store.count(selection)) - offset), limit)
    },
    deleteWhere: async (selection) => (await store.deleteWhere(selection)).deleted,
  })
}

function checked<T extends object>(selection: T): T {
  if (isOptionsObject(selection)) return selection
  throw invalidArgument('selection', selection, 'an object')
}

function checkPart(name: keyof Part, input: unknown): void {
  if (!Number.isSafeInteger(input) || (input as number) < 0)
    throw invalidArgument(name, input, 'a whole number from 0')
}

const tooLarge = (): ConcordError =>
  new ConcordError(
    'BATCH_TOO_LARGE',
    `the matches take more than ${MAX_KEPT_BYTES} bytes, the maximum for a list: read them one by one with db.query, or set a limit`,
    { details: { limitBytes: MAX_KEPT_BYTES } },
  )
