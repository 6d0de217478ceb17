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
  /** Only changes before this revision: `next` of the previous page. Default: from the newest change on. */
  readonly before?: Revision | undefined
  /** How fresh the newest change is. Default: as for `db.get`. */
  readonly consistency?: Consistency | undefined
}

/** How one revision left a key. Of several changes in one transaction, this is the last. */
export interface HistoryChange<T = unknown> {
  /** `touch` has changed only the TTL; `expire`: the TTL has ended. */
  readonly type: Change['type']
  /** Revision of the change; pass it to `db.revert`. */
  readonly revision: Revision
  /** When the change was committed, by the leader's wall clock, in ms since 1970 UTC. */
  readonly time: number
  /** Number of changes since the key was created; the first is 1. */
  readonly version: number
  /** The value after the change; absent if the key was deleted or has expired. */
  readonly value?: T
  /** Seconds that the key had left to live at that time; null: it had no TTL. Absent together with `value`. */
  readonly ttl?: number | null
  /** The caller, if a plugin identified it: `token:ID` with auth. Absent for `expire`. */
  readonly actor?: string
  /** The request id of the call, if it had one. */
  readonly requestId?: string
  /** W3C traceparent of the call, if a plugin added one. */
  readonly trace?: string
}

/** One page of the history of a key. */
export interface History<T = unknown> {
  /** Newest first. */
  readonly changes: readonly HistoryChange<T>[]
  /** The revision of the key at the time of the call, 0 if it is absent: pass it as `ifRevision` to `db.revert`. */
  readonly current: Revision
  /**
   * `before` for the next page; null: the history ends here, or has a gap. A page ends early at 4 MiB of values, and when 128 MiB
   * of the change log have been searched, so even an empty page may have a next one.
   */
  readonly next: Revision | null
  /**
   * Where retention ends: this node keeps the changes after this revision. 0: it keeps all that were ever made. On the last
   * page it may be the revision of a restore of the key, or where its versions of `keep` end.
   */
  readonly oldest: Revision
  /**
   * On the last page: the value that the key had where retention ends, if it existed then. The time, actor and TTL of
   * that change are gone, but `db.revert` accepts its revision. Absent after `changes` if a `read` tap refuses the value.
   */
  readonly earliest?: { readonly revision: Revision; readonly value: T }
  /**
   * On the last page: changes may be missing here, as after a restore, but the history goes on beyond that gap. Pass this as
   * `before` to read on.
   */
  readonly beforeGap?: Revision
}

/** The argument of `db.revert`. */
export interface RevertOptions extends WriteOptions {
  /** The key, which need not exist any more. The caller needs the permissions `read` and `write` on it. */
  readonly key: Key
  /** The revision whose value is written: that of a `put` or `touch` in the history of the key, or of `earliest`. */
  readonly revision: Revision
  /**
   * Writes only if the key has this revision, or is absent for 0: pass `current` of the history that you have seen.
   * Default: the revision that the key has when the call begins.
   */
  readonly ifRevision?: Revision | undefined
  /**
   * Seconds to live, more than 0. Default: the `ttl` of that change, counted from now; none for `earliest`, unless that is still
   * the current value.
   */
  readonly ttl?: number | undefined
}

/** `db.history`. */
export interface HistoryMethod {
  /**
   * The changes of a key that this node still keeps, newest first, a page at a time. `T` is the expected type of the
   * values; it is not checked.
   *
   * @throws `OVERLOADED` - 4096 calls of `history` and `revert` are in progress on the node. Otherwise like `db.get`.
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
   * Writes an earlier value of a key again, as a new change. Resolves like `db.putIf`: with `ok: false`, and without a
   * write, if the key does not have the expected revision.
   *
   * @throws `COMPACTED` - the node has dropped that revision's value. `INVALID_ARGUMENT` - the revision did not change
   *   the key, or removed it. `NOT_READY` - the node is still fetching that revision from another member.
   *   Otherwise like `db.history` and `db.putIf`.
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
   * The last revision whose changes are deleted, with the values that they replaced. Default: the current one. A field that
   * is `undefined` is refused.
   */
  readonly revision?: Revision
}

/** `db.compactHistory`. */
export interface CompactHistoryMethod {
  /**
   * Deletes the history of all keys up to a revision, with the versions of `keep`, on every member. Resolves when every member that answers has done so.
   * Current values stay, and watches that are up to date continue. Needs the permission `admin`. Safe to repeat.
   *
   * @throws `INVALID_ARGUMENT` - the store has not reached the revision; nothing is deleted. `UNSUPPORTED` - the member that
   *   the error names runs a version without this call. `TIMEOUT` - a member answers, but has not deleted its history within
   *   30 s; the outcome is unknown. Otherwise like `db.put`.
   */
  (options?: CompactOptions): Promise<CompactedHistory>
}
