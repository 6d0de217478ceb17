/**
 * Lets one consumer, such as a watch, read the changes to the application's keys in order and at its own pace. It first
 * gets the past changes after a given revision (the number of a write), and then each new change as it happens.
 *
 * The changes come from the node's change log (change-log.ts). All changes of one revision form a "batch", and the
 * reader is an async iterator of batches. It has no queue of batches, so a slow consumer costs little memory.
 *
 * `LogCursor` finds the batches. This file does the waiting, in two steps:
 *
 * 1. `take` returns the next batch if that is possible without waiting.
 * 2. If it is not, `whenMore` calls back when step 1 is worth trying again, for example after a new change.
 *
 * `next` runs this loop for the consumer. A consumer that wants to avoid a promise for each batch runs it itself.
 *
 * A reader with a prefix wants only the batches in which some key starts with that prefix. A thousand such readers
 * should not each examine every write. Once it has caught up, it joins the dispatcher (dispatcher.ts), which examines
 * each new batch once, and notes the matching revisions in the reader's inbox. If the inbox gets too full, the
 * dispatcher drops the reader, which then examines every batch until it has caught up again.
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import { AbortError } from '../../core/errors.ts'
import type { Block } from './block.ts'
import type { NodeChangeLog } from './change-log.ts'
import type { Notices, PrefixReader } from './dispatcher.ts'
import { LogCursor } from './log-cursor.ts'
import type { ChangeBatch, ChangeReading, ChangeSelection } from './types.ts'

type Result = IteratorResult<ChangeBatch, undefined>

const DONE: Result = { done: true, value: undefined }
/** Skipping a batch is cheaper than processing it, so this many skipped batches count as one against `batchLimit`. */
const SKIPS_PER_BATCH = 8

export class ChangeReader implements ChangeReading, PrefixReader {
  readonly #log: NodeChangeLog
  readonly #cursor: LogCursor
  /** Empty if the consumer wants all keys. */
  readonly #prefix: string
  readonly #signal: AbortSignal | undefined
  /** The first read opens the reader. An aborted reader ends at its next read, which throws. */
  #state: 'unused' | 'open' | 'aborted' | 'ended' = 'unused'
  /** An error that occurred while the reader waited. The next read throws it. */
  #failure: { readonly error: unknown } | undefined
  /** Resolves when the last of the waiting calls of `next` ends. Undefined if no call waits. */
  #waitingCalls: Promise<Result> | undefined
  /** The function that `wake` calls, once, when there may be more to read. */
  #waiter: (() => void) | undefined
  /** Set when a reader with a prefix joins the dispatcher. */
  #inbox: Notices | undefined
  /** The batch that the dispatcher is offering. Set only while `offer` runs. */
  #offeredBatch: ChangeBatch | undefined
  #isLoading = false

