/**
 * The stream that the caller of an operation reads, in every interface. It requests a record from the source only when the
 * reader requests one. `return`, the signal and the close of the node end it at once, even while it waits for a record,
 * which an async generator alone does not support. A pending `next` keeps the process alive, whatever the source waits for.
 */
import { AbortError, ConcordError } from '../../errors.ts'
import type { Revision } from '../../api/types.ts'
import type { BufferedIterator } from '../../base/buffered-iterator.ts'
import { GRACE_MS, noFirstBatch } from '../../base/first-batch.ts'
import { KeepAlive } from '../../base/keep-alive.ts'
import { toArray } from '../../base/to-array.ts'
import type { Clock, Timer } from '../../ports.ts'
import type { AccessMonitor } from '../../store/access-monitor.ts'
import type { Admission, Admitted } from '../../store/admission.ts'
import { addAbortListener, removeAbortListener } from '../../base/abort-listeners.ts'

/** The source of the records, once the call is admitted. */
export interface Opened {
  readonly source: (calledAt?: Revision) => Promise<AsyncIterable<unknown>>
  /** Called before each record is returned; throws when the reader has lost its permission. */
  readonly reauthorize?: (() => void) | undefined
  /** Awaited between two records, so that a source which always has one does not block the event loop. */
  readonly pause?: (() => Promise<void> | undefined) | undefined
  /** Whether `read` taps have run for the reader since this was last asked. */
  readonly takeHasRunTaps?: (() => boolean) | undefined
  /** See `OperationCall.calledAt`. While it is a promise, the stream is open, but its source is not called yet. */
  readonly calledAt?: Revision | Promise<Revision> | undefined
  /** Converts an error of the source, or of the function that returns it, for the reader. */
  readonly toCallerError?: ((error: unknown) => unknown) | undefined
}

/** The iterator of a source whose records are from one consistent view of the store. */
export interface OfView {
  /** Revision of the view; defined at the latest with the first record, or the end. */
  readonly viewRevision: Revision | undefined
}

/** How a stream has ended: by an error, or after the last record or the reader's `return`. */
export type StreamEnd = { readonly error: unknown; readonly records: number }

type Result = IteratorResult<unknown, undefined>
const DONE: Result = { done: true, value: undefined }

/** Gets the outcome of one request for a record. Its functions must not throw. */
export interface Recipient {
  resolve(result: Result): void
  reject(error: unknown): void
}

/**
 * Streams that wait for their next record, by the clock of their process. Nothing else may reference them, but they must not be
 * collected: `end` has to reach them. A simulated process is killed without ending its streams, which are collected with its clock.
 */
const waiting = new WeakMap<object, Set<OperationStream>>()

function waitingIn(process: object): Set<OperationStream> {
  const streams = waiting.get(process) ?? new Set()
  waiting.set(process, streams)
  return streams
}

/** The signals of the streams on which `unref` was called. */
const unreferenced = new WeakSet<AbortSignal>()

/** Whether a reader that waits for a record keeps its process alive. @param signal the one that the stream's `open` got. */
export const keepsAlive = (signal: AbortSignal | undefined): boolean =>
  signal === undefined || !unreferenced.has(signal)

/** Removes the signal listeners of streams that were dropped between two records. */
const dropped = new FinalizationRegistry<() => void>((forgetSignal) => forgetSignal())

/**
 * Ends the stream when the signal aborts. Both are referenced weakly. The signal may belong to the whole application, and
 * would keep the stream. `dropped` keeps the returned function, and the reason of a signal may lead to the stream by its stack.
 *
 * @returns a function that removes the listener.
 */
function endBy(signal: WeakRef<AbortSignal>, stream: WeakRef<OperationStream>): () => void {
  const abort = (): void => stream.deref()?.end(new AbortError(signal.deref()?.reason, 'not-applied'))
  addAbortListener(signal.deref(), abort)
  return () => removeAbortListener(signal.deref(), abort)
}

