/** Reads the change log for one watch: batches with only the selected changes, matched in slices of time. */
import type { BufferedIterator, ChangeBatch, ChangeReading, Clock, Revision } from '../../core/plugin.ts'
import type { BatchSize } from './errors.ts'
import type { WatchBatch, WatchedChange } from './methods.ts'
import type { Selected } from './selection.ts'
import { TimeSlice } from './time-slice.ts'
import { watchedChangeOf } from './watched-change.ts'

/** Without a regular expression, the clock is read after this many changes. */
const CHANGES_PER_CHECK = 256

/**
 * Bound of the selected values of a batch before compression. `maxBatchBytes` counts them as they are stored, where
 * gigabytes may take a few kilobytes.
 */
const MAX_UNCOMPRESSED_BYTES = 256 * 1024 * 1024

type Result = IteratorResult<WatchBatch, undefined>

export interface SelectedReadingOptions {
  readonly selected: Selected
  readonly previous: boolean
  readonly maxBatchBytes: number
  readonly clock: Clock
  /** Creates the error for a batch whose selected values are too large. */
  readonly tooLarge: (revision: Revision, size: BatchSize) => Error
}

export class SelectedReading implements BufferedIterator<WatchBatch> {
  readonly #reading: ChangeReading
  readonly #options: SelectedReadingOptions
  readonly #slice: TimeSlice
  readonly #changesPerCheck: number
  #untilCheck: number
  /** The batch in which the time ran out. The following fields hold the progress in it. */
  #unfinished: ChangeBatch | undefined
  #at = 0
  #found: WatchedChange[] = []
  #bytes = 0
  #uncompressedBytes = 0

  constructor(reading: ChangeReading, options: SelectedReadingOptions) {
    this.#reading = reading
    this.#options = options
    this.#slice = TimeSlice.of(options.clock)
    this.#changesPerCheck = options.selected.hasRegex ? 1 : CHANGES_PER_CHECK
    this.#untilCheck = this.#changesPerCheck
  }

  /** All selected changes up to this revision have been returned. */
  get position(): Revision {
    return this.#unfinished === undefined ? this.#reading.position : this.#unfinished.revision - 1
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  take(): WatchBatch | undefined {
    for (;;) {
      const batch = this.#unfinished ?? this.#reading.take()
      if (batch === undefined) return undefined
      this.#unfinished = this.#match(batch) ? undefined : batch
      if (this.#unfinished !== undefined) return undefined
      const selected = this.#finish(batch)
      if (selected !== undefined) return selected
    }
  }

  whenMore(fn: () => void): (() => void) | undefined {
    return this.#unfinished === undefined ? this.#reading.whenMore(fn) : this.#slice.whenRenewed(fn)
  }

  /** Ends after one batch of the change log: the result has no changes if that had no selected ones. */
  async next(): Promise<Result> {
    const next = this.#unfinished === undefined ? await this.#reading.next() : { value: this.#unfinished }
    const batch = next.value
    if (batch === undefined) return { done: true, value: undefined }
    this.#unfinished = batch
    while (!this.#match(batch)) await new Promise<void>((resolve) => void this.#slice.whenRenewed(resolve))
    this.#unfinished = undefined
    const { revision, clusterTime } = batch
    return { done: false, value: this.#finish(batch) ?? { revision, clusterTime, changes: [] } }
  }

  async return(): Promise<Result> {
    this.#unfinished = undefined
    await this.#reading.return?.()
    return { done: true, value: undefined }
  }

  /** Returns false when the time has run out before the last change. */
  #match({ changes }: ChangeBatch): boolean {
    const { selected, previous, maxBatchBytes } = this.#options
    for (; this.#at < changes.length; this.#at++) {
      // The change log limits the batches of a turn, which covers the first change of each if that is cheap.
      if ((this.#at > 0 || selected.hasRegex) && --this.#untilCheck <= 0) {
        if (this.#slice.isOver()) return false
        this.#untilCheck = this.#changesPerCheck
      }
      const change = changes[this.#at]!
      const match = selected.match(change)
      if (match === undefined) continue
      this.#bytes += change.valueBytes + (previous ? change.previousBytes : 0)
      this.#uncompressedBytes +=
        change.uncompressedValueBytes + (previous ? change.uncompressedPreviousBytes : 0)
      if (this.#bytes > maxBatchBytes || this.#uncompressedBytes > MAX_UNCOMPRESSED_BYTES) continue
      this.#found.push(watchedChangeOf(change, previous, match.selections))
    }
    return true
  }

  /** Undefined if no change of the batch is selected. */
  #finish({ revision, clusterTime, wallTime }: ChangeBatch): WatchBatch | undefined {
    const changes = this.#found
    const { maxBatchBytes, tooLarge } = this.#options
    const bytes = this.#bytes
    const uncompressedBytes = this.#uncompressedBytes
    this.#at = 0
    this.#bytes = 0
    this.#uncompressedBytes = 0
    if (changes.length > 0) this.#found = []
    if (bytes > maxBatchBytes) throw tooLarge(revision, { bytes, maxBatchBytes })
    if (uncompressedBytes > MAX_UNCOMPRESSED_BYTES)
      throw tooLarge(revision, { bytes: uncompressedBytes, maxUncompressedBytes: MAX_UNCOMPRESSED_BYTES })
    return changes.length === 0 ? undefined : { revision, clusterTime, wallTime, changes }
  }
}
