/** The types that the store shares with the operations of plugins: effects, status readers and scans. */
import type { IndexDefinition, MemberRange } from '../machine/index.ts'
import type { Consistency, Entry, Key, Revision } from './types.ts'

/** Whether a call may change something: determines the outcome after a lost response, and whether it may be retried. */
export type Effect = 'read' | 'write' | 'cluster'

/** The caller of `db.status()`. */
export interface StatusReader {
  /** False if it may read only some keys: the status must then reveal nothing about the others. */
  readonly mayReadAllKeys: boolean
}

/**
 * The memory that a call holds for its result. All calls of a node share one budget for it, `limits.readBytes`. What a call
 * still holds is released when its result has been delivered, or the call has failed.
 */
export interface ResultMemory {
  /** What is held now, in bytes. */
  readonly bytes: number
  /**
   * Spread these into the options of a read of the store. The read then waits for room, and returns each value as `keep`
   * does: possibly as an opaque object.
   */
  readonly options: object
  /**
   * Waits until the budget has room; await it right before a read. Returns undefined if there is room now. It counts nothing:
   * `keep` and `hold` do.
   *
   * @param bytes an estimate of the encoded size of the values that will be read.
   * @throws `OVERLOADED` - there was no room until the deadline of the call. `AbortError` - the call was aborted, or is over.
   */
  wait(bytes: number): Promise<void> | undefined
  /** Counts this many bytes more; a negative number releases some. */
  hold(bytes: number): void
  /**
   * Counts a value, and returns what to put into the result in its place. For a caller in another process that is an opaque
   * object, which only the node's protocol, `toJson` and `open` can read.
   *
   * @param bytes the size of the value when it is encoded, and not compressed.
   * @throws `BATCH_TOO_LARGE` - a call from another process holds more than 128 MiB, and more than the budget.
   */
  keep(value: unknown, bytes: number): unknown
  /**
   * Like `keep` for a field of a change from `ctx.changes`. In an operation, the `read` taps that concern its key run first,
   * and may throw. If there is none, the field is not decoded for a caller in another process.
   */
  keepChanged(change: object, field: 'value' | 'previous'): unknown
  /** Reverses `keep`: decodes an opaque object, and returns any other value as it is. */
  open(kept: unknown): unknown
}

/** The memory of a result, for the server that sends it. */
export interface ResponseMemory extends ResultMemory {
  /**
   * Marks the response as waiting for the client to read it. Call it again whenever the client has read a part.
   *
   * @param onEvicted called with `OVERLOADED` if other calls wait for room, and the client has read nothing for 3 s or no call
   *   has got room for 30 s. It has to end the response.
   */
  park(onEvicted: (error: Error) => void): void
  /** Reverses `park`: the client waits for the node, so the response is not evicted. */
  resume(): void
  /** Releases everything. A call that still runs gets no more room. */
  close(): void
}

/** The keys that `OperationCall.scan` reads. */
export interface KeyRange {
  /** Only keys that start with this; default all. The caller must be permitted to read some of them. */
  readonly prefix?: string | undefined
  /** Only keys from this one on; it need not exist. */
  readonly from?: string | undefined
  /** Only keys up to and including this one; it need not exist. */
  readonly to?: string | undefined
  /** Only keys after this one. */
  readonly after?: Key | undefined
  /** Looks up only these keys, in any order, instead of reading the whole range. Not together with `index` or `last`. */
  readonly keys?: readonly Key[] | undefined
  /** Ends after this many picked records; default: no limit. */
  readonly limit?: number | undefined
  /** Reads only the last keys of the range, this many, still in ascending order; with `index`, the last that it finds. Not together with `index.some`. */
  readonly last?: number | undefined
  /** Consistency of the read. Default: that of the call. */
  readonly consistency?: Consistency | undefined
  /** Makes the read linearizable even if the call permits less: for decisions that lead to a write. */
  readonly linearizable?: true | undefined
  /**
   * Looks keys up in an index of the plugin's slice instead of reading the whole range. `pick` must still check each record:
   * others may be included, and the whole range is read if the index cannot be used.
   */
  readonly index?: IndexRange | undefined
  /**
   * For readers that may be abandoned: if neither a page nor `sees` is requested for a minute, and keys have changed
   * meanwhile, the consistent view is released, and the next page rejects with `SNAPSHOT_TOO_OLD`.
   */
  readonly releaseIdle?: true | undefined
  /**
   * `call.memory`, for a scan that returns values: each page waits for room, and `entry()` returns its value like
   * `memory.keep`. The entries of a page are released when the next page is requested; those that `pick` keeps elsewhere are not.
   */
  readonly memory?: ResultMemory | undefined
}

