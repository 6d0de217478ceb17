/**
 * Implements `db.publish` in the application's process. Messages must be committed once each and in the order of the
 * calls, even if the connection or the leader is lost while many of them are on their way.
 *
 * Each node or client has one `Publisher` for the application. A node has more for plugins (see
 * `MethodContext.calledBy`). A publisher numbers the messages, and sends them in batches to the operation `pubsub.send`
 * (send.ts). Several of these calls may be "in flight", that is, sent but not yet answered. Each message names the
 * number of the message before it, if that one is still unanswered. The store refuses a message if that predecessor has
 * not been applied, or if the message itself has been applied already (slice.ts).
 *
 * That makes "recovery" simple. After any failure, the publisher waits for its calls in flight, and then sends all
 * unanswered messages again, oldest first. Suppose that messages 1 to 3 are sent, and the connection breaks after 1 was
 * committed. The publisher sends all three again. The store applies 2 and 3, and for 1 it reports the revision of the
 * first commit.
 *
 * A message is given up if its error is permanent, its time limit passes, or its signal aborts. Later messages then go
 * on without it.
 */
import { inDoubt } from '../../../engine/helpers/in-doubt.ts'
import { sizeOfQueue } from '../../../engine/helpers/queue-sizes.ts'
import { limitsOf } from '../../../engine/private-interfaces/call-limits.ts'
import { codesOf } from '../../../engine/helpers/temporary-errors.ts'
import { heldBytes } from '../../../engine/helpers/to-array.ts'
import {
  AbortError,
  addAbortListener,
  Backoff,
  ConcordError,
  type ErrorCode,
  invalidArgument,
  type MethodContext,
  optionsCheck,
  removeAbortListener,
  type Store,
  type Value,
} from '../../../engine/plugin.ts'
import {
  MAX_BATCH,
  MAX_RETRY_MS,
  type SendOutcome,
  checkChannel,
  errorOfMessage,
  pubsubOf,
} from './protocol.ts'
import type { PublishResult, PublishOptions } from '../methods.ts'

/** `db.publish` throws `OVERLOADED` while the unanswered messages exceed this size, including the overhead of each. */
const MAX_PENDING_BYTES = sizeOfQueue('published')
const MESSAGE_OVERHEAD_BYTES = 256
/** A batch ends with the message that takes it beyond this size. */
const BATCH_BYTES = 256 * 1024
/** No further call begins while this much is in flight, because all of it may have to be sent again after a failure. */
const WINDOW_BYTES = 2 * 1024 * 1024

const TEMPORARY = codesOf(['noLeader', 'overloaded', 'connectionLost', 'timedOut', 'nodeUnavailable'])
/**
 * A single message can make its whole batch fail with these errors. The messages of the batch are then sent again one
 * by one, so that only the bad message fails.
 */
const OF_ONE_MESSAGE: ReadonlySet<ErrorCode> = new Set([
  'FORBIDDEN',
  'INVALID_VALUE',
  'INVALID_ARGUMENT',
  'VALUE_TOO_LARGE',
  'BATCH_TOO_LARGE',
])

const checkOptions = optionsCheck({ others: ['timeoutMs', 'signal', 'token', 'guard'] })

/** A message whose call of `db.publish` has been neither resolved nor rejected. */
interface Pending {
  readonly number: number
  readonly channel: string
  readonly message: Value
  readonly bytes: number
  /** The store, with the options of this call applied. Only messages with the same store object share a batch. */
  readonly store: Store
  readonly calledMs: number
  readonly result: PromiseWithResolvers<PublishResult>
  isInFlight: boolean
  /** An attempt has failed in such a way that the message may have been committed nevertheless. */
  isInDoubt: boolean
  /** The message must be sent in a batch of its own, because a batch with it was refused as a whole. */
  isAlone: boolean
  /** The last temporary error. The caller gets it if the time limit passes. */
  lastError: ConcordError | undefined
  /** Cancels the timer and the abort listener that `#watchLimits` has set up. Undefined until then. */
  stopWatching: (() => void) | undefined
}

/** The publishers of each node or client, by sender. The key is the signal of `MethodContext`, which all its stores share. */
const publishers = new WeakMap<AbortSignal, Map<string, Publisher>>()

