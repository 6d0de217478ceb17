/** One subscription: the messages that wait for its handler, and the calls of the application's functions. */
import { isDate, isMap, isSet, isUint8Array } from 'node:util/types'
import { isThenable } from '../../../core/base/guards.ts'
import type { Log, Revision } from '../../../core/plugin.ts'
import type { ChannelPattern } from './channel-index.ts'
import type { MessageInfo, SubscribeOptions } from '../methods.ts'

interface Functions extends Pick<SubscribeOptions, 'onMissed' | 'onError'> {
  readonly handler: (message: unknown, info: MessageInfo) => unknown
  readonly log: Log
}

/** A message, or the notice that those up to `revision` were missed. */
export interface Delivery {
  readonly revision: Revision
  readonly bytes: number
  /** Undefined for the notice. */
  readonly channel: string | undefined
  readonly message: unknown
  /** Other subscribers get the same message, so each needs a copy. */
  readonly isShared: boolean
}

/** What a subscriber tells the streams of its caller. */
export interface SubscriberOwner {
  /** Bytes in the queues of all its subscribers. */
  queuedBytes: number
  /** The revision up to which the subscriber has got, or queued, all its messages. */
  positionOf(subscriber: Subscriber): Revision
  drained(subscriber: Subscriber): void
  remove(subscriber: Subscriber): void
}

export class Subscriber {
  readonly pattern: ChannelPattern
  /** No message up to this revision is still to be queued. While a stream serves it, that stream may be further. */
  position: Revision
  queuedBytes = 0
  error: Error | undefined
  onEnd: (() => void) | undefined
  readonly #functions: Functions
  readonly #owner: SubscriberOwner
  #queue: (Delivery | undefined)[] = []
  #head = 0
  /** While the queue is not empty, or after the end: the revision up to which all messages have been handled. */
  #handled: Revision
  #isRunning = false
  #isEnded = false

  constructor(pattern: ChannelPattern, after: Revision, functions: Functions, owner: SubscriberOwner) {
    this.pattern = pattern
    this.position = this.#handled = after
    this.#functions = functions
    this.#owner = owner
  }

  get isIdle(): boolean {
    return this.#head === this.#queue.length
  }

  get handledRevision(): Revision {
    return this.isIdle && !this.#isEnded ? this.#owner.positionOf(this) : this.#handled
  }

  /** Queues it, before its stream moves on. `run` must follow. */
  push(delivery: Delivery): void {
    this.#handled = this.handledRevision
    this.#queue.push(delivery)
    this.#count(delivery.bytes)
  }

  /** Calls the functions for all that is queued, unless that is in progress. Never rejects. */
  async run(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    while (!this.isIdle) {
      const delivery = this.#queue[this.#head]!
      try {
        const result = this.#call(delivery)
        if (isThenable(result)) await result
      } catch (error) {
        this.#report(error, 'a function of a subscription has failed')
      }
      this.#handled = delivery.revision
      if (!this.#isEnded) this.#shift(delivery)
    }
    this.#isRunning = false
    if (!this.#isEnded) this.#owner.drained(this)
  }

  #call({ channel, revision, message, isShared }: Delivery): unknown {
    const { handler, onMissed, log } = this.#functions
    if (channel !== undefined) return handler(isShared ? copyOf(message) : message, { channel, revision })
    const missed = { after: this.#handled, revision }
    if (onMissed !== undefined) return onMissed(missed)
    const text =
      'a subscription may have missed messages, because they are no longer kept, and goes on. Handle that in onMissed'
    return log.error({ channel: this.pattern.name, ...missed }, text)
  }

  #shift({ bytes }: Delivery): void {
    this.#count(-bytes)
    this.#queue[this.#head++] = undefined
    if (this.#head * 2 < this.#queue.length) return
    this.#queue = this.#queue.slice(this.#head)
    this.#head = 0
  }

  #count(bytes: number): void {
    this.queuedBytes += bytes
    this.#owner.queuedBytes += bytes
  }

  /** @param error why it cannot go on; undefined if it was closed. */
  end(error?: Error): void {
    if (this.#isEnded) return
    this.#handled = this.handledRevision
    this.#isEnded = true
    this.#count(-this.queuedBytes)
    this.#queue = []
    this.#head = 0
    this.#owner.remove(this)
    this.onEnd?.()
    this.error = error
    if (error !== undefined) this.#report(error, 'a subscription has ended, and gets no more messages')
  }

  #report(error: unknown, text: string): void {
    const { onError, log } = this.#functions
    const write = (err: unknown): void => log.error({ err, channel: this.pattern.name }, text)
    if (onError === undefined) write(error)
    else (async () => onError(error))().catch(write)
  }
}

/** A deep copy of a decoded value. `structuredClone` would turn a `Buffer` into a `Uint8Array`. */
function copyOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(copyOf)
  if (isUint8Array(value)) return Buffer.isBuffer(value) ? Buffer.from(value) : value.slice()
  if (isDate(value)) return new Date(value)
  if (isSet(value)) return new Set(Array.from(value, copyOf))
  if (isMap(value)) return new Map(Array.from(value, ([key, item]) => [copyOf(key), copyOf(item)]))
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copyOf(item)]))
}
