/**
 * Reads the change log for one watch, and leaves out the changes that the watch has not selected. The change log is the
 * node's history of committed changes. It is read in batches, each with the changes of one revision. `WatchStream`
 * creates a `SelectedReading` once it has delivered the start of the watch, such as a snapshot.
 *
 * Many watches may select the same changes. These "equal watches" can share one reader of the change log
 * (`EqualWatches`), so that each key is matched only once. A watch that has caught up, and has an equal watch, closes
 * its own reader and subscribes to the shared reader. If it is not waiting when the next batch is offered, it opens a
 * reader of its own again. So a slow watch never holds up the others.
 *
 * `BatchSelection` picks the changes from each batch. It may pause in the middle, if the `WatchBudget` is used up.
 *
 * The class is a `BufferedIterator`: besides `next`, it has `take`, which returns a ready result without a promise, and
 * `whenMore`, which calls back when `take` is worth trying again.
 */
import type {
  BufferedIterator,
  ChangeBatch,
  ChangeReading,
  Clock,
  ResultMemory,
  Revision,
} from '../../engine/plugin.ts'
import { BatchSelection } from './batch-selection.ts'
import type { EqualWatches, Matches, Subscriber } from './equal-selections.ts'
import type { BatchSize } from './errors.ts'
import type { WatchBatch } from './methods.ts'
import type { Selected } from './selection.ts'
import { type Failure, WatchBudget } from './watch-budget.ts'

type Result = IteratorResult<WatchBatch, undefined>

export interface SelectedReadingOptions {
  readonly selected: Selected
  /** The group of equal watches to which this watch belongs. They have the same selection and the same `previous`. */
  readonly equals: EqualWatches
  readonly signal: AbortSignal
  /** Whether each change also carries the value that the key had before. */
  readonly previous: boolean
  readonly maxBatchBytes: number
  readonly clock: Clock
  readonly memory: ResultMemory
  /** Creates the error for a batch whose selected values are too large. */
  readonly tooLarge: (revision: Revision, size: BatchSize) => Error
}

export class SelectedReading implements BufferedIterator<WatchBatch>, Subscriber {
  readonly #options: SelectedReadingOptions
  readonly #budget: WatchBudget
  /** Undefined while the watch uses the shared reader, or if opening a reader has failed. */
  #ownReader: ChangeReading | undefined
  /** Without a reader of its own, the watch needs only the batches after this revision. */
  #receivedThrough: Revision
  /** The callback of `whenMore`, while the watch waits for a batch from the shared reader. It is called once. */
  #waiter: (() => void) | undefined
  /** The batch that has been received but not fully matched. */
  #unfinished: BatchSelection | undefined
  /** An error that occurred outside a read. The next read throws it. */
  #failure: Failure | undefined
  #isClosed = false
  /** Identifies the content of the last result, so that the node encodes it only once for all watches with this id. */
  contentId: object | undefined

  constructor(after: Revision, options: SelectedReadingOptions) {
    this.#options = options
    this.#ownReader = options.equals.read(after, options.signal)
    this.#receivedThrough = after
    this.#budget = new WatchBudget(options, (failure) => (this.#failure = failure))
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /** All selected changes up to this revision have been returned. */
  get position(): Revision {
    if (this.#unfinished !== undefined) return this.#unfinished.batch.revision - 1
    return this.#ownReader?.position ?? this.#sharedPosition
  }

  take(): WatchBatch | undefined {
    this.#releaseLastResult()
    for (;;) {
      this.#throwIfFailed()
      const batch = this.#unfinished?.batch ?? this.#ownReader?.take()
      if (batch === undefined) return undefined
      const selection = this.#unfinished ?? new BatchSelection(batch, this.#options, this.#budget)
      if (selection.advance() === 'paused') {
        this.#unfinished = selection
        return undefined
      }
      const result = this.#finish(selection)
      if (result !== undefined) return result
    }
  }

  whenMore(fn: () => void): (() => void) | undefined {
    this.#releaseLastResult()
    if (this.#isClosed) return undefined
    if (this.#unfinished !== undefined) return this.#budget.whenResumable(fn)
    const ownReader = this.#ownReader
    if (ownReader !== undefined) {
      if (!this.#options.equals.subscribe(this, ownReader)) return ownReader.whenMore(fn)
      this.#receivedThrough = ownReader.position
      this.#ownReader = undefined
      void ownReader.return?.()
    }
    this.#waiter = fn
    return this.#forgetWaiter
  }

  /** Reads exactly one batch of the change log. If none of its changes is selected, the result has no changes. */
  async next(): Promise<Result> {
    this.#releaseLastResult()
    if (this.#ownReader === undefined && !this.#isClosed) this.readAlone()
    this.#throwIfFailed()
    if (this.#unfinished === undefined) {
      const nextOfLog = await this.#ownReader?.next()
      if (nextOfLog?.value === undefined) return { done: true, value: undefined }
      this.#unfinished = new BatchSelection(nextOfLog.value, this.#options, this.#budget)
      this.#throwIfFailed()
    }
    const selection = this.#unfinished
    while (selection.advance() === 'paused') {
      await new Promise<void>((resolve) => void this.#budget.whenResumable(resolve))
      this.#throwIfFailed()
    }
    const { revision, clusterTime } = selection.batch
    return { done: false, value: this.#finish(selection) ?? { revision, clusterTime, changes: [] } }
  }

  async return(): Promise<Result> {
    this.#unfinished = undefined
    this.#budget.release()
    this.#receivedThrough = this.position
    this.#isClosed = true
    this.#options.equals.unsubscribe(this)
    await this.#ownReader?.return?.()
    return { done: true, value: undefined }
  }

  #finish(selection: BatchSelection): WatchBatch | undefined {
    this.#unfinished = undefined
    const result = selection.result()
    this.contentId = selection.contentId
    return result
  }

  /** The consumer is asking for more, so it has passed the last result on. An unfinished batch keeps its memory. */
  #releaseLastResult(): void {
    if (this.#unfinished === undefined) this.#budget.release()
  }

  #throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure.error
  }

  // ---------------------------------------------------------------------------------------- the shared reader

  /** Receives a batch from the shared reader. A watch that is not waiting for it changes to a reader of its own. */
  offer(batch: ChangeBatch, matches: Matches): void {
    // The watch was ahead of the shared reader when it subscribed.
    if (batch.revision <= this.#receivedThrough) return
    if (this.#waiter === undefined) return this.readAlone()
    this.#receivedThrough = batch.revision
    this.#unfinished = new BatchSelection(batch, this.#options, this.#budget, matches)
    this.#wake()
  }

  /** Leaves the shared reader, and continues from the same position with a reader of its own. */
  readAlone(): void {
    const { equals, signal } = this.#options
    this.#receivedThrough = this.#sharedPosition
    try {
      this.#ownReader = equals.fork(this.#receivedThrough, signal)
    } catch (error) {
      this.#failure = { error }
    }
    equals.unsubscribe(this)
    this.#wake()
  }

  get #sharedPosition(): Revision {
    if (this.#isClosed || this.#failure !== undefined) return this.#receivedThrough
    return Math.max(this.#receivedThrough, this.#options.equals.position)
  }

  #wake(): void {
    const waiter = this.#waiter
    this.#waiter = undefined
    waiter?.()
  }

  readonly #forgetWaiter = (): void => {
    this.#waiter = undefined
  }
}