export function publish(
  ctx: MethodContext,
  channel: string,
  message: Value,
  options?: PublishOptions,
): Promise<PublishResult> {
  checkChannel('publish', 'channel', channel)
  if (message === undefined)
    throw invalidArgument('message', message, 'a value', { code: 'INVALID_VALUE', prefix: 'publish' })
  if (options !== undefined) checkOptions(options, 'publish')
  const store = options === undefined ? ctx.store : ctx.store.with(options)
  const bySender = publishers.getOrInsertComputed(ctx.signal, () => new Map())
  const publisher = bySender.getOrInsertComputed(ctx.calledBy, () => new Publisher(ctx))
  return publisher.add(store, channel, message)
}

class Publisher {
  readonly #ctx: Pick<MethodContext, 'clock' | 'signal'>
  readonly #id: string
  /** All unanswered messages, oldest first. `#pendingBytes` is the sum of their sizes. */
  readonly #pending = new Set<Pending>()
  /** The messages of `#pending` that are still to be sent. At the end of a recovery, that is all of them. */
  #unsent = new Set<Pending>()
  readonly #backoff = new Backoff(20, 1000)
  #lastNumber = 0
  /** The number of the last message in the batch that was sent last. */
  #lastSent = 0
  #pendingBytes = 0
  /** The size of the batches in flight. It is 0 exactly when no call is in flight. */
  #flyingBytes = 0
  /**
   * Set after a failure, and nothing is sent while it is set. With `now`, sending resumes as soon as no call is in
   * flight. With `pause`, which follows a temporary error, it resumes after a further delay.
   */
  #recovery: 'now' | 'pause' | undefined
  #isGathering = false

  constructor({ clock, signal, entropy }: MethodContext) {
    this.#ctx = { clock, signal }
    this.#id = Buffer.from(entropy.id(), 'base64url').readBigUInt64BE().toString()
  }

  /**
   * Queues a message. The first message of a burst is normally sent at once, so that it keeps its place among the
   * caller's other writes. The messages that follow it synchronously are gathered until a microtask runs, so that they
   * can share a call.
   */
  add(store: Store, channel: string, message: Value): Promise<PublishResult> {
    if (this.#pendingBytes > MAX_PENDING_BYTES)
      throw new ConcordError(
        'OVERLOADED',
        'publish: too many messages wait to be committed; slow down and try again',
      )
    const pending: Pending = {
      number: ++this.#lastNumber,
      channel,
      message,
      bytes: MESSAGE_OVERHEAD_BYTES + channel.length + heldBytes(message),
      store,
      calledMs: this.#ctx.clock.monotonicMs(),
      result: Promise.withResolvers(),
      isInFlight: false,
      isInDoubt: false,
      isAlone: false,
      lastError: undefined,
      stopWatching: undefined,
    }
    const isHeld = this.#recovery !== undefined || this.#pendingBytes >= WINDOW_BYTES
    this.#pending.add(pending)
    this.#unsent.add(pending)
    this.#pendingBytes += pending.bytes
    if (isHeld) this.#watchLimits(pending)
    if (!this.#isGathering) {
      this.#isGathering = true
      void Promise.resolve().then(() => {
        this.#isGathering = false
        this.#sendAll()
      })
      this.#sendAll()
    }
    return pending.result.promise
  }

  #sendAll(): void {
    while (this.#recovery === undefined && this.#unsent.size > 0 && this.#flyingBytes < WINDOW_BYTES)
      void this.#send(this.#takeBatch())
  }

  /** Takes the oldest unsent messages, as many as may share one call. */
  #takeBatch(): Pending[] {
    const batch: Pending[] = []
    let bytes = 0
    for (const next of this.#unsent) {
      const [first] = batch
      if (first !== undefined && (first.store !== next.store || first.isAlone || next.isAlone)) break
      this.#unsent.delete(next)
      bytes += next.bytes
      if (batch.push(next) === MAX_BATCH || bytes >= BATCH_BYTES) break
    }
    return batch
  }

