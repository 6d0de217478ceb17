/** `db.mirror`: follows a watch, applies its batches to the content, and keeps track of time, staleness and expiry. */
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import { type Reaction, StreamLoop } from '../../../core/base/stream-loop.ts'
import {
  AbortError,
  ConcordError,
  type ErrorCode,
  invalidArgument,
  type Key,
  Listeners,
  type Log,
  LogThrottle,
  type MethodContext,
  type Revision,
  type Timer,
  untraced,
  withDeadline,
  isFromReadTap,
} from '../../../core/plugin.ts'
import type { Watch, WatchBatch } from '../methods.ts'
import { MirrorContent, newUpdate, type Update } from './content.ts'
import { checkListener, checkWaitOptions, type MirrorSettings, settingsOf } from './options.ts'
import type { Mirror, MirrorChange, MirrorEvents, MirrorOptions } from './types.ts'

const LOAD_MS = 60_000
const REACH_MS = 5000
const MAX_WAITERS = 65_536
const STALE_HEARTBEATS = 3
/** An expiry timer that is later than this shows that the process was paused: renewals may be waiting to be read. */
const PAUSE_MS = 250
/** A search for expired keys visits all keys. Pausing 1 ms for this many keeps it at about 1 % of a core. */
const KEYS_PER_MS = 500
/** Timers overflow after 24 days. */
const MAX_DELAY_MS = 3_600_000

/** A new watch would fail in the same way. A mirror waits out every other error, so it lists no temporary ones. */
const FINAL: ReadonlySet<ErrorCode> = new Set([
  'UNAUTHORIZED',
  'FORBIDDEN',
  'INVALID_ARGUMENT',
  'INVALID_OPTION',
])
/** The changes after the mirror's revision cannot be delivered, but a snapshot can. */
const NEEDS_SNAPSHOT: ReadonlySet<ErrorCode> = new Set(['REVISION_UNKNOWN', 'COMPACTED', 'BATCH_TOO_LARGE'])

interface Waiter {
  readonly revision: Revision
  readonly resolve: () => void
  readonly reject: (error: unknown) => void
}

export async function mirror<T>(ctx: MethodContext, options: MirrorOptions<T>): Promise<Mirror<T>> {
  const settings = settingsOf(options)
  const { prefix, signal, call } = settings
  if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
  const { timeoutMs = LOAD_MS } = call
  const live = new LiveMirror(ctx, settings)
  try {
    await live.reached(0, { timeoutMs })
    return live
  } catch (cause) {
    await live.close()
    if (cause === live.error || !ConcordError.is(cause) || cause.code !== 'TIMEOUT') throw cause
    const text = `mirror: the keys of ${JSON.stringify(prefix)} were not loaded within ${timeoutMs} ms`
    throw new ConcordError('TIMEOUT', text, { outcome: 'not-applied' })
  }
}

class LiveMirror<T> implements Mirror<T> {
  readonly #ctx: MethodContext
  readonly #settings: MirrorSettings<T>
  readonly #log: Log
  readonly #content: MirrorContent<T>
  readonly #values: Map<Key, T>
  readonly #listeners: Listeners<MirrorEvents<T>>
  readonly #invalidLines: LogThrottle
  readonly #waiters = new Set<Waiter>()
  /** Aborts when the mirror is closed or fails, with the error for those who wait. */
  readonly #ended = new AbortController()
  #watch: Watch | undefined
  /** The node has started again since the watch was opened. */
  #hasRestarted = false
  readonly #stopListening: () => void
  /** -1 until the keys are loaded. */
  #revision: Revision = -1
  /** No waiter waits for a lower revision. */
  #awaitedRevision = Infinity
  #error: Error | undefined

  /** Cluster time minus monotonic time. Too low by the delay of a batch, so keys never disappear early. */
  #offsetMs = -Infinity
  /** The next batch replaces `#offsetMs`: the time of a restored cluster begins anew. */
  #hasOldOffset = false
  /** The monotonic time at which the content was known to be current. */
  #currentAtMs = 0
  #isReportedStale = false
  #staleTimer: Timer
  #expiryTimer: Timer
  #expiryAtMs = Infinity
  #nextSearchMs = -Infinity
  /** The last expiry timer was late, and has left the keys for the next one. */
  #hasWaited = false

