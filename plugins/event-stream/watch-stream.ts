/**
 * The batches of one watch: first its beginning, then the selected changes from the change log, and between them
 * reports of its position. Available batches are returned without a promise.
 */
import { type BufferedIterator, ConcordError, type ResultMemory, type Revision } from '../../core/plugin.ts'
import type { EqualWatches } from './equal-selections.ts'
import { compacted, restored, tooLarge } from './errors.ts'
import { markAt, markOfChanges } from './marks.ts'
import type { WatchBatch } from './methods.ts'
import type { OpenWatch } from './open-watches.ts'
import { TimedReader } from './timed-reader.ts'
import { SelectedReading } from './selected-reading.ts'
import type { Selected } from './selection.ts'
import type { Watching } from './watching.ts'

/**
 * Interval at which the position is reported while no selected key changes, in milliseconds: a resumed watch then has
 * less to read again.
 */
const PROGRESS_MS = 5000
/** After this many interrupted snapshots in a row, the reader is too slow for any. */
const MAX_INTERRUPTED = 3

type Result = IteratorResult<WatchBatch, undefined>
/** Yields the first batches, and returns the revision after which changes follow. */
export type Beginning = AsyncGenerator<WatchBatch, Revision>

export interface WatchStreamOptions {
  readonly snapshot: boolean
  readonly previous: boolean
  readonly maxBatchBytes: number
  readonly heartbeatMs?: number | undefined
  readonly marks?: boolean | undefined
}

export interface WatchStreamParts {
  readonly watching: Watching
  readonly selected: Selected
  readonly options: WatchStreamOptions
  readonly actor: string | undefined
  readonly signal: AbortSignal
  /** Revision of the store when the watch was called. */
  readonly calledAt: Revision
  readonly memory: ResultMemory
  readonly beginning: Beginning
  /** A snapshot of the current keys on this node. */
  readonly snapshot: () => Beginning
}

/** The `contentId` of a batch with its mark, by that of the batch without it. */
const markedContents = new WeakMap<object, { readonly mark: string }>()

export class WatchStream implements BufferedIterator<WatchBatch>, OpenWatch {
  readonly #parts: WatchStreamParts
  readonly #signature: string
  readonly #equals: EqualWatches
  #beginning: Beginning
  #interrupted = 0
  #reading: SelectedReading | undefined
  #reader: TimedReader<WatchBatch> | undefined
  /** Revision of the last batch that was delivered. */
  #delivered: Revision
  /** When the caller began to wait. The time in which it was busy does not count as silence. */
  #waitingSinceMs: number | undefined
  contentId: object | undefined

  /** @throws `OVERLOADED` - the caller has reached its limit of watches. */
  constructor(parts: WatchStreamParts) {
    this.#parts = parts
    this.#beginning = parts.beginning
    this.#delivered = parts.calledAt
    parts.watching.open.add(this)
    this.#signature = `${parts.options.previous} ${parts.selected.signature}`
    this.#equals = parts.watching.equals.join(this.#signature, parts.selected, this)
  }

  get actor(): string | undefined {
    return this.#parts.actor
  }

  get prefix(): string {
    return this.#parts.selected.prefix
  }

