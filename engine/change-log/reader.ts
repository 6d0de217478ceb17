/**
 * Lets one consumer, such as a watch, read the changes to the application's keys in order and at its own pace. It first
 * gets the past changes after a given revision (the number of a write), and then each new change as it happens.
 *
 * The changes come from the node's change log (change-log.ts), whose method `read` creates a `ChangeReader`. All
 * changes of one revision form a "batch", and the reader is an async iterator of batches. The log stores batches as
 * bytes, in "blocks" that each cover a range of revisions. The newest block still grows, and older ones may be only on
 * disk.
 *
 * A reader has no queue of batches, so a slow consumer costs little memory. It keeps its "position", the revision up to
 * which it has read. Reading alternates between two steps:
 *
 * 1. `#takeNow` finds the block for the position, and returns the next batch if that is possible without waiting.
 * 2. If it is not, `#requestWake` arranges for `wake` to be called later, for example when the block has been loaded or
 *    a new change has arrived. Step 1 is then tried again.
 *
 * `next` runs this loop for the consumer. A consumer that wants to avoid a promise for each batch runs the loop itself,
 * with `take` for step 1 and `whenMore` for step 2.
 *
 * The rest of the file keeps large numbers of readers cheap:
 *
 * - Shared batches. A block in memory is decoded once, and all its readers use the resulting batches. If the block or
 *   these batches have been dropped from memory, a reader decodes the bytes with a decoder of its own.
 * - The dispatcher (dispatcher.ts). A reader with a prefix wants only the batches in which some key starts with that
 *   prefix. A thousand such readers should not each examine every write. So a reader that has caught up joins the
 *   dispatcher, which examines each new batch once. It hands a matching batch to a waiting reader (`offer`), or else
 *   notes the revision in the reader's inbox (`#notices`). If the inbox gets too full, the dispatcher drops the reader,
 *   which then examines every batch itself until it has caught up again.
 * - `batchLimit`. All readers together may take only a limited number of batches in one turn of the event loop, so that
 *   they cannot block the node.
 *
 * A reader fails with `COMPACTED` rather than miss a change. That happens if its next changes are gone, for example
 * because they were dropped as too old, or deleted by `db.compactHistory` (a "compaction"). It also happens when the
 * reader reaches the restore of a backup that has replaced keys which it needs, because the log does not record a
 * restore key by key.
 */
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { ChangeBatch, ChangeReading, ChangeSelection } from './types.ts'
import { type RecordedBatch, RecordedReader } from '../../core/machine/index.ts'
import type { Block } from './block.ts'
import type { NodeChangeLog } from './change-log.ts'
import type { PrefixReader, Notices } from './dispatcher.ts'
import { prefixesOverlap } from './restores.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

type Log = Pick<
  NodeChangeLog,
  | 'find'
  | 'load'
  | 'listen'
  | 'unlisten'
  | 'batchLimit'
  | 'decoded'
  | 'opened'
  | 'closed'
  | 'compaction'
  | 'range'
  | 'dispatcher'
>
type Result = IteratorResult<ChangeBatch, undefined>

const DONE: Result = { done: true, value: undefined }
/**
 * A reader with a prefix skips the batches that have no matching key. That is cheaper than processing them, so this
 * many skipped batches count as one against `batchLimit`.
 */
const SKIPS_PER_BATCH = 8

export class ChangeReader implements ChangeReading, PrefixReader {
  readonly #log: Log
  readonly #prefix: string
  /** Given the prefix that a restore has replaced, returns whether the consumer needs any key under that prefix. */
  readonly #needsPrefix: (restored: string) => boolean
  readonly #signal: AbortSignal | undefined
  /**
   * The revision up to which the log had been compacted when this reader was created. The reader may not read those
   * changes, even if they have not been erased yet. A later compaction is more lenient (see `#findBlock`). A reader
   * that takes over from another one (the option `continues`) inherits this value, and so gets the same leniency.
   */
  readonly #compactedBefore: number
  /** The position: the reader has returned or skipped every batch up to this revision. */
  #after: number
  /** The block that the reader has last found for its position. `#place`, `#bytes` and `#own` refer to this block. */
  #block: Block | undefined
  /**
   * The index of the next batch among the shared batches of `#block`. Undefined if the index has yet to be looked up,
   * or if the reader uses `#own`.
   */
  #place: number | undefined
  /**
   * The bytes of `#block`, if they had to be loaded. With them the reader can go on after the block has left memory.
   */
  #bytes: Buffer | undefined
  /** The reader's own decoder for `#block`. Undefined while the reader uses the shared batches. */
  #own: RecordedReader | undefined
  /** The revisions at which the dispatcher has found a match. Set when a reader with a prefix joins the dispatcher. */
  #notices: Notices | undefined
  /** The batch that the dispatcher is offering. Set only while `offer` runs. */
  #offered: ChangeBatch | undefined
  #hasBegun = false
  #isAborted = false
  #isOver = false
  #isLoading = false
  /** An error that occurred while the reader waited. The next attempt to take a batch throws it. */
  #failure: { readonly error: unknown } | undefined
  /** Set while a call of `next` is waiting, and resolves when the latest such call ends. Later calls wait for it. */
  #pending: Promise<Result> | undefined
  /** The function that `wake` calls, once, when there may be more to read. */
  #waiter: (() => void) | undefined

