/**
 * Keeps track of which parts of the change log this node has, and drops the parts that are too old. The change log is
 * the history of changes to users' keys, which watches read. It is separate from the Raft log, and is ordered by
 * revision, the counter that rises with the store's writes. `NodeChangeLog` records the changes, and calls this class.
 *
 * The log is divided into blocks. A block holds the changes after the revision `after`, up to and including `revision`.
 * New changes go into the last block, the open block. When a block is closed, "the writer" (`BlockWriter`) writes it in
 * the background to "the store", which in this file means the storage for blocks (`ChangeStore`).
 *
 * Each block normally begins where the previous block ends. The exception is a gap. If a node at revision 100 installs
 * a leader's snapshot of revision 500, it never records the changes 101 to 500. `fill` then closes the gap, newest
 * changes first, with blocks that were fetched from other members or from PostgreSQL.
 *
 * Old blocks are dropped for three main reasons:
 * - Retention: the log has outgrown the size that it is configured to keep.
 * - The disk volume is full.
 * - Compaction: a user has called `compactHistory` to delete the changes up to a revision.
 */
import type { TimeSlice } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { recordedAfter, restoreMarkIn } from '../../core/machine/index.ts'
import { sizeOfQueue } from '../helpers/queue-sizes.ts'
import type { ChangeBlock, ChangeStore } from '../ports.ts'
import { Block, indexAfter } from './block.ts'
import type { BlockWriter } from './block-writer.ts'
import { KeyFilter, filterBytesOf, filterHashOf } from './key-filter.ts'
import type { RecoveredBlocks } from './recovery.ts'
import type { ChangeRetention } from './types.ts'

/**
 * The open block is closed when it reaches this size, if not earlier. This is therefore about the size of one read from
 * the store, and of what a reader that is far behind holds in memory.
 */
export const BLOCK_BYTES = 128 * 1024
/** The share of the written blocks that one call of `makeRoom` drops when the volume is full. */
const DROPPED_PART = 0.5

/** Changes that are missing here because a leader's snapshot was installed, and that other members may have. */
export interface ChangeGap {
  /** The changes up to this revision are missing. */
  readonly through: number
  /**
   * The missing changes come from Raft entries up to this index, with terms up to `term`. If a fetched block reaches
   * further, `fill` records these two as the end of that block.
   */
  readonly index: number
  readonly term: number
  /** The block that begins after the missing changes. */
  readonly next: Block
}

/** Describes the last Raft entry before a new block. Its `revision` becomes the block's `after`. */
export type BlockStart = Omit<ChangeBlock, 'after' | 'sizeBytes'>

/** Where the changes of a revision are. */
type Location =
  | { readonly kind: 'kept'; readonly block: Block }
  | { readonly kind: 'missing'; readonly gap: ChangeGap }
  | { readonly kind: 'dropped'; readonly keptAfter: number }
  | { readonly kind: 'future' }

/** A constant, because a reader that has caught up gets this location after every batch. */
const FUTURE: Location = { kind: 'future' }

type KeptWriter = Pick<BlockWriter, 'add' | 'isWritten' | 'keep' | 'forget'>

export class KeptBlocks {
  readonly #store: ChangeStore
  /** The reads from the store that are in progress. All who need a block meanwhile share its read. */
  readonly #loads = new Map<Block, Promise<Buffer | undefined>>()
  readonly #retention: ChangeRetention
  readonly #writer: KeptWriter
  readonly #failed: (error: Error) => void
  /**
   * Oldest first. The last block is the open block. The list is empty only before the first block is added, and for a
   * moment while the open block is replaced.
   */
  #blocks: Block[] = []
  /** The sum of `sizeBytes` over `#blocks`. `NodeChangeLog` appends to the open block itself, and then calls `grew`. */
  #bytes = 0
  /**
   * The changes that remain to be fetched, or undefined if there are none. Its block `next` is in `#blocks`. The object
   * is replaced whenever the gap changes, so `fill` can compare it by identity after an `await`.
   */
  #gap: ChangeGap | undefined
  /** A reader or a search needs the missing changes after this revision. Undefined if none has asked. */
  #wantedAfter: number | undefined
  #isFreeing = false
  /** A compaction has deleted the changes up to this revision, so they must not be fetched from other members. */
  #unwantedThrough = 0
  /** The filters of closed blocks. They are not fields of `Block`, because those are sent to other members. */
  readonly #filters = new WeakMap<Block, KeyFilter>()
  /** The memory limit for the filters of all blocks. */
  readonly #maxFilterBytes = sizeOfQueue('keyFilters')

