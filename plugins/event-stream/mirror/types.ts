/** The public types of `db.mirror`. */
import type { CallOptions, Consistency, Key, Revision } from '../../../core/plugin.ts'

/** One reason why a schema has refused a value. */
export interface SchemaIssue {
  /** The validator's own text. */
  readonly message: string
  /** Where in the value it applies. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** What a schema returns: its output, or issues. */
export type SchemaResult<T> =
  | { readonly value: T; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] }

/** The part of Standard Schema v1 that a mirror uses. Schemas of zod, valibot and ArkType have it. */
export interface StandardSchema<T = unknown> {
  /** The interface that the standard defines. */
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => SchemaResult<T> | Promise<SchemaResult<T>>
    readonly types?: { readonly output: T } | undefined
  }
}

/** The options of `db.mirror`. */
export interface MirrorOptions<T = unknown> extends CallOptions {
  /** The mirror has the keys that start with this; `''` for all. The caller needs the permission `read` on them. */
  readonly prefix: string
  /** Removes the prefix from the keys of the mirror and its events: `get('dark')` for `flags/dark`. Default false. */
  readonly stripPrefix?: boolean | undefined
  /** Validates each value; the mirror holds the output. A key whose value is refused keeps its last valid one, if any. */
  readonly schema?: StandardSchema<T> | undefined
  /**
   * Whether keys disappear at the end of their TTL by the clock of this process, also without a node. False: only when the
   * cluster reports the expiry, so they all stay during an outage. Default true.
   */
  readonly localExpiry?: boolean | undefined
  /** How often an idle node confirms that the mirror is current, in ms; 100 to 60,000, default 1000. */
  readonly heartbeatMs?: number | undefined
  /** The most keys, 1 to 8,000,000; default 100,000. With more, the mirror fails with `BATCH_TOO_LARGE`. */
  readonly maxKeys?: number | undefined
  /** Like `maxKeys`, for the estimated memory of keys and values, in bytes; default 64 MiB. */
  readonly maxBytes?: number | undefined
  /**
   * Consistency of the first read of the keys; default: that of the store. With `eventual` a mirror also opens on a node without a leader.
   */
  readonly consistency?: Consistency | undefined
  /** Time limit for loading the keys, in ms. Default: that of the store for the first answer, and 60,000 for all keys. */
  readonly timeoutMs?: number | undefined
  /** Aborts the loading, and later closes the mirror. */
  readonly signal?: AbortSignal | undefined
}

/** A key whose value in the mirror has changed. */
export interface MirrorChange<T = unknown> {
  /** As the mirror has it. */
  readonly key: Key
  /** Undefined: the key was deleted, or has expired. */
  readonly value: T | undefined
  /** Undefined: the key is new. */
  readonly previous: T | undefined
}

/** The events of `Mirror.on`. */
export interface MirrorEvents<T = unknown> {
  /**
   * Values have changed, and are readable. One event has all changes of a transaction, or all that a reload has found.
   * A write that leaves the value equal, such as `touch`, causes none.
   */
  change: { readonly revision: Revision; readonly changes: readonly MirrorChange<T>[] }
  /** The schema has refused a value. Without a listener this is logged. */
  invalid: { readonly key: Key; readonly issues: readonly SchemaIssue[] }
  /** `isStale` has become true. */
  stale: { readonly staleMs: number }
  /** `isStale` has become false. */
  fresh: { readonly revision: Revision }
  /** The mirror gets no more changes: see `Mirror.error`. Without a listener this is logged. */
  error: Error
}

/**
 * A live, read-only copy of the keys with a prefix. Reads are synchronous and never throw, and their order is unspecified.
 * Objects and arrays in values are frozen; dates, maps, sets and bytes cannot be, and must not be changed. An open mirror
 * keeps the process alive.
 */
export interface Mirror<T = unknown> extends ReadonlyMap<Key, T>, AsyncDisposable {
  /** The revision of the store whose keys the mirror shows. */
  readonly revision: Revision
  /** How long ago the mirror was known to be current, in ms. Up to `heartbeatMs` while all is well. */
  readonly staleMs: number
  /** Whether `staleMs` has reached three heartbeats, or the mirror has ended. */
  readonly isStale: boolean
  /** The keys whose current values the schema refuses, including those found while loading. */
  readonly invalid: ReadonlyMap<Key, readonly SchemaIssue[]>
  /**
   * Why the mirror has ended, unless it was closed: `UNAUTHORIZED` or `FORBIDDEN` if the node refuses its token,
   * `BATCH_TOO_LARGE` beyond its limits, `CANNOT_CONNECT` for another cluster. It keeps its content.
   */
  readonly error: Error | undefined
  /**
   * Resolves when the mirror shows at least this revision, such as that of your own write. For a write outside of the
   * prefix that takes up to `heartbeatMs`.
   *
   * @throws `TIMEOUT` - not within `timeoutMs` (default 5000). `STOPPED` - the mirror is closed. `OVERLOADED` - 65,536
   *   calls are waiting. `INVALID_ARGUMENT`, `INVALID_OPTION`, `AbortError`, and the `error` of the mirror.
   */
  reached(revision: Revision, options?: Pick<CallOptions, 'timeoutMs' | 'signal'>): Promise<void>
  /** `fn` is called synchronously; its errors are logged. Returns a function that removes it. */
  on<E extends keyof MirrorEvents>(event: E, fn: (event: MirrorEvents<T>[E]) => unknown): () => void
  /** Stops all updates and events; the content stays readable. Closing the store does the same. Never rejects. */
  close(): Promise<void>
}

/** `db.mirror`. */
export interface MirrorMethod {
  /**
   * Loads the keys with a prefix into this process, and keeps them current through outages, restarts and restores. `T` is
   * the output of `schema`; without one it is not checked. Resolves when the keys are loaded. A later failure ends the
   * mirror: see its `error`.
   *
   * @throws `INVALID_OPTION` - `prefix` is missing, or an option is invalid.
   * @throws `BATCH_TOO_LARGE` - the keys exceed `maxKeys` (100,000) or `maxBytes` (64 MiB).
   * @throws `TIMEOUT`, `NO_LEADER` - the keys were not loaded in time: see `timeoutMs` and `consistency`.
   * @throws `OVERLOADED` - as for `watch`; a mirror counts as one watch.
   *
   * @example
   * ```ts
   * const flags = await db.mirror<boolean>({ prefix: 'flags/', stripPrefix: true })
   * flags.on('change', ({ changes }) => console.log(changes))
   * if (flags.get('new-checkout')) console.log('the new checkout is on')
   * ```
   */
  <T = unknown>(options: MirrorOptions<T>): Promise<Mirror<T>>
}
