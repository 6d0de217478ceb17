/** The methods that the plugin adds to every store, on a node in this process and through `connect`. */
import type { CallOptions, Change, Consistency, Guard, Key, Revision, Value } from '../../core/plugin.ts'

/** One of several selections of a watch. */
export interface WatchSelection {
  /** Unique name that changes of this selection carry; 1 to 64 characters. */
  readonly name: string
  /** See `WatchOptions.prefix`. */
  readonly prefix?: string
  /** See `WatchOptions.key`. */
  readonly key?: Key
  /** See `WatchOptions.keys`. */
  readonly keys?: readonly Key[]
  /** See `WatchOptions.glob`. */
  readonly glob?: string
  /** See `WatchOptions.regex`. */
  readonly regex?: string | RegExp
  /** See `WatchOptions.pattern`. */
  readonly pattern?: string
  /** See `WatchOptions.types`. */
  readonly types?: readonly Change['type'][]
}

/** The options of a watch: which changes it delivers, and where it starts. */
export interface WatchOptions extends CallOptions {
  /**
   * Only keys that start with this; default all; at most 2048 characters. The caller needs the permission `read` on
   * all of them, or on all that start like `glob` before its first `*`.
   */
  readonly prefix?: string | undefined
  /**
   * Only this key, which need not exist. The caller needs the permission `read` on it alone. `undefined` counts as left
   * out, as for `prefix`: the watch then selects all keys.
   */
  readonly key?: Key
  /** Like `key`, and instead of it, for 1 to 500 keys; the limit applies to all selections of a watch together. */
  readonly keys?: readonly Key[]
  /**
   * Only keys that match this as a whole: `user:*:name`. `*` stands for any characters, every other character for
   * itself. At most 2048 characters.
   */
  readonly glob?: string | undefined
  /**
   * Only keys in which this regular expression matches anywhere. Text has the RE2 syntax, at most 500 characters and 600
   * compiled steps, and needs the package `re2js` on the node. A `RegExp` is accepted only in the node's own process,
   * and not with `shared` or `thread`.
   */
  readonly regex?: string | RegExp | undefined
  /** Selects the same keys as `glob`. Prefer that: in queries, `pattern` is a regular expression. At most 2048 characters. */
  readonly pattern?: string | undefined
  /** Only changes of these types; default all. A copy of the keys needs `expire` as well as `delete`. */
  readonly types?: readonly Change['type'][] | undefined
  /**
   * 1 to 32 selections in one stream, instead of the options above. Each change lists the selections that it matches.
   * The caller needs the permission `read` on each. Their regular expressions may have 1200 steps together.
   */
  readonly selections?: readonly WatchSelection[] | undefined
  /**
   * Leaves out changes whose `requestId` starts with this text. A program that writes to the keys it watches can use
   * a common prefix for its request ids (`put(key, value, { requestId: 'me/1' })`), and watch `except: 'me/'`.
   * Choose a new prefix at each start, so that no id is used twice. At most 2048 characters.
   */
  readonly except?: string | undefined
  /** Starts after this revision: the `revision` of the last batch that you processed. Default: starts now. */
  readonly after?: Revision | undefined
  // COMPAT(wire, e996b295): nodes of that build ignore it.
  /**
   * The `mark` of the batch whose revision is `after`. The watch fails with `REVISION_UNKNOWN` if the store has reached that
   * revision in another history. Nodes of earlier versions do not check it, and nothing is checked if neither history has
   * kept the last change up to that revision. Default: no such check.
   */
  readonly afterMark?: string | undefined
  /** Adds a `mark` to each batch from which the watch can be resumed. Default false. */
  readonly marks?: boolean | undefined
  /**
   * Starts with a snapshot of the current keys, followed by all later changes, without gaps or repetitions. With
   * `after`: only if the changes after that revision are no longer kept. If the reader falls behind the kept changes,
   * the watch continues with another snapshot. Its keys arrive as changes of the type `put`, to which `types` applies.
   * Default false.
   */
  readonly snapshot?: boolean | undefined
  /** Adds the value before each change. One that was too large to keep counts as exceeding `maxBatchBytes`. Default false. */
  readonly previous?: boolean | undefined
  /**
   * Also delivers an empty batch, with `leaderlessMs`, when no batch was delivered for this many ms; at least 100.
   * Default: no heartbeats, so you cannot distinguish a node without changes from one that is cut off.
   */
  readonly heartbeatMs?: number | undefined
  /**
   * Batches whose selected changes are larger than this, in bytes, are not delivered: any selected key may have
   * changed in them. With `snapshot: true` a snapshot of the current keys follows instead; otherwise the watch ends
   * with `COMPACTED`. 1024 to 64 MiB; default 32 MiB. Compressed values count as they are stored, and may have
   * 256 MiB together before compression.
   */
  readonly maxBatchBytes?: number | undefined
  /** Consistency of the first snapshot. Default: that of the store. */
  readonly consistency?: Consistency | undefined
}