  constructor(
    store: ChangeStore,
    retention: ChangeRetention,
    writer: KeptWriter,
    failed: (error: Error) => void,
  ) {
    this.#store = store
    this.#retention = retention
    this.#writer = writer
    this.#failed = failed
  }

  /**
   * Takes over the blocks that the store has after a restart. `joined` is an index into `blocks`. From that block on,
   * each block begins where the previous one ends.
   *
   * Changes may be missing before that block. If it is the oldest block, and `retainBytes` leaves no room for another,
   * they are too old to keep. Otherwise the node may have stopped while it fetched them, so they become the gap. If no
   * member has them, the next fetch finds that out.
   */
  restore({ blocks, joined }: RecoveredBlocks): void {
    this.#blocks = blocks.map((block) => Block.stored(block))
    this.#bytes = this.#blocks.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
    const next = this.#blocks[joined]!
    if (next.after === 0 || (joined === 0 && this.#bytes + BLOCK_BYTES > this.#retention.retainBytes)) return
    this.#gap = { through: next.after, index: next.index - 1, term: next.term, next }
  }

  /** Size of all blocks, in the store and in memory. */
  get sizeBytes(): number {
    return this.#bytes
  }

  /** The changes after this revision are kept. */
  get oldest(): number {
    return this.#blocks[0]!.after
  }

  // --------------------------------------------------------------------------------- the open block

  get open(): Block {
    return this.#blocks.at(-1)!
  }

  begin(from: BlockStart): void {
    this.#blocks.push(new Block({ ...from, after: from.revision }))
  }

  /** Begins a block after a leader's snapshot. The revisions that the snapshot has skipped become the gap. */
  beginAfter(snapshot: BlockStart): void {
    const lastRevision = this.#blocks.at(-1)?.revision ?? 0
    this.begin(snapshot)
    this.#wantedAfter = undefined
    const { revision, index, term } = snapshot
    if (revision > lastRevision) this.#gap = { through: revision, index, term, next: this.open }
  }

  /** Counts bytes that were written to the open block. */
  grew(bytes: number): void {
    this.#bytes += bytes
  }

  /** Removes the open block, to which nothing has been written. */
  dropOpen(): void {
    this.#blocks.pop()
  }

  /** Drops all blocks and begins a new one. */
  startOver(from: BlockStart): void {
    this.#blocks.pop()
    const stored = this.#blocks.filter((block) => this.#writer.isWritten(block))
    this.#writer.forget()
    this.#blocks = []
    this.#bytes = 0
    this.#gap = undefined
    this.begin(from)
    this.#drop(stored)
  }

  // ------------------------------------------------------------------------------------------ retention

  /**
   * Drops the oldest blocks while the log is larger than `retainBytes`. Stops at the open block, and at a block that
   * has not been written yet. Also stops at a block that is younger than `retainMs`, unless the store keeps its blocks
   * only in memory.
   */
  retain(): void {
    const { retainBytes, retainMs = 0 } = this.#retention
    const leastMs = this.#store.isVolatile ? 0 : retainMs
    const { clusterTime } = this.open
    let count = 0
    let left = this.#bytes
    while (left > retainBytes && count < this.#blocks.length - 1) {
      const block = this.#blocks[count]!
      if (clusterTime - block.clusterTime < leastMs || !this.#writer.isWritten(block)) break
      left -= block.sizeBytes
      count++
    }
    if (count > 0) this.#drop(this.#takeOldest(count))
  }

  /**
   * Drops the older half of the written blocks to free space on a full volume, because new writes matter more than
   * history. Resolves with false if there was no block to drop.
   */
  async makeRoom(): Promise<boolean> {
    const written = this.#blocks.slice(0, -1).filter((block) => this.#writer.isWritten(block)).length
    if (written === 0) return false
    await this.#store.drop(this.#takeOldest(Math.ceil(written * DROPPED_PART)))
    return true
  }

  /** Starts `makeRoom`, unless an earlier call is still at it. Called at every tick while the Raft log lacks space. */
  freeSpace(): void {
    if (this.#isFreeing) return
    this.#isFreeing = true
    this.makeRoom()
      .catch((error: Error) => this.#failed(error))
      .finally(() => (this.#isFreeing = false))
  }

  /** Removes the oldest blocks from the list and returns them. The caller must drop them from the store. */
  #takeOldest(count: number): Block[] {
    const oldest = this.#blocks.splice(0, count)
    for (const { sizeBytes } of oldest) this.#bytes -= sizeBytes
    if (this.#gap !== undefined && !this.#blocks.includes(this.#gap.next)) this.#gap = undefined
    return oldest
  }

  #drop(blocks: readonly Block[]): void {
    if (blocks.length > 0) this.#store.drop(blocks).catch((error: Error) => this.#failed(error))
  }

  // ----------------------------------------------------------------------------------------- compaction

  /**
   * Notes that a compaction has deleted the changes up to `revision`, so that they are not fetched any more. Gives up
   * the gap if all of its changes are among them.
   */
  stopFetchingThrough(revision: number): void {
    this.#unwantedThrough = revision
    if (this.#gap !== undefined && this.#gap.through <= revision) this.giveUpGap()
  }

  /**
   * Drops the changes up to the revision `through`. Their blocks must have been written to the store. If `through` lies
   * inside a block, that block is replaced by a copy with only the later changes, and the writer stores the copy.
   */
  async dropThrough(through: number): Promise<void> {
    while (this.oldest < through) {
      const ended = this.#blocks.findIndex(({ after, revision }) => after >= through || revision > through)
      if (ended > 0) {
        this.#drop(this.#takeOldest(ended))
        continue
      }
      const first = this.#blocks[0]!
      const bytes = await this.load(first)
      if (bytes === undefined || first !== this.#blocks[0]) continue
      const rest = recordedAfter(bytes, through)
      const { revision, index, term, clusterTime } = first
      const block = Block.stored({
        after: through,
        revision,
        index,
        term,
        clusterTime,
        sizeBytes: rest.length,
      })
      block.hold(rest)
      this.#blocks[0] = block
      this.#bytes += block.sizeBytes - first.sizeBytes
      this.#writer.add(block)
    }
  }

  // -------------------------------------------------------------------------------------- missing changes

  get gap(): ChangeGap | undefined {
    return this.#gap
  }

  /** The gap, if someone has asked for changes in it. */
  get awaitedGap(): ChangeGap | undefined {
    if (this.#gap === undefined || this.#wantedAfter === undefined) return undefined
    return this.#wantedAfter < this.#gap.through ? this.#gap : undefined
  }

  wantChangesAfter(revision: number): void {
    if (this.#wantedAfter === undefined || revision < this.#wantedAfter) this.#wantedAfter = revision
  }

  /**
   * Inserts another member's block at the newer end of the gap, and shrinks the gap. If 101 to 500 are missing and the
   * block holds 401 to 520, it is inserted as 401 to 500, and 101 to 400 remain missing.
   *
   * Does nothing if the node's gap has changed or closed since the caller read `gap`.
   *
   * A full log makes room as it does for new changes, by dropping its oldest blocks. So the blocks before the gap go
   * first. If the inserted block has to go too, the rest of the gap is too old to keep, and is no longer fetched.
   */
  async fill(gap: ChangeGap, block: ChangeBlock, received: Uint8Array): Promise<void> {
    if (this.#gap !== gap) return
    const isCut = block.index > gap.index
    const unwanted = this.#unwantedThrough
    const coveredThrough = Math.max(unwanted, this.#blocks[this.#blocks.indexOf(gap.next) - 1]?.revision ?? 0)
    // Cut off the changes up to `coveredThrough`, which this node has already or has compacted. Raising `after` is not
    // enough: a compaction looks only at a block's range of revisions, so it would overlook older changes that remained
    // in the bytes.
    const bytes = block.after < coveredThrough ? recordedAfter(received, coveredThrough) : received
    const filled: ChangeBlock = {
      after: Math.max(coveredThrough, block.after),
      revision: gap.through,
      index: isCut ? gap.index : block.index,
      term: isCut ? gap.term : block.term,
      clusterTime: block.clusterTime,
      sizeBytes: bytes.length,
    }
    await this.#store.append(filled, bytes)
    // If the gap has changed or a compaction has arrived during the write, the block may no longer fit.
    if (this.#gap !== gap || this.#unwantedThrough !== unwanted) return this.#store.drop([filled])
    const next = Block.stored(filled)
    this.#blocks.splice(this.#blocks.indexOf(gap.next), 0, next)
    this.#bytes += next.sizeBytes
    const { after, index, term } = filled
    this.#gap = after > coveredThrough ? { through: after, index: index - 1, term, next } : undefined
    this.retain()
  }

  /** Stops trying to fill the gap. Also drops the blocks before the gap, because no reader could get past it. */
  giveUpGap(): void {
    const gap = this.#gap
    if (gap === undefined) return
    this.#gap = undefined
    this.#drop(this.#takeOldest(this.#blocks.indexOf(gap.next)))
  }

  // -------------------------------------------------------------------------------------------- reading

  locate(revision: number): Location {
    const block = this.#blocks[indexAfter(this.#blocks, revision - 1)]
    if (block === undefined) return FUTURE
    if (block.after < revision) return { kind: 'kept', block }
    if (block === this.#gap?.next) return { kind: 'missing', gap: this.#gap }
    return { kind: 'dropped', keptAfter: block.after }
  }

  /**
   * Goes back from the revision `through`, past the blocks whose filters exclude the key. Returns the revision at which
   * a search has to go on. That is `through` itself if its block may have the key.
   */
  skipBack(key: string, through: number): number {
    const hash = filterHashOf(key)
    for (let at = through; ;) {
      const location = this.locate(at)
      if (location.kind !== 'kept' || this.#filters.get(location.block)?.excludes(hash) !== true) return at
      at = location.block.after
    }
  }

  /**
   * Gives a closed block its filter, unless the filters of the newer blocks would leave no room for it. Blocks that
   * have become too old in this sense lose their filters.
   */
  async addFilter(block: Block, bytes: Buffer, slice: TimeSlice): Promise<void> {
    // A restore mark stands for keys that the block does not name, so no search may skip it.
    if (this.#filters.has(block) || restoreMarkIn(bytes) !== undefined) return
    let roomBytes = this.#maxFilterBytes
    const tooOld = this.#blocks.findLastIndex(({ sizeBytes }) => (roomBytes -= filterBytesOf(sizeBytes)) < 0)
    if (!this.#blocks.includes(block, tooOld + 1)) return
    for (let place = 0; place <= tooOld; place++) this.#filters.delete(this.#blocks[place]!)
    this.#filters.set(block, await KeyFilter.of(bytes, slice))
  }

  /**
   * Returns how far the changes after the revision `after` are from being dropped, from 1 (safe) to 0 (about to be
   * dropped, or gone). Implements `ChangeLog.left`.
   */
  left(after: number): number {
    const place = indexAfter(this.#blocks, after)
    const next = this.#blocks[place]
    if (next === undefined) return 1
    if (next.after > after) return 0
    const { retainBytes, retainMs = 0 } = this.#retention
    let unreadBytes = 0
    for (let i = place; i < this.#blocks.length; i++) unreadBytes += this.#blocks[i]!.sizeBytes
    const ageMs = this.open.clusterTime - next.clusterTime
    const byAge = this.#store.isVolatile || retainMs === 0 ? 0 : 1 - ageMs / retainMs
    return Math.max(0, 1 - unreadBytes / retainBytes, byAge)
  }

  /**
   * Returns the bytes of a block, from memory or from the store. Returns undefined if the block is not in memory, and
   * has been dropped or is damaged. A damaged block is dropped, together with all blocks before it.
   */
  async load(block: Block): Promise<Buffer | undefined> {
    if (block.isInMemory) return block.share()
    if (!this.#blocks.includes(block)) return undefined
    return this.#loads.getOrInsertComputed(block, () =>
      this.#read(block).finally(() => this.#loads.delete(block)),
    )
  }

  async #read(block: Block): Promise<Buffer | undefined> {
    try {
      const read = await this.#store.read(block)
      const bytes = Buffer.from(read.buffer, read.byteOffset, read.byteLength)
      block.hold(bytes)
      this.#writer.keep(block)
      return bytes
    } catch (error) {
      const place = this.#blocks.indexOf(block)
      if (place < 0) return undefined
      if (!ConcordError.is(error) || error.code !== 'CORRUPTED') throw error
      this.#drop(this.#takeOldest(place + 1))
      return undefined
    }
  }
}