  constructor(ctx: MethodContext, settings: MirrorSettings<T>) {
    this.#ctx = ctx
    this.#settings = settings
    this.#log = ctx.log.child({ prefix: settings.prefix })
    this.#content = new MirrorContent(settings)
    this.#values = this.#content.values
    this.#listeners = new Listeners((err, event) =>
      this.#log.error({ err, event }, 'a listener of a mirror failed'),
    )
    this.#invalidLines = new LogThrottle(ctx.clock, 10)
    this.#stopListening = ctx.onRestart(() => this.#reload())
    addAbortListener(ctx.signal, this.#onStoreClosed)
    addAbortListener(settings.signal, this.#onAbort)
    untraced(() => this.#follow()).catch((error: Error) => this.#fail(error))
  }

  // ------------------------------------------------------------------------------------ reads

  get(key: Key): T | undefined {
    return this.#values.get(key)
  }

  has(key: Key): boolean {
    return this.#values.has(key)
  }

  get size(): number {
    return this.#values.size
  }

  keys(): MapIterator<Key> {
    return this.#values.keys()
  }

  values(): MapIterator<T> {
    return this.#values.values()
  }

  entries(): MapIterator<[Key, T]> {
    return this.#values.entries()
  }

  [Symbol.iterator](): MapIterator<[Key, T]> {
    return this.#values.entries()
  }

  forEach(fn: (value: T, key: Key, map: ReadonlyMap<Key, T>) => void, self?: unknown): void {
    for (const [key, value] of this.#values) fn.call(self, value, key, this)
  }

  [Symbol.for('nodejs.util.inspect.custom')](): ReadonlyMap<Key, T> {
    return new Map(this.#values)
  }

  get revision(): Revision {
    return this.#revision
  }

  get staleMs(): number {
    return Math.max(0, Math.round(this.#ctx.clock.monotonicMs() - this.#currentAtMs))
  }

  get isStale(): boolean {
    return this.#ended.signal.aborted || this.#freshForMs <= 0
  }

  get #freshForMs(): number {
    return STALE_HEARTBEATS * this.#settings.heartbeatMs - this.staleMs
  }

  get invalid(): Mirror['invalid'] {
    return this.#content.invalid
  }

  get error(): Error | undefined {
    return this.#error
  }

  on<E extends keyof MirrorEvents>(event: E, fn: (event: MirrorEvents<T>[E]) => unknown): () => void {
    checkListener(event, fn)
    return this.#listeners.add(event, fn)
  }

  async reached(revision: Revision, options: Parameters<Mirror['reached']>[1] = {}): Promise<void> {
    if (!Number.isSafeInteger(revision) || revision < 0)
      throw invalidArgument('revision', revision, 'a whole number from 0', { prefix: 'mirror.reached' })
    checkWaitOptions(options, 'mirror.reached')
    if (revision <= this.#revision) return
    this.#ended.signal.throwIfAborted()
    if (this.#waiters.size >= MAX_WAITERS)
      throw new ConcordError('OVERLOADED', `mirror.reached: ${MAX_WAITERS} calls are waiting already`)
    const { timeoutMs = REACH_MS, signal } = options
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const waiter = { revision, resolve, reject }
    this.#waiters.add(waiter)
    this.#awaitedRevision = Math.min(this.#awaitedRevision, revision)
    const onTimeout = (): never => {
      const text = `mirror.reached: the mirror has revision ${this.#revision} after ${timeoutMs} ms, expected ${revision}; it was last known to be current ${this.staleMs} ms ago`
      throw new ConcordError('TIMEOUT', text, { outcome: 'not-applied' })
    }
    try {
      await withDeadline(this.#ctx.clock, timeoutMs, promise, onTimeout, { signal, keepAlive: true })
    } finally {
      this.#waiters.delete(waiter)
    }
  }

  // ------------------------------------------------------------------------------------ following the store

  /** A client resumes a watch by itself. This loop is for the errors that end one, also on a node in this process. */
  async #follow(): Promise<void> {
    const { prefix, heartbeatMs, call } = this.#settings
    let canResume = false
    let mark: string | undefined
    let isCollecting = false
    const read = async (signal: AbortSignal): Promise<void> => {
      if (this.#hasRestarted) {
        canResume = this.#hasRestarted = false
        this.#hasOldOffset = true
      }
      const from = canResume && { after: this.#revision, afterMark: mark }
      const options = { ...call, prefix, heartbeatMs, snapshot: true, marks: true, ...from }
      const watch = (this.#watch = this.#ctx.store.watch(options))
      let snapshot: Update<T> | undefined
      for await (const batch of watch) {
        this.#noteTime(batch)
        if (batch.snapshot === 'begin') snapshot = newUpdate(true)
        const update = snapshot ?? newUpdate<T>(false)
        isCollecting = true
        await this.#content.collect(update, batch)
        isCollecting = false
        if (signal.aborted) return
        if (batch.snapshot === 'end') snapshot = undefined
        if (snapshot !== undefined) continue
        this.#apply(update, batch)
        canResume = true
        mark = batch.mark
        if (!this.isStale) loop.resetPause()
      }
    }
    const onError = (error: unknown): Reaction => {
      if (isCollecting || !isTemporary(error)) throw error
      // In a client, only the end of the watch reports a restart.
      if (error.code === 'STOPPED' && error.details?.['reason'] !== undefined) this.#hasRestarted = true
      else if (this.#revision === -1) throw error
      // Another history has its own cluster time.
      if (error.code === 'REVISION_UNKNOWN') this.#hasOldOffset = true
      // A snapshot does not have the refused value if the key has been replaced since.
      if (NEEDS_SNAPSHOT.has(error.code) || isFromReadTap(error)) canResume = false
      return { warning: 'the watch of a mirror has ended, and is opened again' }
    }
    const ports = { ...this.#ctx, log: this.#log }
    const loop = new StreamLoop(ports, { pausesMs: [200, 5000], keepAlive: true, read, onError })
    await loop.run(this.#ended.signal)
  }

  /** The next node may know the mirror's revision from another history, so only a snapshot removes lost keys for certain. */
  #reload(): void {
    this.#hasRestarted = true
    this.#watch?.return?.().catch(() => undefined)
  }

  /** Heartbeats have the current cluster time. Other batches have an earlier one, which is a lower bound. */
  #noteTime({ clusterTime, leaderlessMs, disconnectedMs = 0 }: WatchBatch): void {
    if (disconnectedMs > 0) return
    const offsetMs = clusterTime - this.#ctx.clock.monotonicMs()
    const isReplaced = leaderlessMs !== undefined || this.#hasOldOffset
    this.#offsetMs = isReplaced ? offsetMs : Math.max(this.#offsetMs, offsetMs)
    this.#hasOldOffset = false
  }

  #apply(update: Update<T>, { revision, clusterTime, leaderlessMs, disconnectedMs = 0 }: WatchBatch): void {
    if (disconnectedMs > 0) return
    const changes = this.#content.commit(update, this.#expiryTime)
    this.#revision = revision
    const batchAtMs = clusterTime - this.#offsetMs
    if (leaderlessMs !== undefined) this.#currentAtMs = batchAtMs - leaderlessMs
    else if (update.isSnapshot || update.slots.size > 0) this.#currentAtMs = batchAtMs
    if (revision >= this.#awaitedRevision) this.#wakeWaiters()
    this.#scheduleExpiry()
    for (const refused of update.refused) {
      if (this.#listeners.emit('invalid', refused)) continue
      const count = this.#invalidLines.add()
      // The issues may quote the value.
      if (count > 0)
        this.#log.warn(
          { key: refused.key, count },
          'the schema of a mirror has refused a value: see mirror.invalid',
        )
    }
    this.#emitChanges(changes)
    this.#checkStaleness()
  }

  #emitChanges(changes: readonly MirrorChange<T>[]): void {
    if (changes.length > 0) this.#listeners.emit('change', { revision: this.#revision, changes })
  }

  #wakeWaiters(): void {
    this.#awaitedRevision = Infinity
    for (const { revision, resolve } of this.#waiters) {
      if (revision <= this.#revision) resolve()
      else this.#awaitedRevision = Math.min(this.#awaitedRevision, revision)
    }
  }

  // ------------------------------------------------------------------------------------ staleness and expiry

  #checkStaleness(): void {
    if (this.#ended.signal.aborted) return
    const freshForMs = this.#freshForMs
    const isStale = freshForMs <= 0
    if (!isStale) {
      this.#staleTimer ??= this.#ctx.clock.after(freshForMs, () => {
        this.#staleTimer = undefined
        this.#checkStaleness()
      })
    }
    if (isStale === this.#isReportedStale) return
    this.#isReportedStale = isStale
    if (isStale) this.#listeners.emit('stale', { staleMs: this.staleMs })
    else this.#listeners.emit('fresh', { revision: this.#revision })
  }

  /** The cluster time up to which keys count as expired. */
  get #expiryTime(): number {
    return this.#settings.localExpiry ? this.#ctx.clock.monotonicMs() + this.#offsetMs : -Infinity
  }

  /** A timer removes expired keys, so that `get` need not read the clock. */
  #scheduleExpiry(): void {
    const { clock } = this.#ctx
    const dueMs = Math.max(this.#content.nextDeadline - this.#offsetMs, this.#nextSearchMs)
    if (!this.#settings.localExpiry || dueMs >= this.#expiryAtMs) return
    const nowMs = clock.monotonicMs()
    const delayMs = Math.min(Math.max(1, dueMs - nowMs), MAX_DELAY_MS)
    this.#expiryAtMs = nowMs + delayMs
    clock.cancel(this.#expiryTimer)
    this.#expiryTimer = clock.after(delayMs, () => this.#expire())
  }

  #expire(): void {
    const nowMs = this.#ctx.clock.monotonicMs()
    const isDue = this.#content.nextDeadline <= this.#expiryTime
    // Only once in a row, or keys would never expire in a process whose timers are always late.
    const shouldWait = nowMs - this.#expiryAtMs > PAUSE_MS && !this.#hasWaited
    const changes = isDue && !shouldWait ? this.#content.expire(this.#expiryTime) : []
    this.#hasWaited = shouldWait
    if (isDue) this.#nextSearchMs = nowMs + (shouldWait ? PAUSE_MS : this.size / KEYS_PER_MS)
    this.#expiryAtMs = Infinity
    this.#scheduleExpiry()
    this.#emitChanges(changes)
  }

  // ------------------------------------------------------------------------------------ the end

  async close(): Promise<void> {
    this.#close(new ConcordError('STOPPED', 'the mirror has been closed'))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  readonly #onStoreClosed = (): void => this.#close(this.#ctx.signal.reason)

  readonly #onAbort = (): void => this.#close(new AbortError(this.#settings.signal!.reason, 'not-applied'))

  #close(reason: unknown): void {
    removeAbortListener(this.#ctx.signal, this.#onStoreClosed)
    removeAbortListener(this.#settings.signal, this.#onAbort)
    this.#ctx.clock.cancel(this.#expiryTimer)
    this.#listeners.clear()
    this.#end(reason)
  }

  /** Keys still expire afterwards, until the mirror is closed. */
  #fail(error: Error): void {
    if (this.#ended.signal.aborted) return
    // The signal of `db.with`.
    if (error instanceof AbortError) return this.#close(error)
    this.#error = error
    this.#end(error)
    if (this.#revision === -1) return
    if (!this.#listeners.emit('error', error))
      this.#log.error({ err: error }, 'a mirror has ended, and gets no more changes')
    if (!this.#isReportedStale) this.#listeners.emit('stale', { staleMs: this.staleMs })
  }

  #end(reason: unknown): void {
    this.#ended.abort(reason)
    this.#stopListening()
    this.#ctx.clock.cancel(this.#staleTimer)
    this.#watch?.return?.().catch(() => undefined)
    for (const { reject } of this.#waiters) reject(reason)
  }
}

/** A client that cannot retry `CANNOT_CONNECT` has found another cluster. */
export const isTemporary = (error: unknown): error is ConcordError =>
  ConcordError.is(error) &&
  (isFromReadTap(error) || (!FINAL.has(error.code) && (error.code !== 'CANNOT_CONNECT' || error.retryable)))
