/**
 * The arguments of the hooks: calls, batches of changes, and the node's own events. Types only;
 * the hooks themselves are in hooks/hooks.ts.
 *
 * Everything is read-only but `actor` and `credential`, which the plugin that authenticates callers fills in.
 * TTLs are in milliseconds here, while the public API has seconds.
 */
import type { CallOptions, Key, Revision } from './types.ts'
import type { Closed } from './status.ts'

/**
 * What a caller may do. `read`, `write` and `delete` allow those actions on keys. `admin` allows managing the cluster,
 * for example its members, tokens and backups.
 */
export type Permission = 'read' | 'write' | 'delete' | 'admin'

/**
 * A permission that a call needs: for a key, for all keys with a prefix, or for the cluster. Concord refuses an
 * item with `PLUGIN_INVALID` if it has other fields, or both a key and a prefix. If an item's only `key` or
 * `prefix` is `undefined`, the permission is needed for all keys.
 */
export interface Access {
  /** The permission that is needed. */
  readonly permission: Permission
  /**
   * The key for which the permission is needed. If a plugin demands a permission without `key` and `prefix`, the
   * caller needs it for all keys. An `authorize` hook sees `read` without either only for the store's own calls
   * that reveal no keys, such as `db.status()`.
   */
  readonly key?: Key | undefined
  /** The permission is needed for every key that starts with this prefix. `''` means all keys. */
  readonly prefix?: string | undefined
}

/** Describes a call to a hook function, before the call has written or read anything. */
export interface CallRequest {
  /** The name of the call: `put`, `getMany`, `txn`, `entries`, `removeMember` … */
  readonly operation: string
  /** All permissions that the call needs, in the order of the call. */
  readonly access: readonly Access[]
  /** The options of the caller, including call options that other plugins declare. */
  readonly options: CallOptions
  /**
   * True if the call will change nothing. That is the case for a plugin's operation whose input sets
   * `dryRun`, and for the writes that a dry run checks. It is also true when the store calls a hook function
   * only to find out whether the function transforms a value. Do not count or log such calls.
   */
  readonly isDryRun?: boolean | undefined
  /**
   * Names the caller. The plugin that authenticates the caller sets this field, and Concord stores it in the
   * log with the write.
   */
  actor: string | undefined
  /** Identifies the caller's credential, for example by the id of a token. It never holds the secret. */
  credential: string | undefined
  /**
   * Names the key in a plugin's own space on which an `authorize` function based its decision, such as a
   * key that changes whenever a permission is withdrawn. If that key has changed by the time the call takes
   * effect, Concord authorizes the call again. A write takes effect when it is applied, and a linearizable
   * read when the node has confirmed that its state is current.
   *
   * Assign your key even if the field is set already, as `auth` does for each call with a token. Concord checks
   * the keys of all functions. A write with several keys fails with `UNSUPPORTED` while the cluster has a member
   * of version 0.1. Until then, use `??=` in a function that runs after that of `auth`.
   */
  decidedBy: { readonly plugin: string; readonly key: Key } | undefined
  /**
   * Limits which keys the caller sees in `entries` and in operations that scan keys. The function returns
   * whether the caller may see a key, and must be synchronous. If several plugins set a function, the caller sees
   * only the keys that all of them allow. If none does, the caller sees all the keys that it asked for.
   */
  visible: ((key: Key) => boolean) | undefined
  /**
   * Lists the prefixes of the keys that the caller may read, if it may not read all keys. It applies to the
   * calls `status` and `members`. Their result then counts only these keys, and leaves out the hash of the
   * state. If several plugins set a list, only the keys that all lists cover are counted.
   */
  visiblePrefixes?: readonly string[] | undefined
  /**
   * True if Concord is checking a call again that it has already admitted. It checks each open stream about
   * three times a second. Decide as you would for a new call, but do not count or log these repeated checks.
   */
  readonly isRecheck?: boolean | undefined
  /**
   * Who makes the call: the application, a plugin, or a client, which uses `connect` or an HTTP route.
   *
   * With `shared`, the application is a client too.
   */
  readonly caller: Caller
  /**
   * The name of the plugin that makes the call through `ctx.store` or `call.asPlugin`, and otherwise undefined. No
   * caller can set it, so `request.plugin === ctx.name` recognizes your plugin's own calls.
   */
  readonly plugin?: string | undefined
}

/** A call whose write is about to be appended to the log. */
export interface TracedCall {
  /**
   * The field `call` of this call's event `call.started`. Undefined while nobody listens to the events of
   * calls.
   */
  readonly call: number | undefined
  /** The name of the call: `put`, `txn` … */
  readonly operation: string
  /** The options of the caller, including call options that other plugins declare. */
  readonly options: CallOptions
  /** Who makes the call, as in `CallRequest`. */
  readonly caller: Caller
}