/** A look-up in an index of the plugin's slice. */
export interface IndexRange {
  /** The name of the index. */
  readonly name: string
  /**
   * The definition for which `members` were computed, from `ctx.slice.indexes.list()`. If the index of that name has been
   * replaced since, the whole range is read.
   */
  readonly definition?: Pick<IndexDefinition, 'prefix' | 'paths' | 'multi'> | undefined
  /** Only keys whose indexed fields are in one of these ranges. */
  readonly members: readonly MemberRange[]
  /**
   * Only about `max` of these keys: the first in the order of their indexed fields, or the last. All keys with the same
   * fields as the last one taken are included; with `tiesByKey`, only the first of them in key order.
   */
  readonly some?:
    | { readonly max: number; readonly isFromEnd: boolean; readonly tiesByKey?: boolean | undefined }
    | undefined
}

/** A record during a scan. Valid until `pick` returns: keep the values of its fields, not the record. */
export interface ScannedRecord {
  /** The key as it was written. */
  readonly key: Key
  /** Revision of the last change. */
  readonly revision: Revision
  /** Encoded size of the value. */
  readonly bytes: number
  /** A copy, made on first access. */
  readonly value: unknown
  /**
   * The entry as `store.getEntry` returns it. With `withValue: false` its value is undefined, and is not decoded.
   * Default true.
   */
  entry(withValue?: boolean): Entry
}

/**
 * The results of `pick`, in the order of the keys. A page has those of one step of a few milliseconds, which reads at most
 * 4096 records and 1 MiB of values, and one record more.
 */
export interface Scan<T> extends AsyncIterable<readonly T[]> {
  /** Revision of the store that the scan reads; undefined before the first page. */
  readonly revision: Revision | undefined
  /** Cluster time, in ms, from which the `ttl` of its entries counts; undefined before the first page. */
  readonly clusterTime: number | undefined
  /**
   * With an index or with `last`: `all` keys have been found, or a part and there are `more`. Undefined: the whole range is
   * read.
   */
  readonly found: 'all' | 'more' | undefined
  /**
   * Resolves when the caller is admitted; rejects when it is refused. A stream waits for it before it begins.
   */
  opened(): Promise<void>
  /**
   * Whether the caller may still see this key: to be checked before results that were kept for a while are returned.
   *
   * @throws `UNAUTHORIZED`, `FORBIDDEN` - the caller has lost all access to the range.
   */
  sees(key: Key): boolean
  /** With `memory`: releases the last page now, for a reader that waits for something else before it requests the next. */
  releasePage(): void
}

/** A key, or all keys with a prefix, that a call of an operation reads or writes. It has exactly one of the two. */
export interface Touched {
  /** One key. */
  readonly key?: Key | undefined
  /** All keys that begin with this; `''` for all of the space. */
  readonly prefix?: string | undefined
  /**
   * The space that the key or prefix is in: any name for state of the plugin, usually the plugin's own name. Every call
   * reads its own token in the space `tokens`. Default: the keys of the application.
   */
  readonly space?: string | undefined
  /** Whether the call only reads these keys, and so does not overlap other readers. Default false. */
  readonly isRead?: boolean | undefined
}
