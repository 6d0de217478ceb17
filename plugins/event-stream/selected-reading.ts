/** Reads the change log for one watch: batches with only the selected changes, matched in slices of time. */
import type {
  BufferedIterator,
  Change,
  ChangeBatch,
  ChangeReading,
  Clock,
  ResultMemory,
  Revision,
} from '../../core/plugin.ts'
import type { EqualWatches, Matches, Subscriber } from './equal-selections.ts'
import type { BatchSize } from './errors.ts'
import type { WatchBatch, WatchedChange } from './methods.ts'
import type { Selected } from './selection.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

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
  /** The watches with the same `selected` and `previous`. */
  readonly equals: EqualWatches
  readonly signal: AbortSignal
  readonly previous: boolean
  readonly maxBatchBytes: number
  readonly clock: Clock
  readonly memory: ResultMemory
  /** Creates the error for a batch whose selected values are too large. */
  readonly tooLarge: (revision: Revision, size: BatchSize) => Error
}

export class SelectedReading implements BufferedIterator<WatchBatch>, Subscriber {
  /** Undefined while the watch gets its batches from the reader of its equals, and when no reader could be opened. */
  #reading: ChangeReading | undefined
  /** Without a reader of its own: the watch has got all batches up to this revision. */
  #after: Revision
  /** Without a reader of its own: called once, when there may be more. */
  #waiter: (() => void) | undefined
  readonly #options: SelectedReadingOptions
  readonly #slice: SharedTimeSlice
  readonly #changesPerCheck: number
  #untilCheck: number
  /** The batch in which the time or the room ran out. The following fields hold the progress in it. */
  #unfinished: ChangeBatch | undefined
  #at = 0
  #matches: Matches | undefined
  #found: WatchedChange[] = []
  #bytes = 0
  #uncompressedBytes = 0
  /** What `memory` holds for the unfinished batch, or else for the last result. */
  #heldBytes = 0
  /** The wait for room for the next change. Never rejects. */
  #room: Promise<void> | undefined
  #hasRoom = false
  #isOver = false
  #failure: { readonly error: unknown } | undefined
  /**
   * The batch of the change log, if the last result has all its changes and no fields that depend on the watch. Otherwise the
   * matches that it shares with equal watches.
   */
  contentId: ChangeBatch | Matches | undefined

  constructor(after: Revision, options: SelectedReadingOptions) {
    this.#reading = options.equals.read(after, options.signal)
    this.#after = after
    this.#options = options
    this.#slice = SharedTimeSlice.of(options.clock)
    this.#changesPerCheck = options.selected.hasRegex ? 1 : CHANGES_PER_CHECK
    this.#untilCheck = this.#changesPerCheck
  }