/** One change of one key. `T` is the expected type of the values; it is not checked. */
export interface WatchedChange<T = unknown> {
  /** `expire`: the TTL of the key has ended. In a snapshot always `put`. */
  readonly type: Change['type']
  /** The changed key. */
  readonly key: Key
  /** The value after the change; absent if the key was deleted or has expired. */
  readonly value?: T
  /** The value before the change, if requested; absent if the key did not exist. */
  readonly previous?: T
  // COMPAT(wire, 1d2f6fa6): nodes of that build do not send it.
  /**
   * Revision of this change; in a snapshot, that of the key's last change. After a `put` or `touch` it is the value for
   * `ifRevision`. Absent from nodes of earlier versions.
   */
  readonly revision: Revision
  // COMPAT(wire, 1d2f6fa6): nodes of that build do not send it.
  /**
   * Seconds that the key had left to live at the `clusterTime` of its batch: it expires at `clusterTime + ttl * 1000`.
   * Null: it does not expire. Absent if the key was deleted or has expired, and from nodes of earlier versions.
   */
  readonly ttl?: number | null
  /** Revision at which the key was created. */
  readonly createRevision: Revision
  /** Number of changes since the key was created; the first is 1. */
  readonly version: number
  /** The caller that made the change, if a plugin such as auth identified it. */
  readonly actor?: string | undefined
  /** The request id of the call that made the change; use it to recognize your own changes. */
  readonly requestId?: string | undefined
  /** W3C traceparent of the call that made the change, if a plugin added one. */
  readonly trace?: string | undefined
  /** Names of the matching selections, in their order; only for a watch with `selections`. */
  readonly selections?: readonly string[] | undefined
}

/**
 * All selected changes of one revision. They are never split, and are the same on every node. A snapshot comes in several
 * batches, and each node sends empty ones at its own times.
 */
export interface WatchBatch<T = unknown> {
  /**
   * Position from which to resume with `after`. It increases from batch to batch, except within a snapshot, whose
   * parts share one revision.
   */
  readonly revision: Revision
  // COMPAT(wire, e996b295): nodes of that build do not send it.
  /**
   * With the option `marks`: identifies the history up to `revision`. Store both, and pass it as `afterMark`. Opaque text of at
   * most 100 characters. Absent in a snapshot before its end, and from nodes of earlier versions.
   */
  readonly mark?: string | undefined
  /**
   * When the changes were committed, by the cluster's clock, in ms since the cluster was founded. For a snapshot: when
   * its keys were read. For any other batch without changes: the current time, as known to the node.
   */
  readonly clusterTime: number
  /**
   * When the changes were committed, by the leader's wall clock, in ms since 1970 UTC; absent in snapshots and in
   * batches without changes.
   */
  readonly wallTime?: number | undefined
  /** The changes in the order in which they were made. Empty: no selected key has changed up to `revision`. */
  readonly changes: readonly WatchedChange<T>[]
  /**
   * Part of a snapshot. Keys that are in no part between `begin` and `end` do not exist. A `begin` before the `end`
   * restarts the snapshot.
   */
  readonly snapshot?: 'begin' | 'part' | 'end' | undefined
  /**
   * In an empty batch of a watch with `heartbeatMs`: for how many ms the node has had no leader, and therefore
   * received no changes; 0 if it has one.
   */
  readonly leaderlessMs?: number | undefined
  /**
   * Only with `connect`, `shared` or `thread`: for how many ms the watch has been without a node. An empty batch reports it after 2 s,
   * and then as each heartbeat, with the `revision` and `clusterTime` of the batch before it. 0 in the first batch after
   * such a report: the watch has a node again.
   */
  readonly disconnectedMs?: number | undefined
  /** Why the watch has no node, as text for a log; only if `disconnectedMs` is more than 0. */
  readonly disconnectReason?: string | undefined
}

/** An open watch: read it in a loop, or with `next`. Declared with `await using`, it ends with its block. */
export type Watch<T = unknown> = AsyncIterableIterator<WatchBatch<T>, undefined, undefined> & AsyncDisposable

