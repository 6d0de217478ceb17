/** Bounds the decoded batches that readers share. They are on the heap, where no quota counts them. */
import type { RecordedBatch } from '../../core/machine/index.ts'
import type { Block } from './block.ts'

/** The most blocks that stay decoded. With more, the garbage collector would copy more data than readers read. */
const MAX_BLOCKS = 4

export class DecodedBlocks {
  /** The decoded blocks, in the order in which their decoding began. */
  readonly #blocks: Block[] = []

  /** Like `block.at`. May drop the batches of another block. */
  batchAt(block: Block, batchIndex: number): RecordedBatch | undefined {
    if (!this.#blocks.includes(block) && this.#blocks.push(block) > MAX_BLOCKS) this.#blocks.shift()!.pass()
    return block.at(batchIndex)
  }
}