export type Caller = 'application' | 'plugin' | 'client'

/** One write of a call. A transaction has one `Write` for each of its operations, in both of its branches. */
export type Write =
  | { readonly op: 'put'; readonly key: Key; readonly value: unknown; readonly ttlMs?: number | undefined }
  | { readonly op: 'delete'; readonly key: Key }
  | { readonly op: 'touch'; readonly key: Key; readonly ttlMs: number }
  | {
      readonly op: 'increment'
      readonly key: Key
      readonly by: number | bigint
      readonly ttlMs?: number | undefined
    }

/** A call that writes, with all its writes. */
export interface WriteRequest extends CallRequest {
  /**
   * The writes, in the order of the call. Do not modify the list. A `write` hook can return a copy, in which it
   * may change only values and times to live.
   */
  readonly writes: readonly Write[]
}

/** A value that is about to be returned. */
export interface ReadRequest extends CallRequest {
  /** The key of the value. */
  readonly key: Key
  /** Revision of the value's last change; 0 if it is not known, as for a value in a backup. */
  readonly revision: Revision
}

/**
 * One committed change of a key, as a plugin's hook function receives it. Only the application's keys are reported, not
 * the keys that plugins keep for themselves.
 */
export interface Change {
  /** The kind of change. `touch` means that only the TTL was changed, and `expire` means that the TTL ran out. */
  readonly type: 'put' | 'delete' | 'expire' | 'touch'
  /** The key that was changed. */
  readonly key: Key
  /** The revision of the store after this change. All changes of one batch or transaction share a revision. */
  readonly revision: Revision
  /** The revision at which the key was created. */
  readonly createRevision: Revision
  /** Counts the changes of this key. It is 1 when the key is created. */
  readonly version: number
  /**
   * The value after the change, or undefined if the key was deleted or has expired. Each access to this field decodes
   * the value again, so keep it in a variable if you need it twice.
   */
  readonly value: unknown
  /** The value before the change, or undefined if the key did not exist. It is also decoded on each access. */
  readonly previous: unknown
  /** The stored size of `value` in bytes, or 0 if the key was deleted or has expired. */
  readonly valueBytes: number
  /** The stored size of `previous` in bytes, or 0 if the key did not exist. */
  readonly previousBytes: number
  /** The revision of the key's previous change, or 0 if the key did not exist. */
  readonly previousRevision: Revision
  /**
   * When the key expires, or undefined if it has no TTL. For a removed key, it is the expiry time that the key had. The
   * time is in milliseconds on the cluster's own clock, so compare it with the `clusterTime` in the node's status, and
   * not with `Date.now()`.
   */
  readonly expiresAt: number | undefined
  /** Who made the change, if a plugin such as `auth` identified the caller. It is undefined for `expire`. */
  readonly actor: string | undefined
  /** The `requestId` of the call that made the change, if it had one. */
  readonly requestId: string | undefined
  /** The W3C `traceparent` of the call that made the change, if it had one. */
  readonly trace: string | undefined
}

/** The changes of one log entry. */
export interface AppliedBatch {
  /** Index of the entry in the log. */
  readonly index: number
  /** Term in which the entry was proposed. */
  readonly term: number
  /** Revision of the store after the entry. */
  readonly revision: Revision
  /** The cluster's clock for measuring durations, in ms, as it was recorded in the log entry. */
  readonly clusterTime: number
  /** The leader's wall clock when the entry was appended, in ms since 1970 UTC. */
  readonly wallTime: number
  /** True while a restarted node replays its log: the plugin may have seen the same batch before the restart. */
  readonly replay: boolean
  /**
   * The changes in the order of their revisions. The list is frozen, and is empty if the entry changed none
   * of the application's keys.
   */
  readonly changes: readonly Change[]
}

/**
 * The events of this node. A plugin listens to them with `ctx.on`. An application can listen to `leader`, `stall` and
 * `stopped` with `db.on`.
 */
export interface NodeEvents {
  /**
   * The node has loaded its stored data, and takes part in the cluster. If the node has restarted itself after a
   * failure, `restartedAfter` is the error that caused the restart.
   */
  started: {
    readonly appliedIndex: number
    readonly revision: Revision
    readonly restartedAfter?: Error | undefined
  }
  /**
   * The cluster's leader has changed, or a new Raft term (election round) has begun. `leader` is the leader's id, or
   * null if none is known. `isSelf` says whether this node is the leader.
   *
   * On PostgreSQL, `isSelf` is never true. To run work on only one node, use `db.elect` instead.
   */
  leader: { readonly leader: string | null; readonly term: number; readonly isSelf: boolean }
  /** The node's event loop was blocked for `durationMs` milliseconds. */
  stall: { readonly durationMs: number }
  /** The node has stopped. No event follows this one. */
  stopped: Closed
}