/** `db.watch`. */
export interface WatchMethod {
  /**
   * Delivers committed changes in order, each exactly once, from all kinds of writes and expiries, but not those of a
   * restore. By default it starts with the changes after the call, even if the loop begins later. The first batch has the
   * revision at which the watch begins, and no changes; later batches may be empty, too. The watch goes on until the
   * caller leaves the loop, or the loop throws. It can be resumed `after` the last batch, even after a restart and on another node.
   *
   * @throws `COMPACTED` - the changes that come next are no longer kept, a backup was restored, or a batch was
   *   larger than `maxBatchBytes`. Watch with `snapshot: true`, or read the keys again and continue after `details.oldest`.
   * @throws `REVISION_UNKNOWN` - the store has never had the revision `after`: it is another cluster, or it has lost its data.
   *   With `details.reason: 'other-history'` it has lost that revision, and has reached it again with other writes.
   * @throws `OVERLOADED` - the caller has `watchesPerCaller` (10,000) watches on the node; `details.count` has the number.
   * @throws `SNAPSHOT_TOO_OLD` - the reader was too slow for three snapshots in a row.
   * @throws `PLUGIN_FAILED` - a `regex` is text, and `re2js` is not installed.
   * @throws `INVALID_ARGUMENT` - an option is invalid. Like the other errors, it comes from the loop, not from the call.
   *
   * @example
   * ```ts
   * for await (const { changes } of db.watch({ prefix: 'orders/' })) {
   *   for (const { type, key, value } of changes) console.log(type, key, value)
   * }
   * ```
   */
  <T = unknown>(options?: WatchOptions): Watch<T>
}

/** The options of `db.publish`. */
export interface PublishOptions extends CallOptions {
  /** The message is published only while this guard holds. Default: that of the store, if it has one. */
  readonly guard?: Guard | undefined
}

/** The result of `db.publish`. */
export interface PublishResult {
  /** The revision of the message. Each message has one of its own. */
  readonly revision: Revision
}

/** `db.publish`. */
export interface PublishMethod {
  // COMPAT(wire, e3792eb9)
  /**
   * Sends a message to the subscribers of a channel, in every process. Resolves when it is committed. After a lost connection or
   * leader it retries by itself, until its deadline and for at most 5 minutes; the message is still committed only once. The messages of
   * a store keep the order of their calls. Needs the permission `write` on the channel's name.
   * It does not reach watches, or the subscribers of `db.plugin('event-stream')`, which has its own `publish`.
   *
   * @param channel 1 to 900 bytes of UTF-8.
   * @param message any value that the store can hold, of less than `limits.valueBytes`.
   * @throws `SLICE_MISSING` - a member has an earlier version, or has the plugin off. `NOT_READY` - before the first message of a
   *   cluster, a member is down that has not confirmed its version. `OVERLOADED` - 64 MiB of this store's messages are waiting.
   *   Otherwise like `db.put`.
   *
   * @example
   * ```ts
   * await db.publish('orders', { id: 7 })
   * ```
   */
  (channel: string, message: Value, options?: PublishOptions): Promise<PublishResult>
}

/** Where a message came from. */
export interface MessageInfo {
  /** The channel to which it was published. */
  readonly channel: string
  /** Rises from message to message, and is the same for every subscriber. */
  readonly revision: Revision
}

/** Revisions whose messages a subscriber cannot get any more. There may have been none for it. */
export interface MissedMessages {
  /** The subscriber has got all messages up to this revision. */
  readonly after: Revision
  /** It goes on after this one. Below `after` if the store has lost writes, and repeats their revisions. */
  readonly revision: Revision
}

/** The options of `db.subscribe`. */
export interface SubscribeOptions extends CallOptions {
  /** Starts with the messages after this revision. Default: with those that are committed after the call. */
  readonly after?: Revision | undefined
  /**
   * Called in the place of messages that are no longer kept, or that a restore has removed. The subscription then goes on.
   * Default: an error is logged.
   */
  readonly onMissed?: ((missed: MissedMessages) => unknown) | undefined
  /** Gets what the other two functions throw, and the error that ends the subscription. Default: they are logged. */
  readonly onError?: ((error: unknown) => unknown) | undefined
  /** Aborts the call, and later closes the subscription. */
  readonly signal?: AbortSignal | undefined
}

/** The result of `db.subscribe`. Declared with `await using`, it is closed with its block. */
export interface MessageSubscription extends AsyncDisposable {
  /** All messages up to this revision have been handled: pass it as `after` to resume. */
  readonly revision: Revision
  /** The error that has ended the subscription, such as `UNAUTHORIZED` for a revoked token; undefined if none has. */
  readonly error: Error | undefined
  /** The handler is not called again; a call that is running is not awaited. May be called again. */
  close(): Promise<void>
}

/** `db.subscribe`. */
export interface SubscribeMethod {
  /**
   * Calls `handler` for each message of a channel, or of all channels that start with `prefix`. Resolves when the subscription
   * stands. From then on every message arrives once, in one order for all subscribers, also through restarts, takeovers and
   * elections. The next call waits for the promise of the handler. Needs the permission `read` on the name, or on the prefix.
   * `T` is the expected type of the messages; it is not checked.
   *
   * @throws `REVISION_UNKNOWN` - the store has never had the revision `after`. Otherwise like `db.get`.
   *
   * @example
   * ```ts
   * await using orders = await db.subscribe('orders', (order) => console.log(order))
   * ```
   */
  <T = unknown>(
    channel: string | { readonly prefix: string },
    handler: (message: T, info: MessageInfo) => unknown,
    options?: SubscribeOptions,
  ): Promise<MessageSubscription>
}
