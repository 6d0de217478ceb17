/**
 * The change log of a node. `apply` records the changes of users' keys in blocks, which are written in the background
 * to a store of their own. The node's state does not depend on it. Blocks that are lost in a crash are recorded again
 * while the Raft log is replayed. A snapshot removes the entries needed for that, so it waits until the blocks have
 * been written (`flush`).
 */
import { TimeSlice } from '../base/time.ts'
import { Writer } from '../codec/bytes.ts'
import { AbortError, ConcordError } from '../errors.ts'
import type {
  ChangeLog,
  ChangeRetention,
  ChangeSearch,
  ChangeSelection,
  FoundChanges,
  LastBatch,
} from './types.ts'
import {
  type CommittedEntry,
  type Machine,
  Recorder,
  compactedRevision,
  restoreMarkIn,
  writeRestoreMark,
} from '../machine/index.ts'
import type { ChangeBlock, ChangeStore, Clock } from '../ports.ts'
import type { Entry, SnapshotMeta } from '../raft/types.ts'
import type { Block } from './block.ts'
import { BlockWriter } from './block-writer.ts'
import { Compaction } from './compaction.ts'
import { Dispatcher } from './dispatcher.ts'
import { BLOCK_BYTES, type BlockStart, type ChangeGap, KeptBlocks } from './kept-blocks.ts'
import { DecodedBlocks } from './decoded-blocks.ts'
import { ChangeReader } from './reader.ts'
import { type Recovered, recoverBlocks } from './recovery.ts'
import { changesOfKey, lastBatchIn } from './search.ts'
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'

/** Leaves space for the entry that fills the block, so that the buffer rarely has to grow. */
const MEMORY_BYTES = 2 * BLOCK_BYTES
/** Buffers kept for reuse. Several are in use at once while the disk is slow for a moment. */
const MAX_FREE = 8
/** How long a search may occupy the event loop. */
const SEARCH_SLICE_MS = 2
/** How long searches wait for the next missing block. The member that has it may be down for much longer. */
const SEARCH_WAIT_MS = 2000
/** Ranges of skipped revisions that are remembered. */
const MAX_SKIPS = 64
const NO_BYTES = Buffer.alloc(0)

export interface ChangeLogPorts {
  readonly clock: Clock
  readonly store: ChangeStore
}