  constructor(log: Log, { after, prefix = '', needsPrefix, continues, signal }: ChangeSelection) {
    this.#log = log
    this.#after = after
    this.#compactedBefore =
      continues instanceof ChangeReader ? continues.#compactedBefore : log.compaction.through
    this.#prefix = prefix
    this.#needsPrefix = needsPrefix ?? ((restored) => prefixesOverlap(prefix, restored))
    this.#signal = signal
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /**
   * The revision up to which the consumer has got all batches that it wants. This can be ahead of `#after`: if the
   * inbox is empty, nothing that the dispatcher has examined is left for this reader.
   */
  get position(): number {
    const notices = this.#notices
    if (notices === undefined || notices.nextAfter(this.#after) !== undefined) return this.#after
    return Math.max(this.#after, notices.position)
  }

  /** Registers the reader with the log and the abort signal. This happens at the first read, not in the constructor. */
  #begin(): void {
    this.#hasBegun = true
    this.#log.opened(this)
    this.#isAborted = this.#signal?.aborted === true
    addAbortListener(this.#signal, this.#abort)
  }

  readonly #abort = (): void => {
    this.#isAborted = true
    this.wake()
  }

  /**
   * Tells the waiting consumer to try again. There may still be nothing to read, because a wake that was requested for
   * an earlier wait can arrive late.
   */
  readonly wake = (): void => {
    const waiter = this.#waiter
    this.#waiter = undefined
    waiter?.()
  }

  /**
   * Called by the dispatcher with a batch that matches the prefix. If a consumer is waiting, this wakes it. A consumer
   * that uses `whenMore` can then call `take` at once, and gets this batch without a look into the log.
   *
   * Returns false if the reader still needs the batch. The dispatcher then notes its revision in the inbox.
   */
  offer(batch: ChangeBatch): boolean {
    // The reader can be ahead of the dispatcher when it joins, and then needs no batch up to its own position.
    if (batch.revision <= this.#after) return true
    if (this.#waiter === undefined) return false
    this.#offered = batch
    this.wake()
    const isTaken = this.#offered === undefined
    this.#offered = undefined
    return isTaken
  }

  readonly #forgetWaiter = (): void => {
    this.#waiter = undefined
  }

  #end(): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#log.closed(this)
    removeAbortListener(this.#signal, this.#abort)
    this.#log.unlisten(this.wake)
    if (this.#notices !== undefined) this.#log.dispatcher.leave(this.#notices)
    this.#block = undefined
    this.#releaseBytes()
  }

  #releaseBytes(): void {
    this.#bytes = undefined
    this.#own = undefined
  }

  /** Returns the next batch if it is available without waiting, and otherwise undefined. */
  take(): ChangeBatch | undefined {
    if (this.#pending !== undefined || this.#isOver) return undefined
    try {
      return this.#takeNow()
    } catch (error) {
      this.#end()
      throw error
    }
  }

  next(): Promise<Result> {
    if (this.#pending !== undefined) return this.#queue(this.#pending.then(() => this.#wait()))
    if (this.#isOver) return Promise.resolve(DONE)
    try {
      const batch = this.take()
      if (batch !== undefined) return Promise.resolve({ done: false, value: batch })
    } catch (error) {
      return Promise.reject(error)
    }
    return this.#queue(this.#wait())
  }

  return(): Promise<Result> {
    this.#end()
    this.wake()
    return Promise.resolve(DONE)
  }

  /**
   * Calls `fn` once, when `take` may have another batch. Returns a function that cancels this. Returns undefined, and
   * does not register `fn`, if the reader has ended or a call of `next` is waiting.
   */
  whenMore(fn: () => void): (() => void) | undefined {
    if (this.#pending !== undefined || this.#isOver) return undefined
    if (!this.#hasBegun) this.#begin()
    this.#listen(fn)
    return this.#forgetWaiter
  }

  /** Makes later calls of `next` wait until `result` has settled, so that they get their batches in order. */
  #queue(result: Promise<Result>): Promise<Result> {
    const settled = (): void => {
      if (this.#pending === pending) this.#pending = undefined
    }
    const pending = result.catch(() => DONE)
    this.#pending = pending
    void pending.then(settled)
    return result
  }

  async #wait(): Promise<Result> {
    try {
      while (!this.#isOver) {
        const batch = this.#takeNow()
        if (batch !== undefined) return { done: false, value: batch }
        await new Promise<void>((resolve) => this.#listen(resolve))
      }
      return DONE
    } catch (error) {
      this.#end()
      throw error
    }
  }

  /**
   * Returns the next batch that the consumer wants. Returns undefined if there is none yet, if its block has to be
   * loaded first, or if `batchLimit` is used up for this turn of the event loop.
   */
  #takeNow(): ChangeBatch | undefined {
    if (!this.#hasBegun) this.#begin()
    if (this.#isAborted) throw new AbortError(this.#signal?.reason, 'not-applied')
    if (this.#failure !== undefined) throw this.#failure.error
    const { batchLimit } = this.#log
    if (!batchLimit.take()) return undefined
    const offered = this.#offered
    if (offered !== undefined) {
      this.#offered = undefined
      this.#after = offered.revision
      return offered
    }
    if (this.#prefix === '') return this.#readLog()
    for (let passed = 1; ; passed++) {
      if (this.#notices !== undefined && !this.#skipToMatch(this.#notices)) return undefined
      const batch = this.#readLog()
      if (batch === undefined || this.#isWanted(batch)) return batch
      if (passed % SKIPS_PER_BATCH === 0 && !batchLimit.take()) return undefined
    }
  }

  #isWanted({ changes }: RecordedBatch): boolean {
    for (const { key } of changes) if (key.startsWith(this.#prefix)) return true
    return false
  }

  /**
   * Uses the inbox to jump over batches that do not match the prefix. If the position is 100 and the next revision in
   * the inbox is 250, the position becomes 249. If the inbox is empty, the position moves past everything that the
   * dispatcher has examined.
   *
   * Returns true if the caller should now read the log: either to get the matching batch, or because the dispatcher has
   * dropped this reader.
   */
  #skipToMatch(notices: Notices): boolean {
    const revision = notices.nextAfter(this.#after)
    if (revision !== undefined) {
      this.#after = revision - 1
      return true
    }
    this.#after = Math.max(this.#after, notices.position)
    if (notices.isFollowed) return false
    this.#notices = undefined
    return true
  }

  /**
   * Returns the next batch of the log, whichever keys it has, and moves the position to it. Returns undefined if the
   * reader has to wait. The restore of a backup appears in the log as a batch with a `restoredPrefix`. This method
   * throws if the consumer needs keys under that prefix, and otherwise skips that batch.
   */
  #readLog(): RecordedBatch | undefined {
    for (;;) {
      const block = this.#findBlock()
      if (block === undefined || !this.#findPlace(block)) return undefined
      const batch =
        this.#own === undefined ? this.#log.decoded.batchAt(block, this.#place!) : this.#own.next()
      if (batch === undefined || batch.revision > block.revision) {
        // No batch is left, so move the position to the end of the block. But the block may have grown since `#own` got
        // its bytes. In that case keep the position, so that the next round of the loop finds the new batches.
        if (this.#own === undefined || this.#own.length >= block.sizeBytes) this.#after = block.revision
        this.#releaseBytes()
        continue
      }
      if (batch.revision <= this.#after) {
        // The position is already past this batch. `#own` simply decodes the next one, and `#place` is looked up again.
        if (this.#own === undefined) this.#place = undefined
        continue
      }
      const { restoredPrefix } = batch
      if (restoredPrefix !== undefined && this.#needsPrefix(restoredPrefix))
        throw restored(this.#after, batch.revision)
      if (this.#own === undefined) this.#place!++
      this.#after = batch.revision
      if (restoredPrefix === undefined) return batch
    }
  }

  /**
   * Prepares to read `block`. Sets `#place` if the shared batches can be used, and otherwise makes sure that `#own` has
   * a decoder. Returns false if the block has to be loaded first.
   */
  #findPlace(block: Block): boolean {
    if (this.#place !== undefined && block.isInMemory && block.holds(this.#place)) return true
    this.#place = block.isInMemory ? block.indexAfter(this.#after) : undefined
    if (this.#place !== undefined) {
      this.#releaseBytes()
      return true
    }
    if (this.#own !== undefined) return true
    const bytes = block.isInMemory ? block.share() : this.#bytes
    if (bytes !== undefined) this.#own = new RecordedReader(bytes)
    return bytes !== undefined
  }

  /**
   * Returns the block that contains the next batch, and makes it the current block. Returns undefined if the reader has
   * caught up, or if the block is still to be fetched from another member or from PostgreSQL.
   *
   * Throws `COMPACTED` if the changes are gone. If a compaction begins while this reader is open, the reader gets about
   * a second to read past the compacted changes. After that, the compaction raises `endedThrough`, and a reader that is
   * still before that revision fails.
   */
  #findBlock(): Block | undefined {
    const lastBlock = this.#block
    const after = this.#after
    const isCompacted = after < this.#compactedBefore || after < this.#log.compaction.endedThrough
    if (!isCompacted && lastBlock !== undefined && lastBlock.after <= after && after < lastBlock.revision)
      return lastBlock
    const block = this.#log.find(after, isCompacted)
    if (block !== undefined && block !== lastBlock) {
      this.#releaseBytes()
      this.#block = block
      this.#place = undefined
    }
    return block
  }

  /** Calls `fn` once, when there may be more to read. If that cannot be arranged, the next read throws the error. */
  #listen(fn: () => void): void {
    this.#waiter = fn
    try {
      this.#requestWake()
    } catch (error) {
      this.#failure = { error }
      void Promise.resolve().then(this.wake)
    }
  }

  /** Arranges that `wake` is called when the reader may be able to continue, depending on what it waits for. */
  #requestWake(): void {
    const log = this.#log
    // The reader was aborted. Wake the consumer at once, so that its next read throws.
    if (this.#isAborted) return void Promise.resolve().then(this.wake)
    // If the limit is used up, wait for the next turn of the event loop. This check must come before the cases below,
    // which may wake the reader in a microtask. The reader would then hit the limit again and ask for another wake, in
    // an endless chain of microtasks that blocks the event loop.
    if (!log.batchLimit.isFree) return void log.batchLimit.next().then(this.wake)
    // The dispatcher has dropped this reader. Wake the consumer at once, so that it goes on reading from the log.
    if (this.#notices?.isFollowed === false) return void Promise.resolve().then(this.wake)
    if (this.#notices === undefined || this.#notices.nextAfter(this.#after) !== undefined) {
      // The next batch has to come from the log. Load its block, or wait until the log has such a block.
      const block = this.#findBlock()
      if (block !== undefined) return void this.#load(block)
      if (this.#prefix === '' || this.#after < log.range.newest) return log.listen(this.wake)
    }
    // This reader has a prefix and has caught up, so the dispatcher wakes it at the next match.
    this.#notices ??= log.dispatcher.join(this.#prefix, this)
  }

  /** Gets the bytes of a block, from disk if necessary, and then wakes the consumer. */
  async #load(block: Block): Promise<void> {
    if (this.#isLoading) return
    this.#isLoading = true
    try {
      const bytes = await this.#log.load(block)
      if (this.#block === block) {
        this.#bytes = bytes
        // No bytes means that the log has dropped the block. Forget it, so that `#findBlock` asks the log, which
        // throws if the changes are gone.
        if (bytes === undefined) this.#block = undefined
      }
    } catch (error) {
      this.#failure = { error }
    }
    this.#isLoading = false
    this.wake()
  }
}

/**
 * The error for a reader that has reached a restore. It omits the restored prefix, which the consumer may have no right
 * to know.
 */
const restored = (after: number, oldest: number): ConcordError =>
  new ConcordError(
    'COMPACTED',
    `a restore has replaced keys at revision ${oldest}: read the current state, then continue from its revision`,
    { details: { after, oldest, restored: true } },
  )
