/**
 * The subscriptions of one caller in this process. Those that keep up share one stream. One whose queue is full leaves it, and
 * costs nothing until its handler has emptied the queue. It then reads on from the change log over a second stream, which all
 * that are behind share, and returns when it has caught up. So a slow subscriber holds up no other, and misses nothing.
 */
import { callerKey, type MethodContext, type Revision, type Store } from '../../../core/plugin.ts'
import { Feed, type FeedOwner } from './feed.ts'
import type { Subscriber, SubscriberOwner } from './subscriber.ts'

/** Bounds of the waiting messages of one subscriber, and of all. One record of a stream may exceed them. */
const MAX_QUEUE_BYTES = 1024 * 1024
const MAX_QUEUES_BYTES = 32 * 1024 * 1024
/** The first stream goes back by up to this many revisions for a subscriber. */
const NEAR_REVISIONS = 1000

/** By `callerKey`. */
const hubs = new Map<string, Hub>()

export class Hub implements SubscriberOwner, FeedOwner {
  queuedBytes = 0
  readonly #key: string
  readonly #current: Feed
  readonly #behind: Feed
  /** Undefined: the subscriber has left its stream. */
  readonly #feeds = new Map<Subscriber, Feed | undefined>()
  /** The highest revision that this process has heard of. */
  #newest: Revision = 0

  /** `add` must follow. */
  static of(ctx: MethodContext, given: Store): Hub {
    // A lazy client names its caller only in the stores that it derives once it is connected.
    const store = given.with({})
    const key = callerKey(store)
    if (!hubs.has(key)) hubs.set(key, new Hub(key, ctx, store))
    return hubs.get(key)!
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

  drained(subscriber: Subscriber): void {
    if (this.#feeds.get(subscriber) === undefined) this.#attach(subscriber)
  }

  received(feed: Feed, revision: Revision, served: ReadonlySet<Subscriber>): void {
    this.#newest = Math.max(this.#newest, revision)
    for (const subscriber of served) void subscriber.run()
    for (const subscriber of served) {
      const isFull = subscriber.queuedBytes > MAX_QUEUE_BYTES || this.queuedBytes > MAX_QUEUES_BYTES
      if (subscriber.isIdle || !isFull) continue
      this.#detach(subscriber)
      // It may be what has kept the stream back.
      feed.reopen()
    }
    if (feed !== this.#behind || !this.#isNear(revision)) return
    for (const subscriber of Array.from(feed.subscribers)) {
      this.#detach(subscriber)
      this.#attach(subscriber)
    }
  }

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
