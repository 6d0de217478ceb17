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
 * `BatchSelection` picks the changes from each batch. It may pause in the middle, if the `WatchBudget` is used up. Such
 * an unfinished batch always comes before the next one from the source, whichever source that is.
 *
 * The class is a `BufferedIterator`: besides `next`, it has `take`, which returns a ready result without a promise, and
 * `whenMore`, which calls back when `take` is worth trying again.
 */
import type { BufferedIterator, ChangeBatch, ChangeReading, Clock, Revision } from '../../engine/plugin.ts'
import { Waiter } from '../../engine/helpers/waiter.ts'
import { BatchSelection, type SelectionOptions, type SharedMatches } from './batch-selection.ts'
import type { EqualWatches, Subscriber } from './equal-selections.ts'
import type { WatchBatch } from './methods.ts'
import { type Failure, WatchBudget } from './watch-budget.ts'

type Result = IteratorResult<WatchBatch, undefined>

export interface SelectedReadingOptions extends SelectionOptions {
  /** The group of equal watches to which this watch belongs. They have the same selection and the same `previous`. */
  readonly equals: EqualWatches
  readonly signal: AbortSignal
  readonly clock: Clock
}

/**
 * Where the next batch comes from. A watch begins with a reader of its own.
 *
 * | From   | To     | When                                                                           |
 * |--------|--------|--------------------------------------------------------------------------------|
 * | own    | shared | `whenMore` finds that the watch has caught up, and has an equal watch          |
 * | shared | own    | the watch is not waiting for an offer, uses `next`, or the shared reader fails |
 * | any    | closed | `return`                                                                       |
 */
type Source =
  | { readonly kind: 'own'; readonly reader: ChangeReading }
  | { readonly kind: 'shared' | 'closed'; receivedThrough: Revision }

export class SelectedReading implements BufferedIterator<WatchBatch>, Subscriber {
  readonly #options: SelectedReadingOptions
  readonly #budget: WatchBudget
  /** The consumer, while it waits for a batch from the shared reader. */
  readonly #waiter = new Waiter()
  #source: Source
  /** The batch that has been received but not fully matched. */
  #unfinished: BatchSelection | undefined
  /** An error from opening a reader, or from waiting for memory. The next read throws it. */
  #failure: Failure | undefined
  /** Part of `BufferedIterator`: the node encodes the last result only once for all watches that have the same id. */
  contentId: object | undefined

  constructor(after: Revision, options: SelectedReadingOptions) {
    const { equals, signal, clock, memory, selected } = options
    this.#options = options
    this.#source = { kind: 'own', reader: equals.read(after, signal) }
    this.#budget = new WatchBudget(clock, memory, selected.hasRegex, (failure) => (this.#failure = failure))
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /** All selected changes up to this revision have been returned. */
  get position(): Revision {
    if (this.#unfinished !== undefined) return this.#unfinished.batch.revision - 1
    return this.#sourcePosition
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
    const source = this.#source
    if (source.kind === 'closed') return undefined
    if (this.#unfinished !== undefined) return this.#budget.whenResumable(fn)
    if (source.kind === 'own') {
      if (!this.#options.equals.subscribe(this, source.reader)) return source.reader.whenMore(fn)
      this.#source = { kind: 'shared', receivedThrough: source.reader.position }
      void source.reader.return?.()
    }
    return this.#waiter.wait(fn)
  }

  /** Reads exactly one batch of the change log. If none of its changes is selected, the result has no changes. */
  async next(): Promise<Result> {
    this.#releaseLastResult()
    if (this.#source.kind === 'shared') this.readAlone()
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
    const ownReader = this.#ownReader
    this.#source = { kind: 'closed', receivedThrough: this.#sourcePosition }
    this.#options.equals.unsubscribe(this)
    await ownReader?.return?.()
    return { done: true, value: undefined }
  }

  get #ownReader(): ChangeReading | undefined {
    return this.#source.kind === 'own' ? this.#source.reader : undefined
  }

  /** The source has no further batch for this watch up to this revision. */
  get #sourcePosition(): Revision {
    const source = this.#source
    if (source.kind === 'own') return source.reader.position
    if (source.kind === 'closed' || this.#failure !== undefined) return source.receivedThrough
    return Math.max(source.receivedThrough, this.#options.equals.position)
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
  offer(batch: ChangeBatch, matches: SharedMatches): void {
    const source = this.#source
    // The watch may have been ahead of the shared reader when it subscribed.
    if (source.kind !== 'shared' || batch.revision <= source.receivedThrough) return
    if (!this.#waiter.isWaiting) return this.readAlone()
    source.receivedThrough = batch.revision
    this.#unfinished = new BatchSelection(batch, this.#options, this.#budget, matches)
    this.#waiter.wake()
  }

  /** Leaves the shared reader, and continues from the same position with a reader of its own. */
  readAlone(): void {
    const { equals, signal } = this.#options
    const position = this.#sourcePosition
    try {
      this.#source = { kind: 'own', reader: equals.fork(position, signal) }
    } catch (error) {
      // The watch stays at this position, without a reader, until its next read throws the error.
      this.#source = { kind: 'shared', receivedThrough: position }
      this.#failure = { error }
    }
    equals.unsubscribe(this)
    this.#waiter.wake()
  }
}