  async #send(batch: readonly Pending[]): Promise<void> {
    const bytes = batch.reduce((sum, pending) => sum + pending.bytes, 0)
    // If no call is in flight, every earlier message is committed or given up. The batch then names no predecessor (0),
    // because the store would refuse it for ever if that predecessor was given up.
    const previous = this.#flyingBytes === 0 ? 0 : this.#lastSent
    this.#lastSent = batch.at(-1)!.number
    this.#flyingBytes += bytes
    for (const pending of batch) pending.isInFlight = true
    const messages = batch.map(({ number, channel, message }) => [number, channel, message] as const)
    try {
      const outcomes = await pubsubOf(batch[0]!.store).send({ publisher: this.#id, previous, messages })
      for (const [at, pending] of batch.entries()) this.#answered(pending, outcomes[at]!)
    } catch (error) {
      const isDivided = batch.length > 1 && ConcordError.is(error) && OF_ONE_MESSAGE.has(error.code)
      for (const pending of batch) {
        pending.isAlone ||= isDivided
        if (isDivided) this.#sendAgain(pending)
        else this.#failed(pending, error)
      }
    }
    this.#flyingBytes -= bytes
    if (this.#recovery === undefined) this.#sendAll()
    else if (this.#flyingBytes === 0) this.#recover()
  }

  #answered(pending: Pending, outcome: SendOutcome): void {
    if (outcome === null) return this.#sendAgain(pending)
    if (typeof outcome !== 'number')
      return this.#failed(pending, new ConcordError(outcome.code, outcome.message, outcome))
    this.#backoff.reset()
    if (this.#remove(pending)) pending.result.resolve({ revision: outcome })
  }

  /** Handles the error of one message: sends the message again if the error is temporary, and rejects it otherwise. */
  #failed(pending: Pending, error: unknown): void {
    pending.isInFlight = false
    pending.isInDoubt ||= (error as Partial<ConcordError>).outcome !== 'not-applied'
    // Recover even if this message is given up. Later messages may name it as their predecessor, so they have to be
    // sent again without it.
    this.#recovery ??= 'now'
    if (!ConcordError.is(error)) return this.#reject(pending, error)
    if (!this.#isTemporary(error)) return this.#reject(pending, errorOfMessage(error, pending.channel))
    pending.lastError = error
    this.#recovery = 'pause'
    this.#sendAgain(pending)
  }

  /**
   * Whether sending again may help. It may for the codes in `TEMPORARY`, unless the store itself was closed or
   * `CANNOT_CONNECT` is not retryable, as when the client has found another cluster.
   */
  #isTemporary(error: ConcordError): boolean {
    if (!TEMPORARY.has(error.code)) return false
    if (error.code === 'STOPPED') return !this.#ctx.signal.aborted
    return error.code !== 'CANNOT_CONNECT' || error.retryable
  }

  #sendAgain(pending: Pending): void {
    pending.isInFlight = false
    this.#recovery ??= 'now'
    if (this.#pending.has(pending)) this.#watchLimits(pending)
  }

  /** Ends a recovery, at once or after a pause, and sends all unanswered messages again. No call may be in flight. */
  #recover(): void {
    const resume = (): void => {
      this.#recovery = undefined
      this.#unsent = new Set(this.#pending)
      this.#sendAll()
    }
    if (this.#recovery === 'now' || this.#pending.size === 0) return resume()
    for (const pending of this.#pending) this.#watchLimits(pending)
    this.#ctx.clock.after(this.#backoff.next(), resume)
  }

  /**
   * Rejects the message when its time limit passes or its signal aborts. This is set up only for a message that has to
   * wait or is sent again. Most messages are sent once, and that call enforces both limits by itself.
   */
  #watchLimits(pending: Pending): void {
    if (pending.stopWatching !== undefined) return
    const { clock } = this.#ctx
    const { timeoutMs, signal } = limitsOf(pending.store)
    const leftMs = pending.calledMs + Math.min(timeoutMs, MAX_RETRY_MS) - clock.monotonicMs()
    const expire = (): void => this.#reject(pending, pending.lastError ?? notInTime())
    const abort = (): void => this.#reject(pending, new AbortError(signal!.reason, 'not-applied'))
    const timer = clock.after(Math.max(0, leftMs), expire, { keepAlive: true })
    addAbortListener(signal, abort)
    pending.stopWatching = () => {
      clock.cancel(timer)
      removeAbortListener(signal, abort)
    }
    if (signal?.aborted === true) abort()
  }

  #reject(pending: Pending, error: unknown): void {
    if (!this.#remove(pending)) return
    // Another attempt, earlier or still in flight, may have committed the message.
    const isInDoubt = pending.isInDoubt || pending.isInFlight
    pending.result.reject(isInDoubt ? inDoubt(error, MAY_BE_PUBLISHED) : error)
  }

  /** Removes a message from the queues. Returns false if the message has been resolved or rejected already. */
  #remove(pending: Pending): boolean {
    if (!this.#pending.delete(pending)) return false
    this.#unsent.delete(pending)
    this.#pendingBytes -= pending.bytes
    pending.stopWatching?.()
    return true
  }
}

const MAY_BE_PUBLISHED = 'the message may have been published nevertheless'

const notInTime = (): ConcordError =>
  new ConcordError('TIMEOUT', 'publish: the message was not committed in time', {
    outcome: 'not-applied',
    retryable: true,
  })