  get position(): Revision {
    return this.#reading?.position ?? this.#delivered
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  take(): WatchBatch | undefined {
    const reading = this.#reading
    if (reading === undefined) return undefined
    try {
      const batch = reading.take()
      return batch && this.#deliverChanges(batch)
    } catch (error) {
      this.#restartOrThrow(error)
      return undefined
    }
  }

  whenMore(fn: () => void): (() => void) | undefined {
    if (this.#reader === undefined) return undefined
    const nowMs = this.#parts.watching.clock.monotonicMs()
    this.#waitingSinceMs ??= nowMs
    const untilMs = this.#waitingSinceMs + Math.min(this.#parts.options.heartbeatMs ?? Infinity, PROGRESS_MS)
    // `next` reports the position of the watch.
    return nowMs >= untilMs ? undefined : this.#reader.whenMore(fn, untilMs)
  }

  async next(): Promise<Result> {
    for (;;) {
      try {
        if (this.#reading !== undefined) return await this.#waitForBatch()
        const { done, value } = await this.#beginning.next()
        if (done !== true) return { done: false, value: await this.#marked(this.#deliver(value)) }
        this.#interrupted = 0
        this.#readChanges(value)
      } catch (error) {
        this.#restartOrThrow(error)
      }
    }
  }

  async return(): Promise<Result> {
    this.#parts.watching.open.remove(this)
    this.#parts.watching.equals.leave(this.#signature, this)
    this.#reader?.close()
    if (this.#reading === undefined) await this.#beginning.return(0)
    return { done: true, value: undefined }
  }

  #readChanges(after: Revision): void {
    const { watching, selected, options, signal } = this.#parts
    const { previous, maxBatchBytes } = options
    this.#delivered = after
    this.#reading = new SelectedReading(after, {
      signal,
      selected,
      equals: this.#equals,
      previous,
      maxBatchBytes,
      clock: watching.clock,
      memory: this.#parts.memory,
      tooLarge: (revision, size) => tooLarge(this.#delivered, revision, size),
    })
    this.#reader = new TimedReader(this.#reading, watching.clock)
  }

  async #waitForBatch(): Promise<Result> {
    const { clock } = this.#parts.watching
    const { heartbeatMs = Infinity } = this.#parts.options
    this.#waitingSinceMs ??= clock.monotonicMs()
    const beatMs = this.#waitingSinceMs + heartbeatMs
    let progressMs = this.#waitingSinceMs + PROGRESS_MS
    for (;;) {
      const next = await this.#reader!.next(Math.min(beatMs, progressMs))
      if (next?.done === true) return next
      if (next !== undefined && next.value.changes.length > 0)
        return { done: false, value: this.#deliverChanges(next.value) }
      const sinceMs = clock.monotonicMs()
      if (sinceMs < Math.min(beatMs, progressMs)) continue
      if (sinceMs >= beatMs || this.#reading!.position !== this.#delivered)
        return { done: false, value: await this.#marked(this.#positionReport()) }
      progressMs = sinceMs + PROGRESS_MS
    }
  }

  #setDelivered(revision: Revision, contentId?: object): void {
    this.contentId = contentId
    this.#delivered = revision
    this.#waitingSinceMs = undefined
  }

  /** No selected key has changed up to this revision. */
  #positionReport(): WatchBatch {
    const { changes, contact } = this.#parts.watching
    const { heartbeatMs } = this.#parts.options
    const revision = this.#reading!.position
    this.#setDelivered(revision)
    const { clusterTimeNow: clusterTime } = changes.range
    const leaderless = heartbeatMs !== undefined && { leaderlessMs: contact.leaderlessMs }
    return { revision, clusterTime, changes: [], ...leaderless }
  }

  #deliver(batch: WatchBatch): WatchBatch {
    this.#setDelivered(batch.revision, this.#reading?.contentId)
    this.#parts.watching.open.changes += batch.changes.length
    return batch
  }

  /** Delivers a batch of the change log. */
  #deliverChanges(batch: WatchBatch): WatchBatch {
    this.#deliver(batch)
    if (this.#parts.options.marks !== true) return batch
    const { revision, clusterTime, wallTime, changes } = batch
    const id = this.contentId
    const marked = (id && markedContents.get(id)) ?? { mark: markOfChanges(batch) }
    if (id !== undefined) markedContents.set(id, (this.contentId = marked))
    return { revision, clusterTime, wallTime, changes, mark: marked.mark }
  }

  /** Adds the mark, if requested, to a batch that is not from the change log. A reader cannot resume within a snapshot. */
  async #marked(batch: WatchBatch): Promise<WatchBatch> {
    const { options, watching } = this.#parts
    if (options.marks !== true || batch.snapshot === 'begin' || batch.snapshot === 'part') return batch
    return { ...batch, mark: await markAt(watching.changes, batch.revision) }
  }

  /**
   * Restarts with a new snapshot, if the watch has the option `snapshot`.
   *
   * @throws the error that ended the watch, if it does not.
   */
  #restartOrThrow(error: unknown): void {
    const { watching, options, snapshot } = this.#parts
    const code = ConcordError.is(error) ? error.code : undefined
    const isReading = this.#reading !== undefined
    if (options.snapshot && code === (isReading ? 'COMPACTED' : 'SNAPSHOT_TOO_OLD')) {
      if (!isReading && ++this.#interrupted >= MAX_INTERRUPTED) throw error
      this.#reader?.close()
      this.#reader = undefined
      this.#reading = undefined
      this.#beginning = snapshot()
      return
    }
    if (!isReading || code !== 'COMPACTED') throw error
    const { details = {} } = error as ConcordError
    if (details['bytes'] !== undefined || details['field'] === 'previous') throw error
    const { position } = this.#reading!
    if (details['restored'] === true) throw restored(position, details['oldest'] as Revision)
    throw compacted(position, watching.changes.range.oldest)
  }
}
