/** The public types of `db.mirror`. */
import type { CallOptions, Consistency, Key, Revision } from '../../../engine/plugin.ts'

/** One reason why a schema has refused a value. */
export interface SchemaIssue {
  /** The validator's own text. */
  readonly message: string
  /** The path to the part of the value that has the problem. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/**
 * The result of validating a value with a schema. It has either the validated `value`, or the `issues` that were found.
 */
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
  /**
   * The mirror holds the keys that start with this. Pass `''` for all keys. The caller needs the permission `read` on
   * the prefix.
   */
  readonly prefix: string
  /**
   * Removes the prefix from the keys in the mirror and in its events. For example, with the prefix `flags/` you read
   * `flags/dark` as `get('dark')`. Default false.
   */
  readonly stripPrefix?: boolean | undefined
  /**
   * A schema, such as one from zod, that validates each value. If the schema refuses a value, the mirror keeps the
   * key's last valid value, if there is one. The mirror holds the schema's output. To go without a schema, leave the
   * option out: `undefined` is refused.
   */
  readonly schema?: StandardSchema<T>
  /**
   * Whether the mirror itself removes a key when the key's TTL runs out, by the clock of this process. Default true, so
   * keys expire even while the node is unreachable. With false, the mirror waits for the cluster to report each expiry,
   * so all keys stay during an outage. They also stay for up to 10 seconds afterwards, so that their owners have time
   * to renew them.
   *
   * Choose false for keys that are renewed regularly. If a key's TTL is shorter than 10 seconds, the key stays only
   * that long after the outage. If the mirror has to reload, it cannot tell expired keys from deleted ones, so a
   * deleted key with a TTL of up to a minute stays as well.
   */
  readonly localExpiry?: boolean | undefined
  /**
   * How often the node confirms that the mirror is up to date, in ms, from 100 to 60,000. Default 1000.
   */
  readonly heartbeatMs?: number | undefined
  /**
   * The maximum number of keys in the mirror, from 1 to 8,000,000. Default 100,000. If there are more, `db.mirror`
   * rejects with `BATCH_TOO_LARGE`. An open mirror keeps its content and is stale, until the keys fit again.
   */
  readonly maxKeys?: number | undefined
  /**
   * The maximum estimated memory for the mirror's keys and values, in bytes. Default 64 MiB. Exceeding it has the same
   * effect as exceeding `maxKeys`.
   */
  readonly maxBytes?: number | undefined
  /**
   * The consistency with which the keys are first loaded. The default is the store's `consistency`. With `eventual`,
   * you can open a mirror even on a node that has no leader. If that node is behind, the mirror starts as stale.
   */
  readonly consistency?: Consistency | undefined
  /**
   * The time limit for loading the keys, in ms. By default, the node must begin to answer within the store's
   * `timeoutMs`, and all keys must be loaded within 60 seconds.
   */
  readonly timeoutMs?: number | undefined
  /** Aborts the loading. If the signal aborts after the keys are loaded, it closes the mirror. */
  readonly signal?: AbortSignal | undefined
}

/** A key whose value in the mirror has changed. */
export interface MirrorChange<T = unknown> {
  /** The key. With `stripPrefix`, it does not include the prefix. */
  readonly key: Key
  /** The new value. It is undefined if the key was deleted or has expired. */
  readonly value: T | undefined
  /** The value before the change. It is undefined if the key is new. */
  readonly previous: T | undefined
}

/** The events of a mirror (see `db.mirror`). Listen with `mirror.on`. */
export interface MirrorEvents<T = unknown> {
  /**
   * Values have changed, and the mirror already holds the new ones. All changes of a transaction arrive in one event.
   * If the mirror had to load its keys again, one event has all the differences that it found. A write that leaves the
   * value the same, such as `touch`, causes no event. A new order of fields or items counts as a change.
   */
  change: { readonly revision: Revision; readonly changes: readonly MirrorChange<T>[] }
  /** A value has failed validation by the mirror's option `schema`. Without a listener, this is logged. */
  invalid: { readonly key: Key; readonly issues: readonly SchemaIssue[] }
  /**
   * The mirror may be out of date, so `mirror.isStale` has become true. It was last known to be up to date `staleMs`
   * milliseconds ago.
   */
  stale: { readonly staleMs: number }
  /** The mirror is up to date again, so `mirror.isStale` has become false. */
  fresh: { readonly revision: Revision }
  /**
   * The mirror gets no changes because of this error. After `BATCH_TOO_LARGE` it recovers by itself, and after any
   * other error it has ended (see `Mirror.error`). Without a listener, the error is logged.
   */
  error: Error
}

