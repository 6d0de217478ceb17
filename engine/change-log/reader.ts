/**
 * Lets one consumer, such as a watch, read the changes to the application's keys in order and at its own pace. It first
 * gets the past changes after a given revision (the number of a write), and then each new change as it happens.
 *
 * The changes come from the node's change log (change-log.ts). All changes of one revision form a "batch", and the
 * reader is an async iterator of batches. It has no queue of batches, so a slow consumer costs little memory.
 *
 * `LogCursor` finds the batches, and this file does the waiting. `take` returns a batch if one is ready. If none is,
 * `whenMore` calls back when `take` is worth trying again. `next` is a loop over these two steps, with a promise.
 *
 * A reader with a prefix wants only the batches in which some key starts with that prefix. A thousand such readers
 * should not each examine every write. Once it has caught up, it joins the dispatcher (dispatcher.ts), which examines
 * each new batch once, and notes the matching revisions in the reader's inbox. If the inbox gets too full, the
 * dispatcher drops the reader, which then examines every batch until it has caught up again.
 *
 * Invariants:
 * - The cursor's position only rises, and a batch is returned only if it lies after that position. So none is repeated.
 * - There is one consumer at a time: while a call of `next` waits, `take` and `whenMore` do nothing.
 * - A wake is only a hint to try again. One that was requested for an earlier wait can arrive late, and does no harm.
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import { AbortError } from '../../core/errors.ts'
import { Waiter } from '../helpers/waiter.ts'
import type { Block } from './block.ts'
import type { Dispatcher, Notices, PrefixReader } from './dispatcher.ts'
import { LogCursor } from './log-cursor.ts'
import type { Lookup } from './lookup.ts'
import type { ChangeBatch, ChangeReading, ChangeSelection } from './types.ts'

type Result = IteratorResult<ChangeBatch, undefined>

const DONE: Result = { done: true, value: undefined }
/** Skipping a batch is cheaper than processing it, so this many skipped batches count as one against `batchLimit`. */
const SKIPS_PER_BATCH = 8

export class ChangeReader implements ChangeReading, PrefixReader {
  readonly #lookup: Lookup
  readonly #dispatcher: Dispatcher
  readonly #cursor: LogCursor
  /** Empty if the consumer wants all keys. */
  readonly #prefix: string
  readonly #signal: AbortSignal | undefined
  readonly #waiter = new Waiter()
  /** Tells the waiting consumer to try again. */
  readonly wake = this.#waiter.wake
  /**
   * unused  -> open     at the first read or wait
   * open    -> aborted  when the signal aborts. The next read throws.
   * any     -> ended    when a read throws, or the consumer calls `return`
   */
  #state: 'unused' | 'open' | 'aborted' | 'ended' = 'unused'
  /** An error that occurred while the reader waited. The next read throws it. */
  #failure: { readonly error: unknown } | undefined
  /** Resolves when the last of the waiting calls of `next` ends. Undefined if no call waits. */
  #waitingCalls: Promise<Result> | undefined
  /** Set when a reader with a prefix joins the dispatcher. */
  #inbox: Notices | undefined
  /** The batch that the dispatcher is offering. Only `offer` sets and clears it. */
  #offeredBatch: ChangeBatch | undefined
  /** Keeps a second wait from loading a block while the first load is still running. */
  #isLoading = false

  constructor(lookup: Lookup, dispatcher: Dispatcher, selection: ChangeSelection) {
    const { prefix = '', continues, signal } = selection
    // A reader that takes over from another one also gets that reader's time to pass a recent compaction.
    const compactedAtStart =
      continues instanceof ChangeReader ? continues.#cursor.compactedAtStart : lookup.compaction.through
    this.#lookup = lookup
    this.#dispatcher = dispatcher
    this.#cursor = new LogCursor(lookup, selection, compactedAtStart)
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
    return this.#wait(fn)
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
    if (batch.revision > this.#cursor.position && this.#waiter.isWaiting) {
      this.#offeredBatch = batch
      this.wake()
      this.#offeredBatch = undefined
    }
    return batch.revision <= this.#cursor.position
  }

