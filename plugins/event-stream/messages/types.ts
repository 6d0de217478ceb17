/** The types of `db.publish` and `db.subscribe`. */
import type { CallOptions, Guard, Revision, Value } from '../../../core/plugin.ts'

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
   *
   * @param channel 1 to 900 bytes of UTF-8.
   * @param message any value that the store can hold, of less than `limits.valueBytes`.
   * @throws `SLICE_MISSING` - a member has an earlier version, or has the plugin off. `NOT_READY` - before the first message of a
   *   cluster, a member does not answer. `OVERLOADED` - 64 MiB of this store's messages are waiting. Otherwise like `db.put`.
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
