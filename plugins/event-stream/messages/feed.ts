/**
 * Reads one stream of published messages from the node, and distributes them to many subscribers (calls of
 * `db.subscribe`) in this process. hub.ts owns the feeds, and decides which subscriber belongs to which feed.
 *
 * Each message has a revision, the store's counter of writes. The "position" of a subscriber or a stream is the
 * revision up to which it has received its messages. The stream starts at the lowest position of its subscribers, and
 * each subscriber skips what it has already. If A is at 100 and B at 120, the stream starts after 100, and only A gets
 * message 110.
 *
 * A subscriber's "pattern" is the channel, or the prefix of channels, that it wants. An open stream cannot be changed.
 * So the feed reopens the stream when a new subscriber needs other channels or older messages (newcomers.ts). If there
 * are many patterns, the stream is "widened": it asks for a few prefixes that cover them all (cover.ts), and the feed
 * drops the surplus.
 *
 * A store that has lost writes uses their revisions again, and so has "another history". To notice that, the feed
 * passes its latest "mark" back to the node when it reopens the stream, unless all subscribers are past that mark. A
 * mark is a fingerprint of the last write up to a position.
 *
 * A client resumes a stream by itself after a lost connection. The feed's loop is for the errors that end a stream,
 * which also happen with a node in this process.
 */
import { overriding } from '../../../engine/private-interfaces/call-limits.ts'
import { decodedBytes } from '../../../engine/helpers/to-array.ts'
import { type Reaction, StreamLoop } from '../../../engine/helpers/stream-loop.ts'
import {
  type Clock,
  ConcordError,
  type ErrorCode,
  type MethodContext,
  type Revision,
  type Store,
} from '../../../engine/plugin.ts'
import { ChannelIndex, type ChannelPattern } from './channel-index.ts'
import { coverOf } from './cover.ts'
import { Newcomers } from './newcomers.ts'
import { type MessageBatch, pubsubOf } from './protocol.ts'
import type { Subscriber } from './subscriber.ts'

/** Memory of a queued message, besides its content. */
const OVERHEAD_BYTES = 128
/** These errors end all subscriptions of the feed, because a new stream would fail in the same way. */
const FINAL: ReadonlySet<ErrorCode> = new Set(['UNAUTHORIZED', 'INVALID_ARGUMENT', 'INVALID_OPTION'])

export interface FeedOwner {
  /**
   * Called after the feed has queued the messages up to `revision`.
   *
   * @param served the subscribers that have new messages in their queues.
   */
  received(feed: Feed, revision: Revision, served: ReadonlySet<Subscriber>): void
  /**
   * Called if the store has lost writes, which makes all positions meaningless. Reading must go on after `revision`.
   */
  historyReplaced(revision: Revision): void
}

interface Stream {
  /** The patterns that the stream asks for. */
  readonly cover: ChannelIndex<true>
  /** The subscribers that get nothing from this stream, and wait for the next. */
  readonly newcomers: Newcomers
  /** The revision up to which the stream has served all other subscribers. */
  position: Revision
}

export class Feed {
  readonly subscribers = new Set<Subscriber>()
  readonly #loop: StreamLoop
  readonly #clock: Clock
  readonly #store: Store
  readonly #owner: FeedOwner
  readonly #index = new ChannelIndex<Subscriber>()
  /**
   * The open stream.
   *
   * The `position` field of a subscriber is not updated for each message. The true position is the higher of the two
   * (see `positionOf`), and is copied to the subscriber before it leaves or the stream is dropped.
   */
  #stream: Stream | undefined
  /** The highest position that came with a mark, and that mark. */
  #marked: { readonly revision: Revision; readonly mark: string } | undefined
  /**
   * Set once a widened stream was refused, because the caller may be allowed to read its channels but not the prefixes
   * that cover them. Streams then ask for the exact patterns.
   */
  #isExact = false
  /** Whether the last stream has asked for more channels than its subscribers want. */
  #isWidened = false

