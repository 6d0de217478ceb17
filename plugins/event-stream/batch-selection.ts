/**
 * Picks the changes that one watch has selected from one batch of the change log. A batch can be large, so the work
 * pauses whenever the watch's budget refuses the time or the memory for the next change.
 */
import type { Change, ChangeBatch, LoggedChange, ResultMemory, Revision } from '../../engine/plugin.ts'
import type { BatchSize } from './errors.ts'
import type { WatchBatch, WatchedChange } from './methods.ts'
import type { Match, Selected } from './selection.ts'
import type { WatchBudget } from './watch-budget.ts'

/**
 * The limit on the uncompressed size of the selected values in one batch. The option `maxBatchBytes` is not enough,
 * because it counts values as they are stored, and gigabytes may compress to a few kilobytes.
 */
const MAX_UNCOMPRESSED_BYTES = 256 * 1024 * 1024

export interface SelectionOptions {
  readonly selected: Selected
  /** Whether each change also carries the value that the key had before. */
  readonly previous: boolean
  readonly maxBatchBytes: number
  readonly memory: ResultMemory
  /** Creates the error for a batch whose selected values are too large. */
  readonly tooLarge: (revision: Revision, size: BatchSize) => Error
}

export class BatchSelection {
  readonly batch: ChangeBatch
  readonly #options: SelectionOptions
  readonly #budget: WatchBudget
  readonly #sharedMatches: SharedMatches | undefined
  readonly #selectedChanges: WatchedChange[] = []
  /** The change at which `advance` continues. The changes before it have been matched and counted. */
  #nextIndex = 0
  /** The size of the values selected so far, as they are stored. */
  #storedBytes = 0
  #uncompressedBytes = 0

  /** @param matches lets watches with the same selection match each key only once between them. */
  constructor(batch: ChangeBatch, options: SelectionOptions, budget: WatchBudget, matches?: SharedMatches) {
    this.batch = batch
    this.#options = options
    this.#budget = budget
    this.#sharedMatches = matches
  }

  /** Continues until the end of the batch, or until the budget demands a pause. */
  advance(): 'done' | 'paused' {
    const { changes } = this.batch
    const { selected } = this.#options
    const shared = this.#sharedMatches
    if (this.#budget.isWaitingForRoom) return 'paused'
    for (; this.#nextIndex < changes.length; this.#nextIndex++) {
      // The first change of a batch needs no check of the time, because the change log already limits the number of
      // batches in a pass of the event loop. That is not enough for a regular expression, which may be slow even for
      // one key.
      const needsTime = this.#nextIndex > 0 || selected.hasRegex
      if (needsTime && !this.#budget.requestTime()) return 'paused'
      const change = changes[this.#nextIndex]!
      const match = shared ? shared.matchOnce(selected, change, this.#nextIndex) : selected.match(change)
      if (match === undefined) continue
      if (!this.#budget.requestRoom(this.#uncompressedBytesOf(change))) return 'paused'
      this.#add(change, match)
    }
    return 'done'
  }

  /** Returns the result once `advance` is done, or undefined if no change was selected. Throws if it is too large. */
  result(): WatchBatch | undefined {
    const { revision, clusterTime, wallTime } = this.batch
    const excess = this.#excessiveSize()
    if (excess !== undefined) throw this.#options.tooLarge(revision, excess)
    const changes = this.#selectedChanges
    return changes.length === 0 ? undefined : { revision, clusterTime, wallTime, changes }
  }

  /**
   * Is the same object for all watches with the same result. If the result has all changes of the batch, without
   * previous values or names of selections, that is the batch itself. Otherwise it is the shared matches, if any.
   */
  get contentId(): object | undefined {
    const changes = this.#selectedChanges
    const hasAllChanges = changes.length === this.batch.changes.length
    const hasExtras = this.#options.previous || changes[0]?.selections !== undefined
    return hasAllChanges && !hasExtras ? this.batch : this.#sharedMatches
  }

  #add(change: LoggedChange, match: Match): void {
    const { previous, memory } = this.#options
    this.#storedBytes += change.valueBytes + (previous ? change.previousBytes : 0)
    this.#uncompressedBytes += this.#uncompressedBytesOf(change)
    // Of a batch that is too large, keep no more values. But go on counting, so that the error can tell the full size.
    if (this.#excessiveSize() !== undefined) return
    const bytesBefore = memory.bytes
    this.#selectedChanges.push(watchedChangeOf(change, this.batch.clusterTime, match, this.#options))
    this.#budget.noteHeld(memory.bytes - bytesBefore)
  }

  #uncompressedBytesOf(change: LoggedChange): number {
    return change.uncompressedValueBytes + (this.#options.previous ? change.uncompressedPreviousBytes : 0)
  }

  /** Returns the size of the selected values and the limit that it exceeds, if it exceeds one. */
  #excessiveSize(): BatchSize | undefined {
    const { maxBatchBytes } = this.#options
    if (this.#storedBytes > maxBatchBytes) return { bytes: this.#storedBytes, maxBatchBytes }
    if (this.#uncompressedBytes > MAX_UNCOMPRESSED_BYTES)
      return { bytes: this.#uncompressedBytes, maxUncompressedBytes: MAX_UNCOMPRESSED_BYTES }
    return undefined
  }
}

/** Matches each change of one batch only once, however many equal watches ask. Each asks in order. */
export class SharedMatches {
  readonly #matches: (Match | undefined)[] = []

  matchOnce(selected: Selected, change: LoggedChange, index: number): Match | undefined {
    if (index === this.#matches.length) this.#matches.push(selected.match(change))
    return this.#matches[index]
  }
}

type Writable<T> = { -readonly [Name in keyof T]: T[Name] }

/** Converts a change to the format that a watch delivers. `memory` counts the values. */
function watchedChangeOf(
  change: Change,
  clusterTime: number,
  { selections }: Match,
  { previous: withPrevious, memory }: SelectionOptions,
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
