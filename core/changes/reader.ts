/**
 * Lets one consumer, such as a watch, read the change log at its own pace. The change log is the history of changes to
 * users' keys. `NodeChangeLog.read` creates a reader, which is an async iterator of batches. A batch is all changes of
 * one revision. The log is stored in blocks, each of which covers a range of revisions.
 *
 * A reader does not queue batches. It holds its position, and at most one block, so a slow consumer costs little
 * memory. It gets the next batch in one of two ways:
 * - Shared batches. A block that is in memory is decoded once, and its readers share the result.
 * - Its own decoder. If the block had to be loaded and has left memory again, or its shared batches have been dropped,
 *   the reader decodes the block's bytes itself.
 *
 * A reader with a prefix wants only the batches in which some key starts with that prefix. If a thousand such readers
 * each examined every new batch, writes would become slow. So once such a reader has caught up, it joins the
 * dispatcher, which examines each new batch once for all of them. The dispatcher offers a matching batch directly to a
 * waiting reader, or else notes the revision in the reader's `Notices`. It drops a reader that falls too far behind,
 * and that reader then searches the log itself again.
 *
 * All readers together may take only a limited number of batches in one turn of the event loop (`batchLimit`), so that
 * they cannot block the node.
 *
 * A reader ends with `COMPACTED` if its next changes are gone. They may have been dropped as too old, or "compacted",
 * which means deleted by `compactHistory`. It also ends that way where a restore from a backup has replaced keys that
 * it needs.
 */
import { AbortError, ConcordError } from '../errors.ts'
import type { ChangeBatch, ChangeReading, ChangeSelection } from './types.ts'
import { type RecordedBatch, RecordedReader } from '../machine/index.ts'
import type { Block } from './block.ts'
import type { NodeChangeLog } from './change-log.ts'
import type { PrefixReader, Notices } from './dispatcher.ts'
import { prefixesOverlap } from './restores.ts'
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'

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
/** Skipping a batch is cheaper than processing one, so this many skipped batches count as one against `batchLimit`. */
const SKIPS_PER_BATCH = 8

export class ChangeReader implements ChangeReading, PrefixReader {
  readonly #log: Log
  readonly #prefix: string
  readonly #needsPrefix: (restored: string) => boolean
  readonly #signal: AbortSignal | undefined
  /**
   * The revision up to which the log was compacted when this reader, or the reader that it continues, was created. The
   * reader may not read those changes. For later compactions it gets a short time to catch up (see `#findBlock`).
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
  /** Stands for the latest call of `next` that had to wait, until that call settles. Later calls queue behind it. */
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

  get position(): number {
    const notices = this.#notices
    if (notices === undefined || notices.nextAfter(this.#after) !== undefined) return this.#after
    return Math.max(this.#after, notices.position)
  }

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
   * Called by the dispatcher with a matching batch. Wakes the consumer, which may take the batch synchronously. Returns
   * false if the reader still needs the batch, so that the dispatcher notes its revision.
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
   * Moves the position to just before the next revision that the dispatcher has noted. If none is noted, moves past
   * everything that the dispatcher has examined.
   *
   * Returns whether to read the log now. That is so if there is a match, or if the dispatcher has dropped this reader.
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
   * reader has to wait. Throws at a restore of keys that the reader needs, and passes other restores.
   */
  #readLog(): RecordedBatch | undefined {
    for (;;) {
      const block = this.#findBlock()
      if (block === undefined || !this.#findPlace(block)) return undefined
      const batch =
        this.#own === undefined ? this.#log.decoded.batchAt(block, this.#place!) : this.#own.next()
      if (batch === undefined || batch.revision > block.revision) {
        // No batch is left in the block, so move to the block's end. The exception is a reader whose own decoder has
        // only a part of the bytes, because the block has grown since. That reader stays, and looks at the block again.
        if (this.#own === undefined || this.#own.length >= block.sizeBytes) this.#after = block.revision
        this.#releaseBytes()
        continue
      }
      if (batch.revision <= this.#after) {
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
   * caught up, or if the block is still to be fetched from another member.
   *
   * Throws `COMPACTED` if the changes are gone. A compaction ends an open reader only once `endedThrough` has risen,
   * which gives the reader a moment to read past the compacted changes.
   */
  #findBlock(): Block | undefined {
    const held = this.#block
    const after = this.#after
    const isCompacted = after < this.#compactedBefore || after < this.#log.compaction.endedThrough
    if (!isCompacted && held !== undefined && held.after <= after && after < held.revision) return held
    const block = this.#log.find(after, isCompacted)
    if (block !== undefined && block !== held) {
      this.#releaseBytes()
      this.#block = block
      this.#place = undefined
    }
    return block
  }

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
    // The next `take` throws, which ends the reader.
    if (this.#isAborted) return void Promise.resolve().then(this.wake)
    // If the limit is used up, wait for the next turn of the event loop. This check must come before the cases below,
    // which may wake the reader in a microtask. `take` would fail again and ask for another wake, and the turn would
    // never end.
    if (!log.batchLimit.isFree) return void log.batchLimit.next().then(this.wake)
    // The dispatcher has dropped this reader: the next `take` continues in the log.
    if (this.#notices?.isFollowed === false) return void Promise.resolve().then(this.wake)
    if (this.#notices === undefined || this.#notices.nextAfter(this.#after) !== undefined) {
      const block = this.#findBlock()
      if (block !== undefined) return void this.#load(block)
      if (this.#prefix === '' || this.#after < log.range.newest) return log.listen(this.wake)
    }
    // This reader has a prefix and has caught up, so the dispatcher wakes it at the next match.
    this.#notices ??= log.dispatcher.join(this.#prefix, this)
  }

  async #load(block: Block): Promise<void> {
    if (this.#isLoading) return
    this.#isLoading = true
    try {
      const bytes = await this.#log.load(block)
      if (this.#block === block) {
        this.#bytes = bytes
        // The block has been dropped: the next `find` throws the error for that.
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