export class OperationStream implements AsyncIterableIterator<unknown, undefined, undefined> {
  readonly #open: (signal: AbortSignal) => Promise<Opened>
  readonly #ended: (end: StreamEnd) => void
  readonly #waiting: Set<OperationStream>
  readonly #clock: Clock | undefined
  /** Keeps the process alive during a pending `next`; undefined after `unref`. */
  #keepAlive: KeepAlive | undefined
  /** Whether `#keepAlive` counts a pending `next` of this stream. */
  #isCounted = false
  #firstBatchTimer: Timer
  readonly #abort = new AbortController()
  /** What the last call of `next` returned. */
  #previous: Promise<unknown> = Promise.resolve()
  /** Calls of `next` that have not started, because an earlier one is waiting. */
  #queued = 0
  /** The reader that waits for a record. */
  #recipient: Recipient | undefined
  /** Whether this stream is in `#waiting`. */
  #isListed = false
  #opening: Promise<void> | undefined
  /** Set if the source is called only after the opening. */
  #starting: Promise<void> | undefined
  #opened: Opened | undefined
  #calledAt: Revision | undefined
  #iterator:
    | (AsyncIterator<unknown> &
        Partial<Pick<BufferedIterator<unknown>, 'take' | 'whenMore' | 'contentId'> & OfView>)
    | undefined
  /** The caller's signal, which `endBy` does not keep. */
  #signal: AbortSignal | undefined
  #forgetSignal: (() => void) | undefined
  #records = 0
  /** The last record has values from `read` taps, which may answer each caller differently. */
  #isPerCaller = false
  #isOver = false
  /**
   * The error that ended the stream between two calls of `next`: the next call reports it, or the stream would look
   * complete.
   */
  #unreported: unknown
  /** The error that ended the stream, if its caller has lost its permissions: records that were read ahead must be dropped. */
  refusal: ConcordError | undefined

  /**
   * @param open admits the call and starts it; called once, by the first `next` or by `opened`.
   * @param ended called once, however the stream ends.
   * @param clock that of the stream's process. Only a stream that never waits may have none.
   */
  constructor(
    open: (signal: AbortSignal) => Promise<Opened>,
    ended: (end: StreamEnd) => void = () => undefined,
    clock?: Clock,
  ) {
    this.#open = open
    this.#ended = ended
    this.#waiting = waitingIn(clock ?? globalThis)
    this.#clock = clock
    this.#keepAlive = clock && KeepAlive.of(clock)
  }

  /** Resolves when the call is admitted, before the first record: HTTP has to send its status by then. */
  opened(): Promise<void> {
    this.#opening ??= this.#endOnError(() => this.#start())
    return this.#opening
  }

  /** Resolves when the call is admitted, and `calledAt` is known. */
  async started(): Promise<void> {
    await this.opened()
    await this.#starting
  }

  /** See `Opened`; undefined until it is known. */
  get calledAt(): Revision | undefined {
    return this.#calledAt
  }

  /** Whether the source is `OfView`; false until the call is admitted. */
  get isOfView(): boolean {
    return this.#iterator !== undefined && 'viewRevision' in this.#iterator
  }

  /** See `OfView`; undefined for other sources. */
  get revision(): Revision | undefined {
    return this.#iterator?.viewRevision
  }

  /** See `BufferedIterator`. */
  get contentId(): object | undefined {
    return this.#isPerCaller ? undefined : this.#iterator?.contentId
  }

  #noteRecord(): void {
    if (this.#records++ === 0) this.#cancelLimit()
    const opened = this.#opened
    // Not for a record without an id: a heartbeat may come between the taps and the record that they ran for.
    if (opened?.takeHasRunTaps !== undefined && this.#iterator?.contentId !== undefined)
      this.#isPerCaller = opened.takeHasRunTaps()
  }

  /** The next record without a promise; undefined when `next` has to be called for it. */
  takeBuffered(): unknown {
    return this.#isIdle ? this.#readBuffer() : undefined
  }

  /** No call of `next` is waiting. */
  get #isIdle(): boolean {
    return this.#queued === 0 && this.#recipient === undefined
  }

  /** The remaining records. @throws `BATCH_TOO_LARGE` - they take more than 32 MiB. */
  toArray(): Promise<unknown[]> {
    return toArray(this)
  }

