/**
 * Gets the batches of one block of the change log for one reader.
 *
 * A block in memory is decoded once, and all its readers share the resulting batches. But the block or these batches
 * can be dropped from memory at any time. The cursor then decodes the block's bytes itself.
 */
import { type RecordedBatch, RecordedReader } from '../../core/machine/index.ts'
import type { Block } from './block.ts'
import type { DecodedBlocks } from './decoded-blocks.ts'

/** The next batch, or the reason why there is none. */
type Step = RecordedBatch | 'end-of-block' | 'not-loaded'

export class BlockCursor {
  readonly block: Block
  readonly #sharedBatches: DecodedBlocks
  /** The index of the next shared batch, if it is known. This saves a binary search for each batch. */
  #nextSharedIndex: number | undefined
  /** With these bytes the cursor can go on after the block has left memory. */
  #loadedBytes: Buffer | undefined
  /** Exists only while the shared batches cannot be used. */
  #decoder: RecordedReader | undefined

  constructor(block: Block, sharedBatches: DecodedBlocks) {
    this.block = block
    this.#sharedBatches = sharedBatches
  }

  /** Supplies the bytes for lack of which `nextAfter` has returned 'not-loaded'. */
  supply(bytes: Buffer): void {
    this.#loadedBytes = bytes
  }

  /** Moves to the first batch after `revision`. A later call must pass at least the revision of that batch. */
  nextAfter(revision: number): Step {
    for (;;) {
      const index = this.#sharedIndexAfter(revision)
      if (index === undefined) return this.#decodeNextAfter(revision)
      const batch = this.#sharedBatches.batchAt(this.block, index)
      if (!this.#isInBlock(batch)) {
        this.#releaseBytes()
        return 'end-of-block'
      }
      if (batch.revision > revision) {
        this.#nextSharedIndex = index + 1
        return batch
      }
      // The reader has jumped ahead, so search for the index again.
      this.#nextSharedIndex = undefined
    }
  }

  /** Returns where to continue in the shared batches, or undefined if they have been dropped from memory. */
  #sharedIndexAfter(revision: number): number | undefined {
    const { block } = this
    const index = this.#nextSharedIndex
    if (index !== undefined && block.isInMemory && block.holds(index)) return index
    this.#nextSharedIndex = block.isInMemory ? block.indexAfter(revision) : undefined
    if (this.#nextSharedIndex !== undefined) this.#releaseBytes()
    return this.#nextSharedIndex
  }

  #decodeNextAfter(revision: number): Step {
    if (this.#decoder === undefined) {
      const bytes = this.block.isInMemory ? this.block.share() : this.#loadedBytes
      if (bytes === undefined) return 'not-loaded'
      this.#decoder = new RecordedReader(bytes)
    }
    const decoder = this.#decoder
    for (let batch = decoder.next(); this.#isInBlock(batch); batch = decoder.next())
      if (batch.revision > revision) return batch
    this.#releaseBytes()
    const hasBlockGrown = decoder.length < this.block.sizeBytes
    return hasBlockGrown ? this.#decodeNextAfter(revision) : 'end-of-block'
  }

  /** The bytes of a block that was fetched from another member can reach beyond the block's last revision. */
  #isInBlock(batch: RecordedBatch | undefined): batch is RecordedBatch {
    return batch !== undefined && batch.revision <= this.block.revision
  }

  #releaseBytes(): void {
    this.#loadedBytes = undefined
    this.#decoder = undefined
  }
}
