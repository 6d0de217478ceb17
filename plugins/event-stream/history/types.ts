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
} from '../../../engine/plugin.ts'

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
  /**
   * The value after the change. It is absent if the key was deleted or has expired. A `touch` may also lack it, if over
   * 64 MiB of values were touched at once.
   */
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

/**
 * One page of the history of a key, as `db.history` returns it. To read older changes, call `db.history` again with the
 * option `before`.
 */
export interface History<T = unknown> {
  /** The changes, newest first. */
  readonly changes: readonly HistoryChange<T>[]
  /**
   * The revision of the key at the time of the call, or 0 if the key does not exist. Pass it as `ifRevision` to
   * `db.revert`, so that you do not overwrite a newer change.
   */
  readonly current: Revision
  /**
   * Pass this as `before` to get the next page. It is null on the last page.
   *
   * Rely on this field and not on the number of changes, because even a short or empty page may be followed by another.
   * A page ends early when it holds 4 MiB of values, or when the node has searched 128 MiB of its log of changes.
   */
  readonly next: Revision | null
  /**
   * Says how far back the history reaches: the changes after this revision are kept. 0 means that all changes are kept.
   *
   * All keys on a node normally have the same `oldest`, with two exceptions:
   *
   * - For a key that was restored from a backup, the last page may give the revision of the restore.
   * - If the config option `plugins.event-stream.keep` keeps extra versions of the key, `oldest` may be the revision at
   *   which those versions begin.
   */
  readonly oldest: Revision
  /**
   * The value that the key had before its oldest kept change. It is present only on the last page, and only if the key
   * existed before that change. You can pass its revision to `db.revert`, but its time, actor and TTL are no longer
   * known.
   *
   * If a plugin's `read` hook refuses to show this value, the page is returned without `earliest`. But if the page
   * has no changes either, the call rejects.
   */
  readonly earliest?: { readonly revision: Revision; readonly value: T }
  /**
   * Lets you read past a gap in the history. A gap is a period whose changes may be missing, for example because a
   * backup was restored.
   *
   * When you page back and reach a gap, `next` is null. If changes from before the gap are kept, that page also has
   * `beforeGap`. Pass it as `before` to read those changes.
   */
  readonly beforeGap?: Revision
}

/**
 * The argument of `db.revert`, which sets a key back to an earlier value. First call `db.history` to choose that value.
 * You can choose one of the `changes` in its result. A node keeps changes only for a while, so the result may also have
 * the field `earliest`, with the value that the key had before the oldest kept change. You can choose that value too.
 */
export interface RevertOptions extends WriteOptions {
  /** The key, which need not exist any more. The caller needs the permissions `read` and `write` on it. */
  readonly key: Key
  /**
   * The revision whose value you want to bring back. Take it from the result of `db.history`: either from a `put` or
   * `touch` in `changes`, or from `earliest`, the oldest value that is still known.
   */
  readonly revision: Revision
  /**
   * Writes only if the key still has this revision, so that you do not overwrite a newer change. Pass the field
   * `current` from the result of `db.history`. With 0, the key must not exist. The default is the revision that the key
   * has when the call begins.
   */
  readonly ifRevision?: Revision
  /**
   * The key's time to live, as a positive number of seconds. The default depends on the value that you bring back:
   *
   * - If the value is from `changes` in the result of `db.history`, its original TTL starts again now.
   * - If the value is from `earliest`, its TTL is unknown. A key that is unchanged since `revision` then keeps its
   *   current TTL. Any other key does not expire.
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
   * Sets `key` back to the value that it had at an earlier `revision`. This is a new write, so the history stays
   * intact.
   *
   * To avoid overwriting someone else's change, pass the key's latest known revision as `ifRevision`. If the key has
   * changed since, nothing is written, and the call resolves with `ok: false`, as `db.putIf` does.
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
   * Deletes the changes up to and including this revision, and the values that they replaced. The default is the
   * current revision. An explicit `revision: undefined` is refused.
   */
  readonly revision?: Revision
}

/** `db.compactHistory`. */
export interface CompactHistoryMethod {
  /**
   * Deletes the history of all keys, on every member of the cluster. If you pass `revision`, later changes stay. Even
   * old versions are deleted, regardless of the plugin's option `keep`. Current values stay, and any watch that is up
   * to date continues.
   *
   * The call resolves when every reachable member has deleted its history. The others do so when they catch up. It is
   * safe to repeat the call. The caller needs the permission `admin`.
   *
   * @throws `INVALID_ARGUMENT` - the store has not reached that revision yet. Nothing is deleted.
   * @throws `TIMEOUT` - a reachable member did not finish within 30 seconds. The history may or may not be deleted.
   * @throws the other errors of `db.put`.
   */
  (options?: CompactOptions): Promise<CompactedHistory>
}
