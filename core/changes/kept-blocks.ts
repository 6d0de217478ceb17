/**
 * The blocks of a change log by revision: finds the block that follows a revision, and applies retention. The blocks
 * cover the revisions without a gap, with one exception: after a leader's snapshot was installed, the changes before
 * it are missing until they have been fetched from other members.
 */
import { ConcordError } from '../errors.ts'
import { recordedAfter } from '../machine/index.ts'
import type { ChangeBlock, ChangeStore } from '../ports.ts'
import { Block, indexAfter } from './block.ts'
import type { BlockWriter } from './block-writer.ts'
import type { RecoveredBlocks } from './recovery.ts'
import { storedBlock } from './restores.ts'
import type { ChangeRetention } from './types.ts'

/** Size of one read from the store, and of what a reader that is far behind holds in memory. */
export const BLOCK_BYTES = 128 * 1024
/** Part of the written blocks that is dropped at a time when the volume is full. */
const DROPPED_PART = 0.5

/** Changes that are missing here because a leader's snapshot was installed, and that other members may have. */
export interface ChangeGap {
  /** The changes up to this revision are missing. */
  readonly through: number
  /** The last entry that may contain a missing change. */
  readonly index: number
  readonly term: number
  /** The block that begins after the missing changes. */
  readonly next: Block
}

/** The entry after which a block begins. */
export type BlockStart = Omit<ChangeBlock, 'after' | 'sizeBytes'>

type KeptWriter = Pick<BlockWriter, 'add' | 'isWritten' | 'keep' | 'forget'>

export class KeptBlocks {
  readonly #store: ChangeStore
  readonly #retention: ChangeRetention
  readonly #writer: KeptWriter
  readonly #failed: (error: Error) => void
  /** In order. Changes are recorded in the last one, the open block. */
  #blocks: Block[] = []
  #bytes = 0
  /** Undefined when no changes are missing that other members may have. */
  #gap: ChangeGap | undefined
  #isFreeing = false
  /** Missing changes up to this revision are compacted, and must not be taken from other members. */
  #unwantedThrough = 0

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
   * Takes over the blocks that the store has after a restart. If changes are missing before the joined blocks, the
   * node stopped while it was fetching them, unless the blocks already reach the retention limit. If no member has
   * these changes, the next fetch finds that out again.
   */
  restore({ blocks, joined }: RecoveredBlocks): void {
    this.#blocks = blocks.map((block) => Block.stored(block))
    this.#bytes = this.#blocks.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
    const next = this.#blocks[joined]!
    if (next.after === 0 || this.#bytes + BLOCK_BYTES > this.#retention.retainBytes) return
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

  /** The block in which changes are being recorded. */
  get open(): Block {
    return this.#blocks.at(-1)!
  }

  begin(from: BlockStart): void {
    this.#blocks.push(new Block({ ...from, after: from.revision }))
  }

  /** Begins a block after a leader's snapshot; the changes that led to it were not recorded. */
  beginAfter(snapshot: BlockStart): void {
    const known = this.#blocks.at(-1)?.revision ?? 0
    this.begin(snapshot)
    const { revision, index, term } = snapshot
    if (revision > known) this.#gap = { through: revision, index, term, next: this.open }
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

  /** Drops the oldest blocks as far as the retention settings allow. */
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
   * Frees space on a full volume, because writes matter more than history. Resolves with false when there was nothing
   * to free.
   */
  async makeRoom(): Promise<boolean> {
    const written = this.#blocks.slice(0, -1).filter((block) => this.#writer.isWritten(block)).length
    if (written === 0) return false
    await this.#store.drop(this.#takeOldest(Math.ceil(written * DROPPED_PART)))
    return true
  }

  /** The Raft log has no disk space: frees some. Called at every tick until there is enough. */
  freeSpace(): void {
    if (this.#isFreeing) return
    this.#isFreeing = true
    this.makeRoom()
      .catch((error: Error) => this.#failed(error))
      .finally(() => (this.#isFreeing = false))
  }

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

  /** Stops fetching the missing changes up to a revision. */
  refuseThrough(revision: number): void {
    this.#unwantedThrough = revision
    if (this.#gap !== undefined && this.#gap.through <= revision) this.giveUpGap()
  }

  /**
   * Drops the changes up to a revision, whose blocks must have been written. A block that has later changes too is replaced
   * by one with only these, which goes to the writer.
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

  /** See `NodeChangeLog.fill`. */
  async fill(gap: ChangeGap, block: ChangeBlock, received: Uint8Array): Promise<void> {
    if (this.#gap !== gap) return
    const isCut = block.index > gap.index
    const unwanted = this.#unwantedThrough
    const known = Math.max(unwanted, this.#blocks[this.#blocks.indexOf(gap.next) - 1]?.revision ?? 0)
    // A compaction selects blocks by their range of revisions, so a block must contain no change before its range.
    const bytes = block.after < known ? recordedAfter(received, known) : received
    const filled: ChangeBlock = {
      after: Math.max(known, block.after),
      revision: gap.through,
      index: isCut ? gap.index : block.index,
      term: isCut ? gap.term : block.term,
      clusterTime: block.clusterTime,
      sizeBytes: bytes.length,
    }
    await this.#store.append(storedBlock(filled, bytes), bytes)
    if (this.#gap !== gap || this.#unwantedThrough !== unwanted) return this.#store.drop([filled])
    const next = Block.stored(filled)
    this.#blocks.splice(this.#blocks.indexOf(gap.next), 0, next)
    this.#bytes += next.sizeBytes
    const { after, index, term } = filled
    this.#gap = after > known ? { through: after, index: index - 1, term, next } : undefined
    if (this.#bytes > this.#retention.retainBytes) this.giveUpGap()
  }

  /** Also drops the blocks before the missing changes, which readers cannot use without these. */
  giveUpGap(): void {
    const gap = this.#gap
    if (gap === undefined) return
    this.#gap = undefined
    this.#drop(this.#takeOldest(this.#blocks.indexOf(gap.next)))
  }

  // -------------------------------------------------------------------------------------------- reading

  /** The first block that ends after a revision. */
  endingAfter(revision: number): Block | undefined {
    return this.#blocks[indexAfter(this.#blocks, revision)]
  }

  /** See `ChangeLog.left`. */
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
   * The bytes of a block. Undefined when it has been dropped, or is damaged: then it is dropped together with all
   * blocks before it.
   */
  async load(block: Block): Promise<Buffer | undefined> {
    if (block.isInMemory) return block.share()
    if (!this.#blocks.includes(block)) return undefined
    try {
      const read = await this.#store.read(block)
      // Another reader has loaded the block meanwhile.
      if (block.isInMemory) return block.share()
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