  async #start(): Promise<void> {
    if (this.#isOver) return
    const opened = (this.#opened = await this.#open(this.#abort.signal))
    const { calledAt } = opened
    if (!(calledAt instanceof Promise)) return this.#callSource(opened, calledAt)
    this.#starting = calledAt
      .then((revision) => this.#callSource(opened, revision))
      .catch((error: unknown) => this.end(opened.toCallerError?.(error) ?? error))
  }

  async #callSource({ source }: Opened, calledAt: Revision | undefined): Promise<void> {
    this.#calledAt = calledAt
    if (this.#isOver) return
    this.#iterator = (await source(calledAt))[Symbol.asyncIterator]()
    if (this.#isOver) this.#closeSource()
  }

  /** An error of `work` ends the stream, and is reported by the returned promise alone. */
  async #endOnError(work: () => Promise<void>): Promise<void> {
    try {
      await work()
    } catch (error) {
      const shown = this.#opened?.toCallerError?.(error) ?? error
      this.end(shown)
      this.#unreported = undefined
      throw shown
    }
  }

  /** One record at a time: a second call waits for the first. */
  next(): Promise<Result> {
    return (this.#previous = this.#isIdle ? this.#beginNext() : this.#queue())
  }

  #queue(): Promise<Result> {
    this.#queued++
    const begin = (): Promise<Result> => {
      this.#queued--
      return this.#beginNext()
    }
    return this.#previous.then(begin, begin)
  }

  #beginNext(): Promise<Result> {
    const record = this.#readBuffer()
    return record === undefined ? this.#waitForNext() : Promise.resolve({ done: false, value: record })
  }

  /** The next record, if the source has one buffered. An error ends the stream, and `request` reports it. */
  #readBuffer(): unknown {
    if (this.#isOver || this.#iterator?.take === undefined) return undefined
    try {
      const record = this.#iterator.take()
      if (record === undefined) return undefined
      this.#opened?.reauthorize?.()
      this.#noteRecord()
      return record
    } catch (error) {
      this.end(this.#opened?.toCallerError?.(error) ?? error)
      return undefined
    }
  }

  #waitForNext(): Promise<Result> {
    const recipient = Promise.withResolvers<Result>()
    if (!this.#isOver) {
      this.#isCounted = true
      this.#keepAlive?.add()
    }
    this.request(recipient)
    return recipient.promise
  }

  #allowExit(): void {
    if (!this.#isCounted) return
    this.#isCounted = false
    if (this.#isOver) this.#keepAlive?.remove()
    else this.#keepAlive?.removeSoon()
  }

  /**
   * Like `next` without a promise, for a reader that makes one call at a time, after `takeBuffered` has returned nothing.
   * The recipient is called at once only if the stream has ended. It does not keep the process alive: a node reads this way for its clients.
   */
  request(recipient: Recipient): void {
    this.#recipient = recipient
    if (this.#isOver) return this.#reportEnd()
    if (!this.#isListed) this.#waiting.add(this)
    this.#isListed = true
    this.#wait()
  }

  /** Tells the reader how the stream has ended, if it waits. */
  #reportEnd(): void {
    const recipient = this.#recipient
    if (recipient === undefined) return
    const error = this.#unreported
    this.#recipient = this.#unreported = undefined
    if (error === undefined) recipient.resolve(DONE)
    else recipient.reject(error)
  }

  /** Waits until the source has a record buffered, or for its `next` if it does not support that. */
  #wait(): void {
    try {
      if (this.#iterator?.whenMore?.(() => this.#onMore()) !== undefined) return
    } catch (error) {
      return this.end(this.#opened?.toCallerError?.(error) ?? error)
    }
    this.#readSource().then(
      (result) => this.#deliver(result),
      (error: unknown) => this.end(error),
    )
  }

  #onMore(): void {
    const value = this.#readBuffer()
    if (value !== undefined) this.#deliver({ done: false, value })
    else if (!this.#isOver) this.#wait()
  }

  #deliver(result: Result): void {
    const recipient = this.#recipient
    this.#recipient = undefined
    this.#allowExit()
    recipient?.resolve(result)
    // A recipient that pushes records has asked again by now.
    if (this.#recipient !== undefined) return
    this.#isListed = false
    this.#waiting.delete(this)
  }

  async #readSource(): Promise<Result> {
    if (this.#iterator === undefined) await this.started()
    // The stream was ended while the call was being admitted.
    if (this.#iterator === undefined) return DONE
    const { done, value } = await this.#ask(this.#iterator)
    if (done === true) {
      this.end(undefined)
      return DONE
    }
    this.#opened?.reauthorize?.()
    await this.#opened?.pause?.()
    if (!this.#isOver) this.#noteRecord()
    return { done: false, value }
  }

  async #ask(iterator: AsyncIterator<unknown>): Promise<IteratorResult<unknown>> {
    try {
      return await iterator.next()
    } catch (error) {
      throw this.#opened?.toCallerError?.(error) ?? error
    }
  }

  return(): Promise<Result> {
    this.end(undefined)
    this.#unreported = undefined
    return Promise.resolve(DONE)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }

  /** From now on, a pending `next` lets the process exit: for background work, and for the source of another stream. */
  unref(): this {
    unreferenced.add(this.#abort.signal)
    this.#allowExit()
    this.#keepAlive = undefined
    return this
  }

  /**
   * Ends the stream unless its first record arrives in time. Called at most once, by `open`.
   *
   * @param timeoutMs the result of `firstBatchMs`.
   * @param lastFailure returns the error to report instead of `TIMEOUT`, if there is one.
   */
  limitFirstBatch(timeoutMs: number | undefined, lastFailure?: () => Error | undefined): void {
    const clock = this.#clock
    if (timeoutMs === undefined || clock === undefined || this.#isOver) return
    const expire = (): void => {
      if (this.#records === 0) this.end(lastFailure?.() ?? noFirstBatch(timeoutMs))
    }
    // If the event loop was blocked, the record may be waiting in a socket: I/O runs first.
    this.#firstBatchTimer = clock.after(timeoutMs + GRACE_MS, () => clock.soon(expire), { keepAlive: false })
  }

  #cancelLimit(): void {
    this.#clock?.cancel(this.#firstBatchTimer)
    this.#firstBatchTimer = undefined
  }

  /** Ends the stream when the signal aborts. */
  endWith(signal: AbortSignal | undefined): void {
    if (signal === undefined || this.#isOver) return
    if (signal.aborted) return this.end(new AbortError(signal.reason, 'not-applied'))
    this.#signal = signal
    this.#forgetSignal = endBy(new WeakRef(signal), new WeakRef(this))
    dropped.register(this, this.#forgetSignal, this)
  }

  /** Ends the stream now: with an error for its reader, or as after the last record. */
  end(error: unknown): void {
    if (this.#isOver) return
    this.#isOver = true
    if (ConcordError.is(error) && (error.code === 'UNAUTHORIZED' || error.code === 'FORBIDDEN'))
      this.refusal = error
    this.#waiting.delete(this)
    this.#allowExit()
    this.#cancelLimit()
    this.#forgetSignal?.()
    if (this.#signal !== undefined) dropped.unregister(this)
    this.#signal = undefined
    this.#abort.abort(error ?? new Error('the stream has ended'))
    this.#unreported = error
    this.#reportEnd()
    this.#closeSource()
    this.#ended({ error, records: this.#records })
  }

  /** Closes the source without waiting: a generator returns only after its current `await`. */
  #closeSource(): void {
    try {
      this.#iterator?.return?.()?.catch(() => undefined)
    } catch {
      // The stream is already closed: no caller is left to receive an error from the plugin's `return()`.
    }
  }
}

/** Ties the stream of a route or a verb to the permissions of its caller; see `Authorization.whileAuthorized`. */
export function authorizedStream<T>(
  source: AsyncIterable<T>,
  admitted: Admitted,
  { admission, monitor }: { readonly admission: Admission; readonly monitor: AccessMonitor },
  clock: Clock,
): AsyncIterable<T> {
  const iterator = source[Symbol.asyncIterator]()
  // Without `return`: the end of the stream closes the source, also if it was never read.
  const records = { [Symbol.asyncIterator]: () => ({ next: () => iterator.next() }) }
  let latest = admitted
  const reauthorize = (): void => void (latest = admission.recheck(latest))
  const stream = new OperationStream(
    async () => ({ source: async () => records, reauthorize }),
    () => {
      monitoring.stop()
      iterator.return?.().catch(() => undefined)
    },
    clock,
  )
  const monitoring = monitor.start(stream, admitted)
  return stream as AsyncIterable<T>
}
