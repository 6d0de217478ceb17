/**
 * One stream of messages, for many subscribers. It starts at the lowest of their positions, and each skips what it has got before.
 * A client resumes the stream by itself; the loop here is for the errors that end one, also on a node in this process.
 */
import { decodedBytes } from '../../../core/base/to-array.ts'
import { type Reaction, StreamLoop } from '../../../core/base/stream-loop.ts'
import {
  ConcordError,
  type ErrorCode,
  type MethodContext,
  type Revision,
  type Store,
} from '../../../core/plugin.ts'
import { ChannelIndex, type ChannelPattern } from './channel-index.ts'
import { coverOf } from './cover.ts'
import { type MessageBatch, pubsubOf } from './protocol.ts'
import type { Subscriber } from './subscriber.ts'

/** Memory of a queued message, besides its content. */
const OVERHEAD_BYTES = 128
/** A new stream would fail in the same way. Every other error is waited out. */
const FINAL: ReadonlySet<ErrorCode> = new Set(['UNAUTHORIZED', 'INVALID_ARGUMENT', 'INVALID_OPTION'])

export interface FeedOwner {
  /** @param served the subscribers that have new messages in their queues. */
  received(feed: Feed, revision: Revision, served: ReadonlySet<Subscriber>): void
  /** The store has lost writes, so that positions mean nothing any more. Its history now continues after `revision`. */
  historyReplaced(revision: Revision): void
}

export class Feed {
  readonly subscribers = new Set<Subscriber>()
  readonly #loop: StreamLoop
  readonly #store: Store
  readonly #owner: FeedOwner
  readonly #index = new ChannelIndex<Subscriber>()
  /** The open stream, what it asks for, and the revision up to which it has served all subscribers. */
  #stream: { readonly cover: ChannelIndex<true>; position: Revision } | undefined
  /** The highest position that came with a mark, by which a node notices that it has another history. */
  #marked: { readonly revision: Revision; readonly mark: string } | undefined
  /** The caller's grants are narrower than the prefixes that cover its channels. */
  #isExact = false
  /** Whether the last stream has asked for more channels than its subscribers want. */
  #isWidened = false

  constructor(ctx: MethodContext, store: Store, owner: FeedOwner) {
    this.#store = store
    this.#owner = owner
    this.#loop = new StreamLoop(ctx, {
      pausesMs: [100, 2000],
      keepAlive: true,
      read: (signal) => this.#read(signal),
      onError: (error, signal) => this.#handle(error as Error, signal),
    })
  }

  positionOf({ position }: Subscriber): Revision {
    return Math.max(position, this.#stream?.position ?? 0)
  }

  add(subscriber: Subscriber): void {
    const stream = this.#stream
    const isServed =
      stream?.cover.covers(subscriber.pattern) === true && stream.position <= subscriber.position
    if (!isServed) this.reopen()
    this.subscribers.add(subscriber)
    this.#index.add(subscriber.pattern, subscriber)
  }

  remove(subscriber: Subscriber): void {
    subscriber.position = this.positionOf(subscriber)
    this.subscribers.delete(subscriber)
    this.#index.delete(subscriber.pattern, subscriber)
    if (this.subscribers.size === 0) this.#close()
  }

  /** Ends the stream, and opens the next one soon: once for all subscribers that are added together. */
  reopen(): void {
    this.#close()
    this.#loop.restartSoon()
  }

  /** Like `reopen`, on a store that has another history. */
  restart(): void {
    this.#marked = undefined
    this.reopen()
  }

  #close(): void {
    if (this.#stream === undefined) return
    for (const subscriber of this.subscribers) subscriber.position = this.positionOf(subscriber)
    this.#loop.stop()
    this.#stream = undefined
  }

  async #read(signal: AbortSignal): Promise<'done' | void> {
    if (this.subscribers.size === 0) return 'done'
    for (const subscriber of this.subscribers) subscriber.position = this.positionOf(subscriber)
    const patterns = this.#patterns()
    const asked = this.#isExact ? patterns : coverOf(patterns)
    this.#isWidened = asked !== patterns
    const stream = { cover: new ChannelIndex<true>(), position: Infinity }
    for (const pattern of asked) stream.cover.add(pattern, true)
    for (const { position } of this.subscribers) stream.position = Math.min(stream.position, position)
    this.#stream = stream
    const { position: after } = stream
    const namesOf = (isPrefix: boolean): string[] =>
      asked.filter((one) => one.isPrefix === isPrefix).map(({ name }) => name)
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
    // The stream goes back for one subscriber. The positions of the others must still be in the node's history.
    if (marked !== undefined && marked.revision > after)
      for await (const _ of pubsub.receive({ ...input, after: marked.revision, afterMark: marked.mark }))
        break
    for await (const batch of pubsub.receive(input)) {
      if (signal.aborted) return
      const { revision, mark } = batch
      if (mark !== undefined && revision >= (this.#marked?.revision ?? 0)) this.#marked = { revision, mark }
      if (revision > stream.position) this.#distribute(stream, batch)
    }
  }

  /** Without duplicates. */
  #patterns(): ChannelPattern[] {
    const all = Array.from(
      this.subscribers,
      ({ pattern }) => [`${pattern.isPrefix} ${pattern.name}`, pattern] as const,
    )
    return [...new Map(all).values()]
  }

  /** Queues all messages before any handler runs, since a handler may subscribe or close. */
  #distribute(stream: { position: Revision }, { revision, messages, isMissed }: MessageBatch): void {
    const served = new Set<Subscriber>()
    if (isMissed === true) {
      const notice = {
        revision,
        bytes: OVERHEAD_BYTES,
        channel: undefined,
        message: undefined,
        isShared: false,
      }
      for (const subscriber of this.subscribers) if (subscriber.position < revision) served.add(subscriber)
      for (const subscriber of served) subscriber.push(notice)
    }
    for (const { channel, revision: at, message } of messages) {
      const receivers = this.#index.find(channel).filter(({ position }) => position < at)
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

  /** Finds out which subscribers have lost their permission. */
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
