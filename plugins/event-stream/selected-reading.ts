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
 * A batch can be large, so matching may pause in the middle of it, for two reasons:
 *
 * - The time is used up. All watches of a node share a few milliseconds in each turn of the event loop.
 * - There is no room. The values that all calls hold for their results must fit into the node's memory budget for
 *   reads.
 *
 * The class is a `BufferedIterator`: besides `next`, it has `take`, which returns a ready result without a promise, and
 * `whenMore`, which calls back when `take` is worth trying again.
 */
import type {
  BufferedIterator,
  Change,
  ChangeBatch,
  ChangeReading,
  Clock,
  ResultMemory,
  Revision,
} from '../../engine/plugin.ts'
import type { EqualWatches, Matches, Subscriber } from './equal-selections.ts'
import type { BatchSize } from './errors.ts'
import type { WatchBatch, WatchedChange } from './methods.ts'
import type { Selected } from './selection.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

/**
 * How many changes are matched between two checks of the time. A watch with a regular expression checks before each.
 */
const CHANGES_PER_CHECK = 256

/**
 * The limit on the uncompressed size of the selected values in one batch. The option `maxBatchBytes` is not enough,
 * because it counts values as they are stored, and gigabytes may compress to a few kilobytes.
 */
const MAX_UNCOMPRESSED_BYTES = 256 * 1024 * 1024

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
  /** The watch's own reader. Undefined while the watch uses the shared reader, or if opening a reader has failed. */
  #reading: ChangeReading | undefined
  /** While the watch has no reader of its own: it needs only the batches after this revision. */
  #after: Revision
  /** The callback of `whenMore`, while the watch waits for a batch from the shared reader. It is called once. */
  #waiter: (() => void) | undefined
  readonly #options: SelectedReadingOptions
  readonly #slice: SharedTimeSlice
  readonly #changesPerCheck: number
  #untilCheck: number
  /**
   * The batch that has been received but not fully matched. The fields down to `#uncompressedBytes` hold the progress
   * in it, and `#finish` resets them for the next batch.
   */
  #unfinished: ChangeBatch | undefined
  /** The index of the next change to match. */
  #at = 0
  /** For a batch from the shared reader: the results of matching, which the equal watches fill in together. */
  #matches: Matches | undefined
  #found: WatchedChange[] = []
  /** The size of the values selected so far, as they are stored. */
  #bytes = 0
  #uncompressedBytes = 0
  /** The bytes counted against the memory budget for the unfinished batch, or else for the last result. */
  #heldBytes = 0
  /** Set while the next change waits for room in the memory budget. Never rejects: an error goes to `#failure`. */
  #room: Promise<void> | undefined
  /** A wait for room has just ended, so the change that waited need not ask again. */
  #hasRoom = false
  #isOver = false
  #failure: { readonly error: unknown } | undefined
  /**
   * Identifies the content of the last result, so that the node encodes it only once for all watches with the same id.
   *
   * If the result has all changes of the batch, without previous values or names of selections, the id is the batch
   * itself. Otherwise the id is the list of matches that the equal watches share, or undefined if the batch came from
   * the watch's own reader.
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

  /** Receives a batch from the shared reader. A watch that is not waiting for it changes to a reader of its own. */
  offer(batch: ChangeBatch, matches: Matches): void {
    // The watch was ahead of the shared reader when it subscribed.
    if (batch.revision <= this.#after) return
    if (this.#waiter === undefined) return this.readAlone()
    this.#after = batch.revision
    this.#unfinished = batch
    this.#matches = matches
    this.#wake()
  }

  /** Leaves the shared reader, and continues from the same position with a reader of its own. */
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
    const ownReading = this.#reading
    if (ownReading !== undefined) {
      if (!this.#options.equals.subscribe(this, ownReading)) return ownReading.whenMore(fn)
      this.#after = ownReading.position
      this.#reading = undefined
      void ownReading.return?.()
    }
    this.#waiter = fn
    return this.#forgetWaiter
  }

  /** Calls `fn` when a paused batch can continue: when the wait for room ends, or else in the next turn. */
  #whenResumable(fn: () => void): () => void {
    if (this.#room === undefined) return this.#slice.whenRenewed(fn)
    let isWanted = true
    void this.#room.then(() => isWanted && fn())
    return () => void (isWanted = false)
  }

  /** Releases the memory of the last result. The consumer is asking for more, so it has passed that result on. */
  #releaseResult(): void {
    if (this.#heldBytes > 0 && this.#unfinished === undefined) this.#release()
  }

  #release(): void {
    this.#options.memory.hold(-this.#heldBytes)
    this.#heldBytes = 0
  }

  /** Returns true if the memory budget has no room for values of this size, and then starts the wait in `#room`. */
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

  /** Reads exactly one batch of the change log. If none of its changes is selected, the result has no changes. */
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

  /**
   * Collects the selected changes of the batch in `#found`, starting at `#at`. Returns false if it has to pause for
   * time or room before the end of the batch.
   */
  #match(batch: ChangeBatch): boolean {
    const { changes, clusterTime } = batch
    const { selected, previous, maxBatchBytes, memory } = this.#options
    if (this.#failure !== undefined) throw this.#failure.error
    if (this.#room !== undefined) return false
    const matches = this.#matches
    for (; this.#at < changes.length; this.#at++) {
      // The first change of a batch needs no check of the time, because the change log already limits the number of
      // batches in a turn. That is not enough for a regular expression, which may be slow even for one key.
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
      // The batch is too large. Keep no more values, but go on counting, so that the error can tell the full size.
      if (this.#bytes > maxBatchBytes || this.#uncompressedBytes > MAX_UNCOMPRESSED_BYTES) continue
      const before = memory.bytes
      this.#found.push(watchedChangeOf(change, clusterTime, previous, match.selections, memory))
      this.#heldBytes += memory.bytes - before
    }
    return true
  }

  /**
   * Builds the result for a fully matched batch, and resets the progress. Returns undefined if no change was selected,
   * and throws if the selected values are too large.
   */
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

/**
 * Returns the seconds that a key has left at `clusterTime`, or null if it never expires. The result is rounded to
 * milliseconds, because `expiresAt` is a sum of floats, and a put with `ttl: 60` must report exactly 60.
 */
export const ttlAt = (clusterTime: number, expiresAt: number | undefined): number | null =>
  expiresAt === undefined ? null : Math.max(1, Math.round(expiresAt - clusterTime)) / 1000
