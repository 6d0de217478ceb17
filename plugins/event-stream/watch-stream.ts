/**
 * The stream that the caller of `db.watch` reads. watch.ts creates one for each watch. Its records are batches, each
 * with a revision (a position in the store's history) and a list of changes. They come from three sources:
 *
 * - The beginning comes first. It is a snapshot of the selected keys, or one empty batch that names the starting
 *   revision.
 * - Then come the selected changes from the change log, the node's history of committed changes (`SelectedReading`).
 * - While no selected key changes, position reports are sent. These are empty batches that tell how far the watch has
 *   read. With the option `heartbeatMs`, a report is sent at that interval as a "heartbeat", even if the position has
 *   not moved, and also between changes. A mirror needs the heartbeats to correct its clock.
 *
 * A slow watch may need changes that the node no longer keeps. With the option `snapshot`, it then starts over with a
 * new snapshot. Otherwise it fails with `COMPACTED`.
 *
 * With the option `marks`, batches carry a mark: a text that identifies the history up to their revision. A caller that
 * resumes passes the mark back, which reveals if the store has lost writes and reused their revisions.
 *
 * The class is a `BufferedIterator`: besides `next`, it has `take`, which returns a ready batch without a promise, and
 * `whenMore`, which calls back when `take` is worth trying again.
 */
import { isInsideSnapshot } from '../../engine/helpers/stream-rules.ts'
import { type BufferedIterator, ConcordError, type ResultMemory, type Revision } from '../../engine/plugin.ts'
import type { EqualWatches } from './equal-selections.ts'
import { compacted, restored, tooLarge } from './errors.ts'
import { withLag } from './leader-contact.ts'
import { markAt, markOfChanges } from './marks.ts'
import type { WatchBatch } from './methods.ts'
import type { OpenWatch } from './open-watches.ts'
import { TimedReader } from './timed-reader.ts'
import { SelectedReading } from './selected-reading.ts'
import type { Selected } from './selection.ts'
import type { Watching } from './watching.ts'

/**
 * How often the position is reported while only unselected keys change, in milliseconds. A watch that is resumed from
 * the reported revision has less of the change log to read again.
 */
const PROGRESS_MS = 5000
/** How often a watch whose heartbeat is overdue checks whether it has caught up, in milliseconds. */
const CATCH_UP_MS = 20
/**
 * The watch fails when this many snapshots in a row have ended with `SNAPSHOT_TOO_OLD`. Its caller evidently reads too
 * slowly to finish one.
 */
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
  /** Starts a new snapshot of the selected keys on this node, for a watch that has to start over. */
  readonly snapshot: () => Beginning
}

/**
 * Maps the `contentId` of a batch to the `contentId` of the same batch with its mark added. The two contents differ, so
 * they need different ids. The second id is an object that also holds the mark.
 */
const markedContents = new WeakMap<object, { readonly mark: string }>()

export class WatchStream implements BufferedIterator<WatchBatch>, OpenWatch {
  readonly #parts: WatchStreamParts
  readonly #signature: string
  /** The open watches with the same `#signature`. They deliver the same changes, so they can share a reader. */
  readonly #equals: EqualWatches
  #beginning: Beginning
  /** How many snapshots in a row have ended with `SNAPSHOT_TOO_OLD`. */
  #interrupted = 0
  /** Reads the change log. Undefined while the beginning is being delivered. */
  #reading: SelectedReading | undefined
  /** Wraps `#reading`, to wait for it with a timeout. The two fields are set and cleared together. */
  #reader: TimedReader<WatchBatch> | undefined
  /** Revision of the last batch that was delivered. During a snapshot, it is the revision of that snapshot. */
  #delivered: Revision
  /**
   * When the caller began to wait for the next batch. Position reports are timed from here, not from the last batch, so
   * the time that the caller spent on that batch does not count as silence.
   */
  #waitingSinceMs: number | undefined
  /** When the next heartbeat is due. It is timed from the caller's first wait after the last position report. */
  #beatMs: number | undefined
  /** Identifies the content of the last batch. The node encodes batches with the same id only once for all clients. */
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
    const untilMs = Math.min(this.#nextBeatMs(nowMs), this.#waitingSinceMs + PROGRESS_MS)
    // If a position report may be due, return undefined. The caller then has to call `next`, which makes the report.
    return nowMs >= untilMs ? undefined : this.#reader.whenMore(fn, untilMs)
  }

