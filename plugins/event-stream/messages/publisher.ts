/**
 * `db.publish`: numbers the messages of a node or client, sends them in batches, and sends them again until they are committed.
 *
 * Each message names the one before it, and the slice applies only the next (slice.ts). So after any failure the publisher waits
 * for its calls in flight, and starts again at its oldest message: the slice drops those that it has already.
 */
import { limitsOf } from '../../../core/base/private/call-limits.ts'
import { codesOf } from '../../../core/base/temporary-errors.ts'
import { heldBytes } from '../../../core/base/to-array.ts'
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
} from '../../../core/plugin.ts'
import {
  MAX_BATCH,
  MAX_RETRY_MS,
  type SendOutcome,
  checkChannel,
  errorOfMessage,
  pubsubOf,
} from './protocol.ts'
import type { PublishResult, PublishOptions } from '../methods.ts'

/** Bound of the messages that are not committed yet. Each counts with its overhead. */
const MAX_PENDING_BYTES = 64 * 1024 * 1024
const MESSAGE_OVERHEAD_BYTES = 256
/** A batch ends with the message that takes it beyond this size. */
const BATCH_BYTES = 256 * 1024
/** No further call begins while this much is in flight: all of it is sent again after a failure. */
const WINDOW_BYTES = 2 * 1024 * 1024

const TEMPORARY = codesOf(['noLeader', 'overloaded', 'connectionLost', 'timedOut', 'nodeUnavailable'])
/** One message may cause these for its whole batch. */
const OF_ONE_MESSAGE: ReadonlySet<ErrorCode> = new Set([
  'FORBIDDEN',
  'INVALID_VALUE',
  'INVALID_ARGUMENT',
  'VALUE_TOO_LARGE',
  'BATCH_TOO_LARGE',
])

const checkOptions = optionsCheck({ others: ['timeoutMs', 'signal', 'token', 'guard'] })

interface Pending {
  readonly number: number
  readonly channel: string
  readonly message: Value
  readonly bytes: number
  /** With the options of the call. */
  readonly store: Store
  readonly calledMs: number
  readonly result: PromiseWithResolvers<PublishResult>
  isInFlight: boolean
  /** An attempt has ended with an unknown outcome. */
  isInDoubt: boolean
  /** A batch with this message was refused as a whole. */
  isAlone: boolean
  lastError: ConcordError | undefined
  /** Defined once the publisher itself watches the deadline and the signal. */
  stopWatching: (() => void) | undefined
}

/** By the signal of `MethodContext`, which all stores of a node or client share. */
const publishers = new WeakMap<AbortSignal, Publisher>()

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
  let publisher = publishers.get(ctx.signal)
  if (publisher === undefined) publishers.set(ctx.signal, (publisher = new Publisher(ctx)))
  return publisher.add(store, channel, message)
}

class Publisher {
  readonly #ctx: Pick<MethodContext, 'clock' | 'signal'>
  readonly #id: string
  /** All that are not answered, oldest first. */
  readonly #pending = new Set<Pending>()
  /** Those of them that have not been sent since the last failure. */
  #unsent = new Set<Pending>()
  readonly #backoff = new Backoff(20, 1000)
  #lastNumber = 0
  #lastSent = 0
  #pendingBytes = 0
  #flyingBytes = 0
  /** After a failure nothing is sent until all calls have ended, and for `pause` a while longer. */
  #recovery: 'now' | 'pause' | undefined
  #isGathering = false

  constructor({ clock, signal, entropy }: MethodContext) {
    this.#ctx = { clock, signal }
    this.#id = Buffer.from(entropy.id(), 'base64url').readBigUInt64BE().toString()
  }

  /** The first message is sent at once, so that it keeps its place among the caller's writes. Those right after it share a call. */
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
    // Without a call in flight, every earlier message is committed or given up.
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

  #failed(pending: Pending, error: unknown): void {
    pending.isInFlight = false
    pending.isInDoubt ||= (error as Partial<ConcordError>).outcome !== 'not-applied'
    // The next message must not wait for this one.
    this.#recovery ??= 'now'
    if (!ConcordError.is(error)) return this.#reject(pending, error)
    if (!this.#isTemporary(error)) return this.#reject(pending, errorOfMessage(error, pending.channel))
    pending.lastError = error
    this.#recovery = 'pause'
    this.#sendAgain(pending)
  }

  /** A client that cannot retry `CANNOT_CONNECT` has found another cluster. */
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

  /** The first attempt of most messages is their only one, and its call ends at their deadline or signal. */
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
    if (this.#remove(pending))
      pending.result.reject(pending.isInDoubt || pending.isInFlight ? inDoubt(error) : error)
  }

  /** False if it has been answered already. */
  #remove(pending: Pending): boolean {
    if (!this.#pending.delete(pending)) return false
    this.#unsent.delete(pending)
    this.#pendingBytes -= pending.bytes
    pending.stopWatching?.()
    return true
  }
}

const notInTime = (): ConcordError =>
  new ConcordError('TIMEOUT', 'publish: the message was not committed in time', {
    outcome: 'not-applied',
    retryable: true,
  })

/** The last attempt had no effect, but another one may have. */
function inDoubt(error: unknown): unknown {
  if (error instanceof AbortError) return new AbortError(error.cause, 'unknown')
  if (!ConcordError.is(error) || error.outcome === 'unknown') return error
  const { code, message, details } = error
  const text = `${message}; the message may have been published nevertheless`
  return new ConcordError(code, text, { outcome: 'unknown', retryable: false, details, cause: error })
}
