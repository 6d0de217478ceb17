/** The types of `db.history`, `db.revert` and `db.compactHistory`. */
import type {
  CallOptions,
  Change,
  CompactedHistory,
  ConditionalResult,
  Consistency,
  Key,
  Revision,
  WriteOptions,
} from '../../../core/plugin.ts'

/** The argument of `db.history`. */
export interface HistoryOptions extends CallOptions {
  /** The key, which need not exist any more. The caller needs the permission `read` on it. */
  readonly key: Key
  /** Maximum number of changes in the page, 1 to 1000. Default 20. */
  readonly limit?: number | undefined
  /**
   * Lists only the changes before this revision. To get the next page, pass the `next` of the previous page. By default
   * the page starts with the newest change.
   */
  readonly before?: Revision | undefined
  /**
   * The consistency of the read, which decides how up to date the newest change is. The default is the same as for
   * `db.get`.
   */
  readonly consistency?: Consistency | undefined
}

/**
 * One change in the history of a key. If a transaction changed the key several times, only the last of those changes is
 * listed.
 */
export interface HistoryChange<T = unknown> {
  /** The kind of change. `touch` means that only the TTL was changed, and `expire` means that the TTL ran out. */
  readonly type: Change['type']
  /** The revision of the change. Pass it to `db.revert` to bring this value back. */
  readonly revision: Revision
  /** When the change was committed, by the leader's wall clock, in ms since 1970 UTC. */
  readonly time: number
  /** How many times the key has been changed since it was created. The write that creates the key has version 1. */
  readonly version: number
  /** The value after the change. It is absent if the key was deleted or has expired. */
  readonly value?: T
  /**
   * The seconds that the key had left to live at the time of the change, or null if it had no TTL. It is absent if the
   * key was deleted or has expired.
   */
  readonly ttl?: number | null
  /**
   * Who made the change, if a plugin identified the caller. With the plugin `auth`, it has the form `token:ID`. It is
   * absent for `expire`.
   */
  readonly actor?: string
  /** The request id of the call, if it had one. */
  readonly requestId?: string
  /** W3C traceparent of the call, if a plugin added one. */
  readonly trace?: string
}

/** One page of the history of a key. */
export interface History<T = unknown> {
  /** The changes, newest first. */
  readonly changes: readonly HistoryChange<T>[]
  /**
   * The revision of the key at the time of the call, or 0 if the key does not exist. Pass it as `ifRevision` to
   * `db.revert`, so that you do not overwrite a newer change.
   */
  readonly current: Revision
  /**
   * Pass this as `before` to get the next page. It is null if the history ends here, or has a gap here (see
   * `beforeGap`).
   *
   * A page may have fewer changes than `limit`. It ends when it holds 4 MiB of values, or when the node has searched
   * 128 MiB of its log of changes. So even an empty page may be followed by another.
   */
  readonly next: Revision | null
  /**
   * Says how far back the history reaches. This node keeps the changes after this revision, so 0 means that it keeps
   * all changes that were ever made.
   *
   * On the last page, it can instead be the revision at which the key was restored from a backup. For a key that the
   * config option `keep` covers, it can be the revision at which the key's kept versions end.
   */
  readonly oldest: Revision
  /**
   * The value that the key had before the oldest change that is still kept. It is present only on the last page, and
   * only if the key existed then. Its time, actor and TTL are no longer known, but you can pass its revision to
   * `db.revert`.
   *
   * If a plugin's `read` hook refuses this value, and the page lists changes, the field is left out so that you still
   * get those changes.
   */
  readonly earliest?: { readonly revision: Revision; readonly value: T }
  /**
   * Present on the last page if the history has a gap here, for example because a backup was restored. Changes may be
   * missing in the gap, but older changes are still kept. Pass this as `before` to read them.
   */
  readonly beforeGap?: Revision
}

/** The argument of `db.revert`. */
export interface RevertOptions extends WriteOptions {
  /** The key, which need not exist any more. The caller needs the permissions `read` and `write` on it. */
  readonly key: Key
  /**
   * The revision whose value you want to bring back. Take it from a `put` or `touch` in the result of `db.history`, or
   * from that result's field `earliest`.
   */
  readonly revision: Revision
  /**
   * Writes only if the key still has this revision. With 0, it writes only if the key does not exist. Pass the field
   * `current` of the history that you have read. The default is the revision that the key has when the call begins.
   */
  readonly ifRevision?: Revision | undefined
  /**
   * The seconds until the key expires, which must be more than 0. By default the key gets the `ttl` that it had at that
   * revision, counted from now. The TTL of the history's `earliest` value is not known, so that value is written
   * without a TTL, unless it is still the current value.
   */
  readonly ttl?: number | undefined
}

/** `db.history`. */
export interface HistoryMethod {
  /**
   * Lists the past changes of a key, newest first and one page at a time. The list reaches back as far as this node
   * still keeps changes. `T` is the type that you expect the values to have. Concord does not check it.
   *
   * @throws `OVERLOADED` - 4096 calls of `db.history` and `db.revert` are already in progress on the node.
   * @throws the other errors of `db.get`.
   *
   * @example
   * ```ts
   * const { changes } = await db.history({ key: 'config/pool-size', limit: 10 })
   * for (const { time, actor, value } of changes) console.log(new Date(time), actor, value)
   * ```
   */
  <T = unknown>(options: HistoryOptions): Promise<History<T>>
}

/** `db.revert`. */
export interface RevertMethod {
  /**
   * Writes an earlier value of a key again, as a new change. The result is the same as for `db.putIf`. If the key does
   * not have the revision that `ifRevision` expects, nothing is written, and the call resolves with `ok: false`.
   *
   * @throws `COMPACTED` - the node no longer keeps the value of that revision.
   * @throws `INVALID_ARGUMENT` - that revision did not change the key, or it removed the key.
   * @throws `NOT_READY` - the node is still fetching that revision from another member of the cluster.
   * @throws the other errors of `db.history` and `db.putIf`.
   *
   * @example
   * ```ts
   * const key = 'config/pool-size'
   * const { changes, current } = await db.history({ key })
   * if (changes[1]) await db.revert({ key, revision: changes[1].revision, ifRevision: current })
   * ```
   */
  <T = unknown>(options: RevertOptions): Promise<ConditionalResult<T>>
}

/** The argument of `db.compactHistory`. */
export interface CompactOptions extends CallOptions {
  /**
   * Deletes the changes up to and including this revision, together with the values that they replaced. If you leave
   * the field out, the current revision is used. An explicit `revision: undefined` is refused.
   */
  readonly revision?: Revision
}

/** `db.compactHistory`. */
export interface CompactHistoryMethod {
  /**
   * Deletes the history of all keys up to a revision, on every member of the cluster. That includes the versions that
   * the config option `keep` preserves. Current values stay, and watches that are up to date continue.
   *
   * The call resolves when every member that answers has deleted its history. It is safe to repeat the call. The caller
   * needs the permission `admin`.
   *
   * @throws `INVALID_ARGUMENT` - the store has not reached that revision yet. Nothing is deleted.
   * @throws `UNSUPPORTED` - a member runs a version of Concord that lacks this call. The error names the member.
   * @throws `TIMEOUT` - a member answers, but has not deleted its history within 30 seconds. It is unknown whether the
   *   history was deleted.
   * @throws the other errors of `db.put`.
   */
  (options?: CompactOptions): Promise<CompactedHistory>
}