  async next(): Promise<Result> {
    for (;;) {
      try {
        if (this.#reading !== undefined) return await this.#waitForBatch()
        const { done, value } = await this.#beginning.next()
        if (done !== true) return { done: false, value: await this.#withPosition(this.#deliver(value)) }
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

  /** Changes from the beginning to the change log, which is read after the revision `after`. */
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

  /** Waits for the next batch with selected changes, or returns a position report if one becomes due first. */
  async #waitForBatch(): Promise<Result> {
    const { clock } = this.#parts.watching
    this.#waitingSinceMs ??= clock.monotonicMs()
    let beatMs = this.#nextBeatMs(clock.monotonicMs())
    let progressMs = this.#waitingSinceMs + PROGRESS_MS
    for (;;) {
      const next = await this.#reader!.next(Math.min(beatMs, progressMs))
      if (next?.done === true) return next
      if (next !== undefined && next.value.changes.length > 0)
        return { done: false, value: this.#deliverChanges(next.value) }
      const sinceMs = clock.monotonicMs()
      beatMs = this.#nextBeatMs(sinceMs)
      if (sinceMs < Math.min(beatMs, progressMs)) continue
      if (sinceMs >= beatMs || this.#reading!.position !== this.#delivered)
        return { done: false, value: await this.#withPosition(await this.#positionReport()) }
      progressMs = sinceMs + PROGRESS_MS
    }
  }

  /**
   * Returns when to send the next heartbeat to the waiting caller. A mirror takes a heartbeat to mean that it is up to
   * date. So a watch that is still catching up sends one only after a whole interval of silence, as a sign of life.
   */
  #nextBeatMs(nowMs: number): number {
    const { heartbeatMs = Infinity } = this.#parts.options
    this.#beatMs ??= nowMs + heartbeatMs
    if (nowMs < this.#beatMs || this.position >= this.#parts.watching.changes.range.newest)
      return this.#beatMs
    return Math.min(this.#waitingSinceMs! + heartbeatMs, nowMs + CATCH_UP_MS)
  }

  #setDelivered(revision: Revision, contentId?: object): void {
    this.contentId = contentId
    this.#delivered = revision
    this.#waitingSinceMs = undefined
  }

  /**
   * Delivers an empty batch, which tells the caller that it has got all selected changes up to the batch's revision.
   */
  async #positionReport(): Promise<WatchBatch> {
    const { changes, contact } = this.#parts.watching
    const { heartbeatMs } = this.#parts.options
    const revision = this.#reading!.position
    this.#setDelivered(revision)
    this.#beatMs = undefined
    const { clusterTimeNow: clusterTime } = changes.range
    if (heartbeatMs === undefined) return { revision, clusterTime, changes: [] }
    const heartbeat = { revision, clusterTime, changes: [], leaderlessMs: contact.leaderlessMs }
    // The node may be behind the cluster, and this watch may be behind the node.
    const nodeBehindMs = contact.measureBehindMs()
    const firstUnread = revision < changes.range.newest ? await changes.lastBatch(revision + 1) : undefined
    const unreadMs = firstUnread?.revision === revision + 1 ? clusterTime - firstUnread.clusterTime : 0
    return withLag(heartbeat, Math.max(nodeBehindMs, unreadMs))
  }

  #deliver(batch: WatchBatch): WatchBatch {
    this.#setDelivered(batch.revision, this.#reading?.contentId)
    this.#parts.watching.open.changes += batch.changes.length
    return batch
  }

  /** Records a batch from the change log as delivered, and returns it, with its mark if the caller wants marks. */
  #deliverChanges(batch: WatchBatch): WatchBatch {
    this.#deliver(batch)
    if (this.#parts.options.marks !== true) return batch
    const { revision, clusterTime, wallTime, changes } = batch
    const id = this.contentId
    const marked = (id && markedContents.get(id)) ?? { mark: markOfChanges(batch) }
    if (id !== undefined) markedContents.set(id, (this.contentId = marked))
    return { revision, clusterTime, wallTime, changes, mark: marked.mark }
  }

  /**
   * Gives a position report or a batch of the beginning the revision, and the mark if wanted, from which the caller can
   * resume. In the middle of a snapshot, the only safe revision is 0: any later one would skip the remaining keys.
   */
  async #withPosition(batch: WatchBatch): Promise<WatchBatch> {
    const { options, watching } = this.#parts
    if (isInsideSnapshot(batch)) return { ...batch, revision: 0 }
    if (options.marks !== true) return batch
    return { ...batch, mark: await markAt(watching.changes, batch.revision) }
  }

  /**
   * Handles an error from the beginning or the change log. If the watch has the option `snapshot`, and the error says
   * that the data it needs is no longer available, the watch starts over with a new snapshot.
   *
   * @throws the error that ends the watch, in all other cases, and after `MAX_INTERRUPTED` failed snapshots in a row.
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
    // The errors for a batch that is too large, and for values that were not kept, pass unchanged. The other
    // `COMPACTED` errors are replaced by errors that tell the caller of a watch how to continue.
    if (details['bytes'] !== undefined || details['field'] !== undefined) throw error
    const { position } = this.#reading!
    if (details['restored'] === true) throw restored(position, details['oldest'] as Revision)
    throw compacted(position, watching.changes.range.oldest)
  }
}
