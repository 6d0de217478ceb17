/**
 * Lets the subscriptions (`db.subscribe`) of a process share streams from the node, without letting a slow subscriber
 * hold up the others. subscribe.ts adds each new subscriber to a hub. There is one hub for each "caller", which means a
 * store together with the token and other options that decide its permissions.
 *
 * A hub has two "feeds" (feed.ts). Each feed reads one stream, and puts the messages into the queues of its
 * subscribers. A subscriber's "position" is the revision (the store's counter of writes) up to which its messages have
 * been queued.
 *
 * 1. The subscribers that keep up share the feed `#current`.
 * 2. A subscriber whose queue is full is taken off its feed. It gets nothing until its handler has emptied the queue.
 * 3. It then continues from its position, because the node keeps recent messages in its change log. If it is far behind
 *    by now, it joins the feed `#behind`, which all such subscribers share.
 * 4. When `#behind` has nearly caught up, its subscribers move to `#current`.
 *
 * So a slow subscriber misses nothing, as long as the node still keeps its messages.
 */
import { sizeOfQueue } from '../../../engine/helpers/queue-sizes.ts'
import { callerKey, type MethodContext, type Revision, type Store } from '../../../engine/plugin.ts'
import { Feed, type FeedOwner } from './feed.ts'
import type { Subscriber, SubscriberOwner } from './subscriber.ts'

/**
 * The limits for the queue of one subscriber, and for all queues of a hub together. They are checked after a batch of
 * messages has been queued, so one batch may exceed them.
 */
const MAX_QUEUE_BYTES = 1024 * 1024
const MAX_QUEUES_BYTES = sizeOfQueue('delivered')
/**
 * A subscriber that is at most this many revisions behind joins `#current`, whose stream goes back for it if necessary.
 */
const NEAR_REVISIONS = 1000

/** The hubs of this process, by `callerKey`. A hub is removed with its last subscriber. */
const hubs = new Map<string, Hub>()

export class Hub implements SubscriberOwner, FeedOwner {
  queuedBytes = 0
  readonly #key: string
  readonly #current: Feed
  readonly #behind: Feed
  /** The feed of each subscriber. It is undefined while the subscriber works off a full queue. */
  readonly #feeds = new Map<Subscriber, Feed | undefined>()
  /** The highest revision of the store that this hub has heard of. */
  #newest: Revision = 0

  /** Returns the caller's hub, and creates it if necessary. `add` must follow, or an empty hub would stay in `hubs`. */
  static of(ctx: MethodContext, callerStore: Store): Hub {
    // A client that connects lazily tells who its caller is only in stores that are derived from it after it has
    // connected. So derive one now.
    const store = callerStore.with({})
    const key = callerKey(store)
    return hubs.getOrInsertComputed(key, () => new Hub(key, ctx, store))
  }

  private constructor(key: string, ctx: MethodContext, store: Store) {
    this.#key = key
    this.#current = new Feed(ctx, store, this)
    this.#behind = new Feed(ctx, store, this)
  }

  add(subscriber: Subscriber, newest: Revision): void {
    this.#newest = Math.max(this.#newest, newest)
    this.#attach(subscriber)
  }

  remove(subscriber: Subscriber): void {
    this.#detach(subscriber)
    this.#feeds.delete(subscriber)
    if (this.#feeds.size === 0) hubs.delete(this.#key)
  }

  positionOf(subscriber: Subscriber): Revision {
    return this.#feeds.get(subscriber)?.positionOf(subscriber) ?? subscriber.position
  }

  /** Called when a subscriber has emptied its queue. If it was taken off its feed, it joins one again. */
  drained(subscriber: Subscriber): void {
    if (this.#feeds.get(subscriber) === undefined) this.#attach(subscriber)
  }

  /** Runs the handlers for new messages, takes full subscribers off the feed, and moves those that have caught up. */
  received(feed: Feed, revision: Revision, served: ReadonlySet<Subscriber>): void {
    this.#newest = Math.max(this.#newest, revision)
    for (const subscriber of served) void subscriber.run()
    for (const subscriber of served) {
      const isFull = subscriber.queuedBytes > MAX_QUEUE_BYTES || this.queuedBytes > MAX_QUEUES_BYTES
      if (subscriber.isIdle || !isFull) continue
      this.#detach(subscriber)
      // The stream may have gone back only for this subscriber. A new stream starts at the lowest position of the
      // others.
      feed.reopen()
    }
    if (feed !== this.#behind || !this.#isNear(revision)) return
    for (const subscriber of Array.from(feed.subscribers)) {
      this.#detach(subscriber)
      this.#attach(subscriber)
    }
  }

  /**
   * The store has lost writes. Tells each subscriber that it may have missed messages, and continues after `revision`.
   */
  historyReplaced(revision: Revision): void {
    this.#newest = revision
    for (const feed of [this.#current, this.#behind]) feed.restart()
    const all = [...this.#feeds.keys()]
    for (const subscriber of all) {
      subscriber.push({ revision, bytes: 0, channel: undefined, message: undefined, isShared: false })
      subscriber.position = revision
    }
    for (const subscriber of all) void subscriber.run()
  }

  #isNear(revision: Revision): boolean {
    return revision >= this.#newest - NEAR_REVISIONS
  }

  #attach(subscriber: Subscriber): void {
    const feed = this.#isNear(subscriber.position) ? this.#current : this.#behind
    this.#feeds.set(subscriber, feed)
    feed.add(subscriber)
  }

  #detach(subscriber: Subscriber): void {
    this.#feeds.get(subscriber)?.remove(subscriber)
    this.#feeds.set(subscriber, undefined)
  }
}