  /** All selected changes up to this revision have been returned. */
  get position(): Revision {
    if (this.#unfinished !== undefined) return this.#unfinished.revision - 1
    return this.#reading?.position ?? this.#sharedPosition
  }

  get #sharedPosition(): Revision {
    if (this.#isOver || this.#failure !== undefined) return this.#after
    return Math.max(this.#after, this.#options.equals.position)
  }

  offer(batch: ChangeBatch, matches: Matches): void {
    // The watch was ahead of the shared reader when it subscribed.
    if (batch.revision <= this.#after) return
    if (this.#waiter === undefined) return this.readAlone()
    this.#after = batch.revision
    this.#unfinished = batch
    this.#matches = matches
    this.#wake()
  }

  readAlone(): void {
    const { equals, signal } = this.#options
    this.#after = this.#sharedPosition
    try {
      this.#reading = equals.fork(this.#after, signal)
    } catch (error) {
      this.#failure = { error }
    }
    equals.unsubscribe(this)
    this.#wake()
  }

  #wake(): void {
    const waiter = this.#waiter
    this.#waiter = undefined
    waiter?.()
  }

  readonly #forgetWaiter = (): void => {
    this.#waiter = undefined
  };

  [Symbol.asyncIterator](): this {
    return this
  }

  take(): WatchBatch | undefined {
    this.#releaseResult()
    for (;;) {
      if (this.#failure !== undefined) throw this.#failure.error
      const batch = this.#unfinished ?? this.#reading?.take()
      if (batch === undefined) return undefined
      this.#unfinished = this.#match(batch) ? undefined : batch
      if (this.#unfinished !== undefined) return undefined
      const selected = this.#finish(batch)
      if (selected !== undefined) return selected
    }
  }

  whenMore(fn: () => void): (() => void) | undefined {
    this.#releaseResult()
    if (this.#isOver) return undefined
    if (this.#unfinished !== undefined) return this.#whenResumable(fn)
    const own = this.#reading
    if (own !== undefined) {
      if (!this.#options.equals.subscribe(this, own)) return own.whenMore(fn)
      this.#after = own.position
      this.#reading = undefined
      void own.return?.()
    }
    this.#waiter = fn
    return this.#forgetWaiter
  }

  #whenResumable(fn: () => void): () => void {
    if (this.#room === undefined) return this.#slice.whenRenewed(fn)
    let isWanted = true
    void this.#room.then(() => isWanted && fn())
    return () => void (isWanted = false)
  }

  /** The reader asks for more, so it has passed the last result on. */
  #releaseResult(): void {
    if (this.#heldBytes > 0 && this.#unfinished === undefined) this.#release()
  }

  #release(): void {
    this.#options.memory.hold(-this.#heldBytes)
    this.#heldBytes = 0
  }

  /** Whether values of this size have to wait for room in the read budget of the node. */
  #lacksRoom(bytes: number): boolean {
    const room = this.#hasRoom ? undefined : this.#options.memory.wait(bytes)
    this.#hasRoom = false
    if (room === undefined) return false
    const end = (failure?: { readonly error: unknown }): void => {
      this.#room = undefined
      this.#hasRoom = true
      this.#failure = failure
    }
    this.#room = room.then(
      () => end(),
      (error: unknown) => end({ error }),
    )
    return true
  }

  /** Ends after one batch of the change log: the result has no changes if that had no selected ones. */
  async next(): Promise<Result> {
    this.#releaseResult()
    if (this.#reading === undefined && !this.#isOver) this.readAlone()
    if (this.#failure !== undefined) throw this.#failure.error
    const batch = this.#unfinished ?? (await this.#reading?.next())?.value
    if (batch === undefined) return { done: true, value: undefined }
    this.#unfinished = batch
    while (!this.#match(batch)) await new Promise<void>((resolve) => void this.#whenResumable(resolve))
    this.#unfinished = undefined
    const { revision, clusterTime } = batch
    return { done: false, value: this.#finish(batch) ?? { revision, clusterTime, changes: [] } }
  }

  async return(): Promise<Result> {
    this.#unfinished = undefined
    this.#release()
    this.#after = this.position
    this.#isOver = true
    this.#options.equals.unsubscribe(this)
    await this.#reading?.return?.()
    return { done: true, value: undefined }
  }

  /** Returns false when the time or the room has run out before the last change. */
  #match(batch: ChangeBatch): boolean {
    const { changes, clusterTime } = batch
    const { selected, previous, maxBatchBytes, memory } = this.#options
    if (this.#failure !== undefined) throw this.#failure.error
    if (this.#room !== undefined) return false
    const matches = this.#matches
    for (; this.#at < changes.length; this.#at++) {
      // The change log limits the batches of a turn, which covers the first change of each if that is cheap.
      if ((this.#at > 0 || selected.hasRegex) && --this.#untilCheck <= 0) {
        if (this.#slice.isOver()) return false
        this.#untilCheck = this.#changesPerCheck
      }
      const change = changes[this.#at]!
      if (matches?.length === this.#at) matches.push(selected.match(change))
      const match = matches === undefined ? selected.match(change) : matches[this.#at]
      if (match === undefined) continue
      const bytes = change.uncompressedValueBytes + (previous ? change.uncompressedPreviousBytes : 0)
      if (this.#lacksRoom(bytes)) return false
      this.#bytes += change.valueBytes + (previous ? change.previousBytes : 0)
      this.#uncompressedBytes += bytes
      if (this.#bytes > maxBatchBytes || this.#uncompressedBytes > MAX_UNCOMPRESSED_BYTES) continue
      const before = memory.bytes
      this.#found.push(watchedChangeOf(change, clusterTime, previous, match.selections, memory))
      this.#heldBytes += memory.bytes - before
    }
    return true
  }

  /** Undefined if no change of the batch is selected. */
  #finish(batch: ChangeBatch): WatchBatch | undefined {
    const { revision, clusterTime, wallTime } = batch
    const changes = this.#found
    const { previous, maxBatchBytes, tooLarge } = this.#options
    const bytes = this.#bytes
    const uncompressedBytes = this.#uncompressedBytes
    this.#at = 0
    this.#bytes = 0
    this.#uncompressedBytes = 0
    if (changes.length > 0) this.#found = []
    if (bytes > maxBatchBytes) throw tooLarge(revision, { bytes, maxBatchBytes })
    if (uncompressedBytes > MAX_UNCOMPRESSED_BYTES)
      throw tooLarge(revision, { bytes: uncompressedBytes, maxUncompressedBytes: MAX_UNCOMPRESSED_BYTES })
    const isPlain =
      changes.length === batch.changes.length && !previous && changes[0]?.selections === undefined
    this.contentId = isPlain ? batch : this.#matches
    this.#matches = undefined
    return changes.length === 0 ? undefined : { revision, clusterTime, wallTime, changes }
  }
}

type Writable<T> = { -readonly [Name in keyof T]: T[Name] }

/** Converts a change to the format that a watch delivers. */
function watchedChangeOf(
  change: Change,
  clusterTime: number,
  withPrevious: boolean,
  selections: readonly string[] | undefined,
  memory: ResultMemory,
): WatchedChange {
  const { type, key, revision, createRevision, version, expiresAt, actor, requestId, trace } = change
  const result: Writable<WatchedChange> =
    type === 'put' || type === 'touch'
      ? {
          type,
          key,
          value: memory.keepChanged(change, 'value'),
          revision,
          createRevision,
          version,
          ttl: ttlAt(clusterTime, expiresAt),
        }
      : { type, key, revision, createRevision, version }
  const previous: unknown = withPrevious ? memory.keepChanged(change, 'previous') : undefined
  // Most changes have none of these fields, and spreading an object would cost more than all the rest.
  if (previous !== undefined) result.previous = previous
  if (actor !== undefined) result.actor = actor
  if (requestId !== undefined) result.requestId = requestId
  if (trace !== undefined) result.trace = trace
  if (selections !== undefined) result.selections = [...selections]
  return result
}

/** In seconds. Rounded, because the deadline is a sum of floats: a put with `ttl: 60` must report 60. */
export const ttlAt = (clusterTime: number, expiresAt: number | undefined): number | null =>
  expiresAt === undefined ? null : Math.max(1, Math.round(expiresAt - clusterTime)) / 1000