  constructor(log: NodeChangeLog, selection: ChangeSelection) {
    const { prefix = '', continues, signal } = selection
    // A reader that takes over from another one also gets that reader's time to pass a recent compaction.
    const compactedAtStart =
      continues instanceof ChangeReader ? continues.#cursor.compactedAtStart : log.compaction.through
    this.#log = log
    this.#cursor = new LogCursor(log, selection, compactedAtStart)
    this.#prefix = prefix
    this.#signal = signal
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /** The revision up to which the consumer has got all batches that it wants. */
  get position(): number {
    const { position } = this.#cursor
    if (this.#inbox === undefined || this.#inbox.nextAfter(position) !== undefined) return position
    // The inbox is empty, so nothing that the dispatcher has examined is left for this reader.
    return Math.max(position, this.#inbox.position)
  }

  /** Returns the next batch if it is available without waiting, and otherwise undefined. */
  take(): ChangeBatch | undefined {
    if (this.#waitingCalls !== undefined || this.#state === 'ended') return undefined
    return this.#takeOrEnd()
  }

  /**
   * Calls `fn` once, when `take` may have another batch. Returns a function that cancels this. Returns undefined, and
   * does not register `fn`, if the reader has ended or a call of `next` is waiting.
   */
  whenMore(fn: () => void): (() => void) | undefined {
    if (this.#waitingCalls !== undefined || this.#state === 'ended') return undefined
    if (this.#state === 'unused') this.#open()
    this.#wakeLater(fn)
    return this.#forgetWaiter
  }

  next(): Promise<Result> {
    if (this.#waitingCalls !== undefined)
      return this.#enqueue(this.#waitingCalls.then(() => this.#waitForBatch()))
    if (this.#state === 'ended') return Promise.resolve(DONE)
    try {
      const batch = this.take()
      if (batch !== undefined) return Promise.resolve({ done: false, value: batch })
    } catch (error) {
      return Promise.reject(error)
    }
    return this.#enqueue(this.#waitForBatch())
  }

  return(): Promise<Result> {
    this.#end()
    this.wake()
    return Promise.resolve(DONE)
  }

  /**
   * Called by the dispatcher with a batch that matches the prefix. Returns false if the reader still needs the batch.
   *
   * This is a shortcut. A consumer that calls `take` right in its `whenMore` callback gets the batch without reading
   * the log. Any other consumer leaves the batch, and reads it from the log later.
   */
  offer(batch: ChangeBatch): boolean {
    // The reader can be ahead of the dispatcher when it joins.
    if (batch.revision <= this.#cursor.position) return true
    if (this.#waiter === undefined) return false
    this.#offeredBatch = batch
    this.wake()
    const isTaken = this.#offeredBatch === undefined
    this.#offeredBatch = undefined
    return isTaken
  }

  // ------------------------------------------------------------------------------------ opening and ending

  #open(): void {
    this.#state = this.#signal?.aborted === true ? 'aborted' : 'open'
    this.#log.opened(this)
    addAbortListener(this.#signal, this.#abort)
  }

  readonly #abort = (): void => {
    if (this.#state === 'open') this.#state = 'aborted'
    this.wake()
  }

  #end(): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    this.#log.closed(this)
    removeAbortListener(this.#signal, this.#abort)
    this.#log.listeners.remove(this.wake)
    if (this.#inbox !== undefined) this.#log.dispatcher.leave(this.#inbox)
    this.#cursor.leaveBlock()
  }

  // ----------------------------------------------------------------------------------------------- taking

  /** Returns the next batch, or undefined if the reader has to wait. Any error ends the reader. */
  #takeOrEnd(): ChangeBatch | undefined {
    try {
      if (this.#state === 'unused') this.#open()
      if (this.#state === 'aborted') throw new AbortError(this.#signal?.reason, 'not-applied')
      if (this.#failure !== undefined) throw this.#failure.error
      // All readers together get only so many batches in a turn of the event loop, so as not to block the node.
      if (!this.#log.batchLimit.take()) return undefined
      const offeredBatch = this.#offeredBatch
      if (offeredBatch === undefined) return this.#prefix === '' ? this.#cursor.next() : this.#nextMatch()
      this.#offeredBatch = undefined
      this.#cursor.skipThrough(offeredBatch.revision)
      return offeredBatch
    } catch (error) {
      this.#end()
      throw error
    }
  }

  /** Returns the next matching batch, or undefined if the reader has to wait. */
  #nextMatch(): ChangeBatch | undefined {
    for (let skipped = 1; ; skipped++) {
      if (this.#inbox !== undefined && this.#skipByInbox(this.#inbox) === 'caught-up') return undefined
      const batch = this.#cursor.next()
      if (batch === undefined || this.#matches(batch)) return batch
      if (skipped % SKIPS_PER_BATCH === 0 && !this.#log.batchLimit.take()) return undefined
    }
  }

  #matches({ changes }: ChangeBatch): boolean {
    for (const { key } of changes) if (key.startsWith(this.#prefix)) return true
    return false
  }

  /** Skips the batches in which the dispatcher has found no match. If the inbox has 250 next, that is through 249. */
  #skipByInbox(inbox: Notices): 'read-on' | 'caught-up' {
    const nextMatch = inbox.nextAfter(this.#cursor.position)
    if (nextMatch !== undefined) {
      this.#cursor.skipThrough(nextMatch - 1)
      return 'read-on'
    }
    this.#cursor.skipThrough(inbox.position)
    if (inbox.isFollowed) return 'caught-up'
    this.#inbox = undefined
    return 'read-on'
  }

  async #waitForBatch(): Promise<Result> {
    while (this.#state !== 'ended') {
      const batch = this.#takeOrEnd()
      if (batch !== undefined) return { done: false, value: batch }
      await new Promise<void>((resolve) => this.#wakeLater(resolve))
    }
    return DONE
  }

  /** Makes later calls of `next` wait until `result` has settled, so that they get their batches in order. */
  #enqueue(result: Promise<Result>): Promise<Result> {
    const settled = result.catch(() => DONE)
    this.#waitingCalls = settled
    void settled.then(() => {
      if (this.#waitingCalls === settled) this.#waitingCalls = undefined
    })
    return result
  }

  // ---------------------------------------------------------------------------------------------- waiting

  /**
   * Tells the waiting consumer to try again. There may still be nothing to read, because a wake that was requested for
   * an earlier wait can arrive late.
   */
  readonly wake = (): void => {
    const waiter = this.#waiter
    this.#waiter = undefined
    waiter?.()
  }

  readonly #forgetWaiter = (): void => {
    this.#waiter = undefined
  }

  #wakeInMicrotask(): void {
    void Promise.resolve().then(this.wake)
  }

  /** Calls `waiter` once, when there may be more to read. If that fails, the next read throws the error. */
  #wakeLater(waiter: () => void): void {
    this.#waiter = waiter
    try {
      if (this.#state === 'aborted') this.#wakeInMicrotask()
      else if (this.#log.batchLimit.isFree) this.#wakeAtNextBatch()
      else void this.#log.batchLimit.next().then(this.wake)
    } catch (error) {
      this.#failure = { error }
      this.#wakeInMicrotask()
    }
  }

  /**
   * May wake the consumer in a microtask, so call it only while `batchLimit` is free. The consumer would otherwise hit
   * the limit again and ask for another wake, in an endless chain of microtasks that blocks the event loop.
   */
  #wakeAtNextBatch(): void {
    const { position } = this.#cursor
    // The dispatcher has dropped this reader, so it goes on reading from the log.
    if (this.#inbox?.isFollowed === false) return this.#wakeInMicrotask()
    // The inbox is empty, and the dispatcher wakes the reader at the next match.
    if (this.#inbox !== undefined && this.#inbox.nextAfter(position) === undefined) return

    const blockCursor = this.#cursor.enterBlock()
    if (blockCursor !== undefined) void this.#loadAndWake(blockCursor.block)
    else if (this.#prefix === '' || position < this.#log.range.newest) this.#log.listeners.add(this.wake)
    else this.#inbox ??= this.#log.dispatcher.join(this.#prefix, this)
  }

  async #loadAndWake(block: Block): Promise<void> {
    if (this.#isLoading) return
    this.#isLoading = true
    try {
      this.#cursor.loaded(block, await this.#log.load(block))
    } catch (error) {
      this.#failure = { error }
    }
    this.#isLoading = false
    this.wake()
  }
}