  // ------------------------------------------------------------------------------------ opening and ending

  #open(): void {
    this.#state = this.#signal?.aborted === true ? 'aborted' : 'open'
    this.#lookup.openReaders.add(this)
    addAbortListener(this.#signal, this.#abort)
  }

  readonly #abort = (): void => {
    if (this.#state === 'open') this.#state = 'aborted'
    this.wake()
  }

  #end(): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    this.#lookup.openReaders.delete(this)
    removeAbortListener(this.#signal, this.#abort)
    this.#lookup.listeners.remove(this.wake)
    if (this.#inbox !== undefined) this.#dispatcher.leave(this.#inbox)
    this.#cursor.leaveBlock()
  }

  // ----------------------------------------------------------------------------------------------- taking

  /** Returns the next batch, or undefined if the reader has to wait. Any error ends the reader. */
  #takeOrEnd(): ChangeBatch | undefined {
    try {
      if (this.#state === 'unused') this.#open()
      if (this.#state === 'aborted') throw new AbortError(this.#signal?.reason, 'not-applied')
      if (this.#failure !== undefined) throw this.#failure.error
      // All readers together get only so many batches in a pass of the event loop, so as not to block the node.
      if (!this.#lookup.batchLimit.take()) return undefined
      const offeredBatch = this.#offeredBatch
      if (offeredBatch === undefined || offeredBatch.revision <= this.#cursor.position)
        return this.#prefix === '' ? this.#cursor.next() : this.#nextMatch()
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
      if (skipped % SKIPS_PER_BATCH === 0 && !this.#lookup.batchLimit.take()) return undefined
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

  // ---------------------------------------------------------------------------------------------- waiting

  /** Calls `fn` once, when there may be more to read. Returns a function that cancels this. */
  #wait(fn: () => void): () => void {
    const cancel = this.#waiter.wait(fn)
    const { batchLimit } = this.#lookup
    try {
      if (this.#state === 'aborted') this.#wakeInMicrotask()
      // Check the limit before the rest. A consumer that is woken in a microtask would hit the limit again and ask for
      // another wake, in an endless chain of microtasks that blocks the event loop.
      else if (!batchLimit.isFree) void batchLimit.next().then(this.wake)
      else if (this.#inbox === undefined) this.#waitForLog()
      else this.#waitForInbox(this.#inbox)
    } catch (error) {
      this.#failure = { error }
      this.#wakeInMicrotask()
    }
    return cancel
  }

  /** Waits for the next block to be loaded, or else for new changes. */
  #waitForLog(): void {
    const blockCursor = this.#cursor.enterBlock()
    if (blockCursor !== undefined) return void this.#loadAndWake(blockCursor.block)
    const canJoin = this.#prefix !== '' && this.#cursor.position >= this.#lookup.head.revision
    if (canJoin) this.#inbox ??= this.#dispatcher.join(this.#prefix, this)
    else this.#lookup.listeners.add(this.wake)
  }

  /**
   * A noted revision may be in a block that must be loaded, even if the dispatcher has since dropped the reader. With
   * an empty inbox there is nothing to arrange, because the dispatcher wakes the reader at the next match.
   */
  #waitForInbox(inbox: Notices): void {
    if (inbox.nextAfter(this.#cursor.position) !== undefined) this.#waitForLog()
    else if (!inbox.isFollowed) this.#wakeInMicrotask()
  }

  #wakeInMicrotask(): void {
    void Promise.resolve().then(this.wake)
  }

  async #loadAndWake(block: Block): Promise<void> {
    if (this.#isLoading) return
    this.#isLoading = true
    try {
      this.#cursor.loaded(block, await this.#lookup.blocks.load(block))
    } catch (error) {
      this.#failure = { error }
    }
    this.#isLoading = false
    this.wake()
  }

  // ------------------------------------------------------------------------------ the calls of `next` that wait

  async #waitForBatch(): Promise<Result> {
    while (this.#state !== 'ended') {
      const batch = this.#takeOrEnd()
      if (batch !== undefined) return { done: false, value: batch }
      await new Promise<void>((resolve) => void this.#wait(resolve))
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
}
