/**
 * The service behind `db.plugin('query')`: queries that return a list, for applications migrated from a store with
 * such calls, and for short results. A list is built in memory, so its size is limited; that of `db.query` is not.
 */
import {
  ConcordError,
  invalidArgument,
  type CallOptions,
  type Consistency,
  type Entry,
  type Key,
  type Store,
} from '../../core/plugin.ts'
import type { DeleteSelection } from './methods.ts'
import { MAX_KEPT_BYTES, sizeOfEntry } from './ordered.ts'
import type { Selection } from './selection.ts'

/** Options of the service's calls. */
export interface ListOptions extends CallOptions {
  /** Consistency of the read. Default: that of the store. */
  readonly consistency?: Consistency | undefined
}

/** Selects a part of the matches. */
export interface Part {
  /** Maximum number of matches, from 0. Default: no limit. */
  readonly limit?: number
  /** Number of matches to skip, from 0. Default 0. */
  readonly offset?: number
}

/**
 * The service behind `db.plugin('query')`. It has the application's own permissions. Each call rejects like those of
 * the store, and with `BATCH_TOO_LARGE` if its list would be larger than 32 MiB.
 */
export interface QueryService {
  /** The matching keys, in key order. */
  keys<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<Key[]>
  /** The matching entries, in key order. */
  where<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<Entry<T>[]>
  /** The number of matching keys; with `limit` or `offset`, the number of keys in that part. */
  count<T = unknown>(selection?: Selection<T> & Part & ListOptions): Promise<number>
  /** Like `db.deleteWhere`; resolves with the number of deleted keys. */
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
    const found: R[] = []
    let bytes = 0
    for await (const entry of store.query<T>({ ...query, values })) {
      bytes += sizeOfEntry(entry)
      if (bytes > MAX_KEPT_BYTES) throw tooLarge()
      found.push(make(entry))
    }
    return found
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
  const isObject = typeof selection === 'object' && selection !== null && !Array.isArray(selection)
  if (isObject) return selection
  throw invalidArgument('selection', selection, 'an object')
}

function checkPart(name: keyof Part, found: unknown): void {
  if (!Number.isSafeInteger(found) || (found as number) < 0)
    throw invalidArgument(name, found, 'a whole number from 0')
}

const tooLarge = (): ConcordError =>
  new ConcordError(
    'BATCH_TOO_LARGE',
    `the matches take more than ${MAX_KEPT_BYTES} bytes, the maximum for a list: read them one by one with db.query, or set a limit`,
    { details: { limitBytes: MAX_KEPT_BYTES } },
  )