/**
 * The read-only map that `db.mirror` returns and keeps up to date. Reading it is synchronous and never throws. An open
 * mirror keeps the process alive. Do not change the values. Objects and arrays in them are frozen, but dates, maps,
 * sets and byte arrays cannot be frozen.
 *
 * The order of the keys is unspecified.
 */
export interface Mirror<T = unknown> extends ReadonlyMap<Key, T>, AsyncDisposable {
  /** The mirror shows the keys as they were at this revision of the store. */
  readonly revision: Revision
  /**
   * How many ms ago the mirror was last known to be up to date. The node normally confirms this at least every
   * `heartbeatMs` (an option of `db.mirror`, default 1000).
   */
  readonly staleMs: number
  /**
   * Whether the mirror may be out of date. It is true if `staleMs` has reached three times `heartbeatMs`, if the
   * mirror has an `error`, or if it is closed.
   */
  readonly isStale: boolean
  /** The keys whose current values the schema refuses, including those found while loading. */
  readonly invalid: ReadonlyMap<Key, readonly SchemaIssue[]>
  /**
   * The error that keeps the mirror from updating, or undefined if there is none. The mirror keeps its content.
   *
   * The error's `code` says what happened:
   *
   * - `UNAUTHORIZED` or `FORBIDDEN`: the node refused the access token. The mirror has ended.
   * - `BATCH_TOO_LARGE`: the keys have outgrown the option `maxKeys` or `maxBytes`. The mirror tries to load them again,
   *   with pauses of up to 30 seconds. Once they fit, `error` is undefined again, and the mirror emits `fresh`.
   * - `CANNOT_CONNECT`: the node now belongs to another cluster. The mirror has ended.
   */
  readonly error: Error | undefined
  /**
   * Waits until the mirror has reached a revision. For example, pass the revision of your own write to be sure that the
   * mirror shows that write.
   *
   * If that write affected no mirrored key, the mirror reaches its revision only with the node's next heartbeat. The
   * wait can then take up to `heartbeatMs` (an option of `db.mirror`, default 1000).
   *
   * @throws `TIMEOUT` - the revision was not reached within `timeoutMs` (default 5000).
   * @throws `STOPPED` - the mirror is closed.
   * @throws `OVERLOADED` - 65,536 calls are already waiting.
   * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - the revision or an option is invalid.
   * @throws `AbortError` - the `signal` has aborted.
   * @throws the mirror's `error`, if one has ended the mirror.
   */
  reached(revision: Revision, options?: Pick<CallOptions, 'timeoutMs' | 'signal'>): Promise<void>
  /**
   * Adds a listener for an event of the mirror, and returns a function that removes the listener. The listener is
   * called synchronously. If it throws, the error is logged.
   */
  on<E extends keyof MirrorEvents>(event: E, fn: (event: MirrorEvents<T>[E]) => unknown): () => void
  /**
   * Stops all updates and events of the mirror. You can still read its content. Closing the store also closes the
   * mirror. The call never rejects.
   */
  close(): Promise<void>
}

/** `db.mirror`. */
export interface MirrorMethod {
  /**
   * Copies all keys that start with `prefix` into a local map that you can read synchronously. Concord keeps the map up
   * to date, and catches up after outages, restarts and restores of a backup.
   *
   * The call resolves when the keys are loaded. If the mirror later fails for good, it stops updating, and its field
   * `error` says why. `T` is the output type of `schema`. Without a schema, Concord does not check the type of the
   * values.
   *
   * @throws `INVALID_OPTION` - `prefix` is missing, or an option is invalid.
   * @throws `BATCH_TOO_LARGE` - the keys exceed `maxKeys` or `maxBytes`.
   * @throws `TIMEOUT`, `NO_LEADER` - the keys were not loaded in time. See the options `timeoutMs` and `consistency`.
   * @throws `OVERLOADED` - the caller has too many open watches on the node (see `db.watch`). Each mirror counts as one
   *   watch.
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
