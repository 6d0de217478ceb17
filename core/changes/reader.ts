/**
 * One reader of the change log. It holds its position, and at most one block of unread changes. It shares the decoded
 * batches of blocks in memory with other readers, and decodes other blocks itself.
 */
import { AbortError, ConcordError } from '../errors.ts'
import type { ChangeBatch, ChangeReading, ChangeSelection } from './types.ts'
import { type RecordedBatch, RecordedReader } from '../machine/index.ts'
import type { Block } from './block.ts'
import type { NodeChangeLog } from './change-log.ts'
import type { Follower, Notices } from './dispatcher.ts'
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
/** Number of batches that a reader skips in the time that another reader needs to process one. */
const SKIPS_PER_BATCH = 8

export class ChangeReader implements ChangeReading, Follower {
  readonly #log: Log
  readonly #prefix: string
  readonly #needsPrefix: (restored: string) => boolean
  readonly #signal: AbortSignal | undefined
  /** The history was compacted up to this revision when the reader was made. */
  readonly #compactedBefore: number
  #after: number
  #block: Block | undefined
  /**
   * Index of the next batch among the shared batches of `#block`. Undefined: not found yet, or this reader decodes
   * the block itself.
   */
  #place: number | undefined
  /** The bytes of `#block` if they had to be loaded: the reader continues with them after the block has left memory. */
  #bytes: Buffer | undefined
  #own: RecordedReader | undefined
  /** For a reader with a prefix, once it has read everything: the matches that the dispatcher finds. */
  #notices: Notices | undefined
  /** Offered by the dispatcher, which waits for this reader to take it. */
  #offered: ChangeBatch | undefined
  #hasBegun = false
  #isAborted = false
  #isOver = false
  #isLoading = false
  /** An error that occurred while the reader waited. */
  #failure: { readonly error: unknown } | undefined
  /** The last call of `next` that had to wait. */
  #pending: Promise<Result> | undefined
  /** Called once, when there may be more. */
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

  /** May be called without a reason, or late: earlier registrations call it as well. */
  readonly wake = (): void => {
    const waiter = this.#waiter
    this.#waiter = undefined
    waiter?.()
  }

  offer(batch: ChangeBatch): boolean {
    // The reader had already read past the dispatcher's position when it joined.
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

  whenMore(fn: () => void): (() => void) | undefined {
    if (this.#pending !== undefined || this.#isOver) return undefined
    if (!this.#hasBegun) this.#begin()
    this.#listen(fn)
    return this.#forgetWaiter
  }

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

  /** The next batch, if it is in memory and the readers have not reached their limit for this turn. */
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

  /** Moves to the next match of the dispatcher. Returns false when there is none. */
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

  #readLog(): RecordedBatch | undefined {
    for (;;) {
      const block = this.#findBlock()
      if (block === undefined || !this.#findPlace(block)) return undefined
      const batch =
        this.#own === undefined ? this.#log.decoded.batchAt(block, this.#place!) : this.#own.next()
      if (batch === undefined || batch.revision > block.revision) {
        // The rest of the block has no changes of users' keys, unless the block has grown since this reader got its
        // bytes.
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
   * Finds the position among the shared batches, or decodes the block if they have been dropped. Returns false when
   * the block has to be loaded first.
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

  /** The block that contains the next batch. */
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

  #requestWake(): void {
    const log = this.#log
    // The next `take` throws, which ends the reader.
    if (this.#isAborted) return void Promise.resolve().then(this.wake)
    // Must precede every other wake: `take` makes no progress in this turn, so a wake by microtask would repeat
    // for ever, and the turn would never end.
    if (!log.batchLimit.isFree) return void log.batchLimit.next().then(this.wake)
    // The dispatcher has dropped this reader: the next `take` continues in the log.
    if (this.#notices?.isFollowed === false) return void Promise.resolve().then(this.wake)
    if (this.#notices === undefined || this.#notices.nextAfter(this.#after) !== undefined) {
      const block = this.#findBlock()
      if (block !== undefined) return void this.#load(block)
      if (this.#prefix === '' || this.#after < log.range.newest) return log.listen(this.wake)
    }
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

/** Does not name the prefix, which the reader's caller may have no right to know. */
const restored = (after: number, oldest: number): ConcordError =>
  new ConcordError(
    'COMPACTED',
    `a restore has replaced keys at revision ${oldest}: read the current state, then continue from its revision`,
    { details: { after, oldest, restored: true } },
  )