  constructor(ctx: MethodContext, store: Store, owner: FeedOwner) {
    this.#clock = ctx.clock
    this.#store = store
    this.#owner = owner
    this.#loop = new StreamLoop(ctx, {
      pausesMs: [100, 2000],
      keepAlive: true,
      // The subscribers share the stream, so the signal of the one whose store this is must not end it.
      read: (signal) => this.#read(overriding(signal)),
      onError: (error, signal) => this.#handle(error as Error, signal),
    })
  }

  positionOf(subscriber: Subscriber): Revision {
    const stream = this.#stream
    if (stream === undefined || stream.newcomers.has(subscriber)) return subscriber.position
    return Math.max(subscriber.position, stream.position)
  }

  /** Adds a subscriber. It waits for the next stream if the open one lacks its channels or has passed its position. */
  add(subscriber: Subscriber): void {
    this.subscribers.add(subscriber)
    this.#index.add(subscriber.pattern, subscriber)
    const stream = this.#stream
    if (stream === undefined) return this.reopen()
    const isServed = stream.cover.covers(subscriber.pattern) && stream.position <= subscriber.position
    if (!isServed) stream.newcomers.add(subscriber)
  }

  remove(subscriber: Subscriber): void {
    subscriber.position = this.positionOf(subscriber)
    this.#stream?.newcomers.delete(subscriber)
    this.subscribers.delete(subscriber)
    this.#index.delete(subscriber.pattern, subscriber)
    if (this.subscribers.size === 0) this.#close()
  }

  /**
   * Ends the stream, and opens the next one soon. The delay lets subscribers that are added together share one
   * reopening.
   */
  reopen(): void {
    this.#close()
    this.#loop.restartSoon()
  }

  /**
   * Like `reopen`, but also forgets the mark. Used when the store has another history, in which the mark is invalid.
   */
  restart(): void {
    this.#marked = undefined
    this.reopen()
  }

  #close(): void {
    if (this.#stream === undefined) return
    this.#forgetStream()
    this.#loop.stop()
  }

  #forgetStream(): void {
    for (const subscriber of this.subscribers) subscriber.position = this.positionOf(subscriber)
    this.#stream?.newcomers.cancel()
    this.#stream = undefined
  }

  /** Opens a stream for the current subscribers, and distributes its messages until it ends. */
  async #read(signal: AbortSignal): Promise<'done' | void> {
    if (this.subscribers.size === 0) return 'done'
    this.#forgetStream()
    const patterns = this.#patterns()
    const streamPatterns = this.#isExact ? patterns : coverOf(patterns)
    this.#isWidened = streamPatterns !== patterns
    const newcomers = new Newcomers(this.#clock, () => this.reopen())
    const stream: Stream = { cover: new ChannelIndex<true>(), newcomers, position: Infinity }
    for (const pattern of streamPatterns) stream.cover.add(pattern, true)
    for (const { position } of this.subscribers) stream.position = Math.min(stream.position, position)
    this.#stream = stream
    const { position: after } = stream
    const namesOf = (isPrefix: boolean): string[] =>
      streamPatterns.filter((pattern) => pattern.isPrefix === isPrefix).map(({ name }) => name)
    const marked = this.#marked
    const afterMark = marked?.revision === after ? marked.mark : undefined
    const input = {
      channels: namesOf(false),
      prefixes: namesOf(true),
      after,
      afterMark,
      marks: true,
      signal,
    } as const
    const pubsub = pubsubOf(this.#store)
    // The stream starts before the marked position, because some subscriber is behind. The others may have received
    // writes that the store has lost since. So first open a stream at the mark, only to have the node check it.
    if (marked !== undefined && marked.revision > after)
      for await (const _ of pubsub.receive({ ...input, after: marked.revision, afterMark: marked.mark }))
        break
    for await (const batch of pubsub.receive(input)) {
      if (signal.aborted) return
      const { revision, mark } = batch
      if (mark !== undefined && revision >= (this.#marked?.revision ?? 0)) this.#marked = { revision, mark }
      if (revision > stream.position) this.#distribute(stream, batch)
      if (this.#stream === stream) newcomers.noteRecord()
    }
  }

  /** The patterns of all subscribers, without duplicates. */
  #patterns(): ChannelPattern[] {
    const all = Array.from(
      this.subscribers,
      ({ pattern }) => [`${pattern.isPrefix} ${pattern.name}`, pattern] as const,
    )
    return [...new Map(all).values()]
  }

  /**
   * Puts the messages of a batch into the queues of their subscribers, and then tells the hub, which runs the handlers.
   * All queuing comes first, because a handler may subscribe or close a subscription.
   */
  #distribute(stream: Stream, { revision, messages, isMissed }: MessageBatch): void {
    const served = new Set<Subscriber>()
    const isDue = (subscriber: Subscriber, at: Revision): boolean =>
      subscriber.position < at && !stream.newcomers.has(subscriber)
    if (isMissed === true) {
      const notice = {
        revision,
        bytes: OVERHEAD_BYTES,
        channel: undefined,
        message: undefined,
        isShared: false,
      }
      for (const subscriber of this.subscribers) if (isDue(subscriber, revision)) served.add(subscriber)
      for (const subscriber of served) subscriber.push(notice)
    }
    for (const { channel, revision: at, message } of messages) {
      const receivers = this.#index.find(channel).filter((subscriber) => isDue(subscriber, at))
      if (receivers.length === 0) continue
      const bytes = OVERHEAD_BYTES + channel.length + decodedBytes(message)
      const delivery = { revision: at, bytes, channel, message, isShared: receivers.length > 1 }
      for (const subscriber of receivers) {
        subscriber.push(delivery)
        served.add(subscriber)
      }
    }
    stream.position = revision
    this.#loop.resetPause()
    this.#owner.received(this, revision, served)
  }

  /** Reacts to the error that has ended the stream. Afterwards the loop opens a new one, if subscribers are left. */
  async #handle(error: Error, signal: AbortSignal): Promise<Reaction> {
    const code = ConcordError.is(error) ? error.code : undefined
    const isOtherCluster = code === 'CANNOT_CONNECT' && !(error as ConcordError).retryable
    if (code === undefined || FINAL.has(code) || isOtherCluster) {
      for (const subscriber of Array.from(this.subscribers)) subscriber.end(error)
    } else if (code === 'FORBIDDEN') {
      if (this.#isWidened) this.#isExact = true
      else await this.#endForbidden(signal)
    } else if (code === 'REVISION_UNKNOWN') {
      const [{ pattern }] = this.subscribers as Iterable<Subscriber> as [Subscriber]
      const revision = await this.#currentRevision(pattern, signal).catch(() => undefined)
      if (revision === undefined || signal.aborted) return
      this.#owner.historyReplaced(revision)
    } else {
      return { warning: 'the stream of subscriptions has ended, and is opened again' }
    }
  }

  /**
   * Ends the subscribers that have lost their permission. The stream fails as a whole, so each pattern is tried alone.
   */
  async #endForbidden(signal: AbortSignal): Promise<void> {
    const check = (subscriber: Subscriber): Promise<unknown> =>
      this.#currentRevision(subscriber.pattern, signal).catch((error: unknown) => {
        if (ConcordError.is(error) && error.code === 'FORBIDDEN') subscriber.end(error)
      })
    await Promise.all(Array.from(this.subscribers, check))
  }

  #currentRevision({ name, isPrefix }: ChannelPattern, signal: AbortSignal): Promise<Revision> {
    return pubsubOf(this.#store.with({ signal })).position({
      [isPrefix ? 'prefix' : 'channel']: name,
      after: undefined,
    })
  }
}