export class NodeChangeLog implements ChangeLog {
  readonly retention: ChangeRetention
  readonly decoded = new DecodedBlocks()
  readonly batchLimit: BatchLimit
  /** Serves the readers that have a prefix. */
  readonly dispatcher = new Dispatcher(() => this.read({ after: this.#revision }))
  readonly #clock: Clock
  readonly #store: ChangeStore
  readonly #blocks: KeptBlocks
  readonly #writer: BlockWriter
  readonly #recorder: Recorder
  readonly #compaction: Compaction
  /** The changes of entries up to this index were recorded before the node restarted. */
  #recordedIndex = 0
  /** Index of the last entry in the last closed block. */
  #closedIndex = 0
  #revision = 0
  #lastChange = 0
  /** The last batch up to `#lastChange`; undefined if it has to be searched. */
  #newestBatch: LastBatch | undefined
  /** The revisions strictly between these were skipped: only a history that was lost can have had them. */
  #skips: readonly (readonly [before: number, after: number])[] = []
  /** See `offerMissing`. */
  #offeredAfter = Infinity
  /** The lowest position of a reader that has found its next changes missing. */
  #awaitedAfter = Infinity
  /** The gap for which searches have last waited, and when they stop. Each fetched block makes another gap. */
  #searchWait: { readonly gap: ChangeGap; readonly untilMs: number } | undefined
  readonly #waiting = new Set<() => void>()
  #isWaking = false
  readonly #readers = new Set<ChangeReader>()
  /** Buffers for the next blocks: using new memory costs more than writing a block to disk. */
  readonly #free: Buffer[] = []
  #failure: ConcordError | undefined
  #failed: (error: Error) => void = () => {}
  #clusterTimeNow: (() => number) | undefined

  constructor(retention: ChangeRetention, { clock, store }: ChangeLogPorts) {
    this.retention = retention
    this.batchLimit = new BatchLimit(clock)
    this.#clock = clock
    this.#store = store
    this.#recorder = new Recorder(new Writer())
    this.#writer = new BlockWriter(store, {
      makeRoom: () => this.#blocks.makeRoom(),
      lost: () => this.#startOver(),
      isRead: () => this.#readers.size > 0,
      reuse: (memory) => {
        if (memory.length === MEMORY_BYTES && this.#free.length < MAX_FREE) this.#free.push(memory)
      },
      failed: (error) => this.#failed(error),
    })
    this.#blocks = new KeptBlocks(store, retention, this.#writer, (error) => this.#failed(error))
    this.#compaction = new Compaction(clock, {
      hasReaderBefore: (revision) => [...this.#readers].some(({ position }) => position < revision),
      erase: (through) => this.#erase(through),
      failed: (error) => this.#failed(error),
    })
  }

  /** Loads the blocks that were recorded before the node restarted. Missing ones are fetched from other members. */
  async recover(found: Recovered): Promise<void> {
    const { machine, snapshot } = found
    const recovered = await recoverBlocks(this.#store, found)
    if (recovered === undefined) this.#beginAfter(machine, snapshot)
    else {
      this.#blocks.restore(recovered)
      const last = this.#blocks.open
      this.#recordedIndex = last.index
      this.#beginAt(last)
    }
    this.#revision = machine.revision
    this.#lastChange = machine.revision
    this.compact(compactedRevision(machine))
  }

  /**
   * @param failed called when the store fails, which stops the node.
   * @param clusterTimeNow the node's estimate. Default: the time of the last applied entry.
   */
  start(failed: (error: Error) => void, clusterTimeNow?: () => number): void {
    this.#clusterTimeNow = clusterTimeNow
    this.#failed = failed
  }

  // ------------------------------------------------------------------------------------------ recording

  /** Size of all blocks, in the store and in memory. */
  get sizeBytes(): number {
    return this.#blocks.sizeBytes
  }

  /** The recorder with which `apply` writes the changes of this entry; undefined if they have already been recorded. */
  recorderFor({ index }: Entry): Recorder | undefined {
    // A few small entries can delete more than the writer may hold, before pacing slows anything down.
    this.#recorder.roomBytes = Math.max(BLOCK_BYTES, this.#writer.roomBytes)
    return index > this.#recordedIndex ? this.#recorder : undefined
  }

  /**
   * A restore has replaced the keys that start with the prefix, at this revision. Called before the other commands of its
   * entry are applied.
   */
  restored({ index }: Entry, prefix: string, revision: number): void {
    if (index <= this.#recordedIndex) return
    this.#lastChange = revision
    this.#newestBatch = undefined
    const { index: before, term, clusterTime } = this.#blocks.open
    if (prefix === '') return this.#startOver({ index: before, term, clusterTime, revision })
    this.close()
    writeRestoreMark(this.#recorder.writer, { after: this.#blocks.open.after, revision, prefix })
  }

  /** The entry has been applied. */
  applied(entry: CommittedEntry, revision: number): void {
    const { skippedRevisions = 0 } = entry
    if (skippedRevisions > 0) {
      this.noteSkip(this.#revision, this.#revision + skippedRevisions)
      this.close()
    }
    this.#revision = revision
    const recorder = this.#recorder
    const isRecorded = entry.index > this.#recordedIndex
    const isKnown = isRecorded && !recorder.isTooLarge
    if (!isKnown) {
      this.#lastChange = revision
      this.#newestBatch = undefined
    } else if (recorder.revision > this.#lastChange) {
      const { revision: changed, clusterTime } = recorder
      this.#lastChange = changed
      this.#newestBatch = { revision: changed, clusterTime, wallTime: entry.wallTime, isKept: true }
    }
    if (!isRecorded) return
    const { open } = this.#blocks
    // The changes of this entry were not recorded. A reader inside the open block would skip them without noticing.
    if (recorder.isTooLarge) return this.#startOver({ ...entry, revision })
    const before = open.sizeBytes
    open.grow(recorder.writer, entry, revision)
    // The skip gets a block of its own, by which a node that has not applied this entry recognizes it.
    if (skippedRevisions > 0) this.close()
    if (open.sizeBytes === before) return
    this.#blocks.grew(open.sizeBytes - before)
    this.#wake()
    if (open.sizeBytes >= BLOCK_BYTES) this.close()
  }

  /** The revisions strictly between these were skipped. Readers that are at one of them end. */
  noteSkip(before: number, after: number): void {
    this.#skips = [...this.#skips, [before, after] as const].slice(-MAX_SKIPS)
  }

  #refuseSkipped(after: number): void {
    for (const [from, to] of this.#skips) if (from < after && after < to) throw lost(after, this.#revision)
  }

  /** A leader's snapshot has replaced the machine: this node has not seen the changes up to it. */
  installed(machine: Machine, snapshot: Pick<SnapshotMeta, 'index' | 'term'>): void {
    this.giveUpGap()
    this.close()
    this.#blocks.dropOpen()
    this.#revision = machine.revision
    this.#beginAfter(machine, snapshot)
    this.#lastChange = machine.revision
    this.#newestBatch = undefined
    this.compact(compactedRevision(machine))
    this.#wake()
  }

  /** Closes the open block after the last entry, so that the next block starts where a snapshot taken now ends. */
  close(): void {
    const { open } = this.#blocks
    if (open.index === this.#closedIndex) return
    if (this.#store.isVolatile) open.trim()
    this.#beginAt(open)
    this.#writer.add(open)
    this.#blocks.retain()
  }

  /**
   * Resolves when all changes recorded before the last `close` are on stable storage. Rejects when the store has
   * failed.
   */
  flush(): Promise<void> {
    return this.#writer.flush()
  }

  #beginAt(last: Omit<ChangeBlock, 'after' | 'sizeBytes'>): void {
    this.#blocks.begin(last)
    this.#startRecording()
  }

  /** Starts recording after a snapshot; the changes that led to it were not recorded. */
  #beginAfter(
    { revision, clusterTime }: Machine,
    { index, term }: Pick<SnapshotMeta, 'index' | 'term'>,
  ): void {
    this.#blocks.beginAfter({ revision, index, term, clusterTime })
    this.#awaitedAfter = Infinity
    this.#startRecording()
  }

  /** Drops all blocks: changes that were not kept can only be reported as missing, not skipped. */
  #startOver(from: BlockStart = this.#blocks.open): void {
    this.#blocks.startOver(from)
    this.#startRecording()
    this.#wake()
  }

  /** Starts a new buffer for the new open block. */
  #startRecording(): void {
    this.#closedIndex = this.#blocks.open.index
    this.#recorder.writer = new Writer()
    this.#recorder.writer.buffer = this.#free.pop() ?? Buffer.allocUnsafeSlow(MEMORY_BYTES)
  }

  /** The Raft log has no disk space: frees some. Called at every tick until there is enough. */
  freeSpace(): void {
    this.#blocks.freeSpace()
  }

  // ----------------------------------------------------------------------------------------- compaction

  /** No user's key has changed after this revision. */
  get lastChange(): number {
    return this.#lastChange
  }

  get compaction(): Readonly<Pick<Compaction, 'through' | 'endedThrough' | 'erasedThrough'>> {
    return this.#compaction
  }

  /** Deletes the changes up to a revision, which has been applied. Called after every entry. */
  compact(through: number): void {
    if (through <= this.#compaction.through) return
    this.#blocks.refuseThrough(through)
    this.#compaction.raise(through)
    this.#wake()
  }

  async #erase(through: number): Promise<void> {
    if (this.#blocks.oldest < through) {
      this.close()
      await this.flush()
      await this.#blocks.dropThrough(through)
      this.#wake()
      await this.flush()
    }
    try {
      await this.#store.erase(through)
    } catch (error) {
      if (!ConcordError.is(error) || !['STORAGE_FULL', 'CORRUPTED'].includes(error.code)) throw error
      // The later changes in the same files cannot be moved, so they go too.
      this.#startOver()
      await this.#store.erase(through)
    }
  }

  // -------------------------------------------------------------------------------------- missing changes

  get gap(): ChangeGap | undefined {
    return this.#blocks.gap
  }

  /** The gap, if a reader waits for changes in it. */
  get awaitedGap(): ChangeGap | undefined {
    const { gap } = this
    return gap !== undefined && this.#awaitedAfter < gap.through ? gap : undefined
  }

  /** The missing changes after this revision will be fetched when a reader waits for them, so `range` includes them. */
  offerMissing(after: number): void {
    this.#offeredAfter = after
  }

  /**
   * Inserts another member's block that contains the last missing change. Only its missing changes are used. Resolves
   * when readers can read them.
   */
  async fill(gap: ChangeGap, block: ChangeBlock, bytes: Uint8Array): Promise<void> {
    await this.#blocks.fill(gap, block, bytes)
    this.#wake()
  }

  /** Gives up on the missing changes: no member has them. */
  giveUpGap(): void {
    this.#blocks.giveUpGap()
    this.#wake()
  }

  /** See `BlockWriter.backlog`. */
  get backlog(): number {
    return this.#writer.backlog
  }

  /**
   * For another member: the whole block that contains the last change up to revision `through`. Throws `COMPACTED`,
   * `NOT_READY`.
   */
  async blockWith(through: number): Promise<{ readonly block: ChangeBlock; readonly bytes: Buffer }> {
    if (through > this.#revision) throw notYet(through)
    if (through <= this.#compaction.through) throw compacted(through - 1, this.range.oldest)
    if (this.#blocks.open.after < through) this.close()
    const block = this.#blocks.endingAfter(through - 1)
    if (block === undefined || (block.after >= through && block === this.gap?.next)) throw notYet(through)
    const bytes = block.after >= through ? undefined : await this.load(block)
    if (bytes === undefined) throw compacted(through - 1, this.range.oldest)
    return { block, bytes }
  }

  // -------------------------------------------------------------------------------------------- reading

  get range(): ChangeLog['range'] {
    const { oldest, open, gap } = this.#blocks
    const { clusterTime } = open
    const kept = gap?.through === oldest ? Math.min(oldest, this.#offeredAfter) : oldest
    return {
      oldest: Math.max(kept, this.#compaction.through),
      compacted: this.#compaction.through,
      newest: this.#revision,
      clusterTime,
      clusterTimeNow: this.#clusterTimeNow?.() ?? clusterTime,
      recorded: this.#recorder.count,
    }
  }

  left(after: number): number {
    return this.#blocks.left(after)
  }

  read(selection: ChangeSelection): ChangeReader {
    const { after } = selection
    checkRevision('after', after)
    this.#refuseSkipped(after)
    return new ChangeReader(this, selection)
  }

  async search({ key, through: wanted, signal }: ChangeSearch): Promise<FoundChanges | undefined> {
    checkRevision('through', wanted)
    const through = Math.min(wanted, this.#revision)
    const slice = new TimeSlice(this.#clock, SEARCH_SLICE_MS)
    for (;;) {
      await slice.next()
      if (this.#failure !== undefined) throw this.#failure
      if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
      const block = this.#blocks.endingAfter(through - 1)
      if (block === undefined || through === 0) return { batches: [], after: 0, searchedBytes: 0 }
      const { after } = block
      if (after < through) {
        const bytes = await this.load(block)
        if (bytes === undefined) return undefined
        const all = await changesOfKey(bytes, key, { after, through }, slice)
        const oldest = Math.max(after, this.#compaction.through)
        if (through <= oldest) return undefined
        const batches = all.filter(({ revision }) => revision > oldest)
        const found = { batches, after: oldest, searchedBytes: bytes.length }
        const mark = restoreMarkIn(bytes)
        const isRestored = mark !== undefined && mark.revision <= through && key.startsWith(mark.prefix)
        return isRestored ? { ...found, restoredAt: mark.revision } : found
      }
      const { gap } = this
      if (block !== gap?.next) return undefined
      // The next steps would ask for the earlier blocks one by one, and wait for a tick each time.
      this.#awaitedAfter = 0
      if (!(await this.#awaitFetch(gap, signal)))
        return { batches: [], after, searchedBytes: 0, isMissing: true }
    }
  }

  async lastBatch(through: number): Promise<LastBatch> {
    checkRevision('through', through)
    const lastChange = this.#lastChange
    // While the log is replayed, the blocks have batches above `#revision`.
    const isNewest = through >= lastChange && through <= this.#revision
    const known = this.#newestBatch
    if (isNewest && known !== undefined && known.revision <= through) return known
    for (let { gap } = this; gap !== undefined && through < gap.through; { gap } = this) {
      if (this.#failure !== undefined) throw this.#failure
      this.#awaitedAfter = Math.min(this.#awaitedAfter, through - 1)
      if (!(await this.#awaitFetch(gap, undefined))) break
    }
    const found = await this.#searchLastBatch(through)
    if (isNewest && lastChange === this.#lastChange) this.#newestBatch = found
    return found
  }

  async #searchLastBatch(wanted: number): Promise<LastBatch> {
    let through = wanted
    const { clusterTime } = this.#blocks.open
    while (through > this.#compaction.through) {
      const block = this.#blocks.endingAfter(through - 1)
      if (block === undefined || block.after >= through) break
      const bytes = block.sizeBytes === 0 ? NO_BYTES : await this.load(block)
      if (bytes === undefined) break
      const after = Math.max(block.after, this.#compaction.through)
      const found = lastBatchIn(bytes, { after, through })
      if (found !== undefined) return found
      through = Math.min(through, after)
    }
    return { revision: through, clusterTime, wallTime: 0, isKept: false }
  }

  /** Waits until a missing block may have arrived. Resolves with false if searches have waited long enough for it. */
  async #awaitFetch(gap: ChangeGap, signal: AbortSignal | undefined): Promise<boolean> {
    const nowMs = this.#clock.monotonicMs()
    if (this.#searchWait?.gap !== gap) this.#searchWait = { gap, untilMs: nowMs + SEARCH_WAIT_MS }
    const leftMs = this.#searchWait.untilMs - nowMs
    if (leftMs > 0) await this.#changed(leftMs, signal)
    return leftMs > 0
  }

  /** Resolves when there may be more to read, the time is over, or the signal aborts. */
  #changed(limitMs: number, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        this.#clock.cancel(timer)
        this.unlisten(done)
        removeAbortListener(signal, done)
        resolve()
      }
      const timer = this.#clock.after(Math.ceil(limitMs), done, { keepAlive: false })
      this.listen(done)
      addAbortListener(signal, done)
    })
  }

  /**
   * The block that contains the next changes after a revision; undefined when no later entry has been applied, or
   * while that block is being fetched. Throws `COMPACTED`, `REVISION_UNKNOWN` and `STOPPED`.
   *
   * @param isCompacted the reader may not get these changes, even if they are still here.
   */
  find(after: number, isCompacted: boolean): Block | undefined {
    if (this.#failure !== undefined) throw this.#failure
    if (isCompacted) throw compacted(after, this.range.oldest)
    this.#refuseSkipped(after)
    const block = this.#blocks.endingAfter(after)
    if (block === undefined || block.after <= after) return block
    if (block !== this.gap?.next) throw compacted(after, block.after)
    this.#awaitedAfter = Math.min(this.#awaitedAfter, after)
    return undefined
  }

  /** The bytes of a block; undefined when the block has been dropped. */
  load(block: Block): Promise<Buffer | undefined> {
    return this.#blocks.load(block)
  }

  opened(reader: ChangeReader): void {
    this.#readers.add(reader)
  }

  closed(reader: ChangeReader): void {
    this.#readers.delete(reader)
  }

  /** Calls `fn` once, when there may be more to read. */
  listen(fn: () => void): void {
    this.#waiting.add(fn)
  }

  unlisten(fn: () => void): void {
    this.#waiting.delete(fn)
  }

  /** Wakes all readers together, after all entries of this turn have been applied. */
  #wake(): void {
    if (this.#waiting.size === 0 || this.#isWaking) return
    this.#isWaking = true
    void Promise.resolve().then(() => {
      this.#isWaking = false
      const waiting = [...this.#waiting]
      this.#waiting.clear()
      for (const fn of waiting) fn()
    })
  }

  /** Readers get the error `STOPPED`. */
  async stop(): Promise<void> {
    this.#failure ??= new ConcordError('STOPPED', 'the node has stopped')
    this.#wake()
    await Promise.all([this.#compaction.stop(), this.#writer.stop()])
  }
}

function checkRevision(field: string, found: number): void {
  if (Number.isSafeInteger(found) && found >= 0) return
  throw new ConcordError('INVALID_ARGUMENT', `${field}: found ${String(found)}, expected a revision`)
}

const notYet = (revision: number): ConcordError =>
  new ConcordError('NOT_READY', `this node does not have revision ${revision} yet`)

const lost = (after: number, newest: number): ConcordError =>
  new ConcordError(
    'REVISION_UNKNOWN',
    `after: found ${after}, a revision that the store has lost in a failover: read the current state, then continue from its revision`,
    { details: { field: 'after', newest } },
  )

const compacted = (after: number, oldest: number): ConcordError =>
  new ConcordError(
    'COMPACTED',
    `the changes after revision ${after} have been compacted: read the current state, then continue from its revision, ${oldest} or later`,
    { details: { after, oldest } },
  )

/** A few milliseconds, for readers that do little with each batch. */
const BATCHES = 4096

/**
 * Limits how many batches all readers together take in one turn of the event loop. A reader that always finds another
 * batch would otherwise block the node.
 */
class BatchLimit {
  readonly #clock: Clock
  #left = BATCHES
  #turn: Promise<void> | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether one more batch may be handed out now. */
  take(): boolean {
    this.#turn ??= new Promise((resolve) => {
      this.#left = BATCHES
      this.#clock.soon(() => {
        this.#turn = undefined
        resolve()
      })
    })
    return this.#left-- > 0
  }

  /** Whether the limit of this turn has not been reached. */
  get isFree(): boolean {
    return this.#turn === undefined || this.#left > 0
  }

  /** Resolves when other work on the event loop has had its turn. */
  next(): Promise<void> {
    return this.#turn ?? Promise.resolve()
  }
}
