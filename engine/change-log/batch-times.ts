/**
 * Finds the revision and the times of a batch (the changes of one revision), without decoding its block each time.
 *
 * A watch needs these for each heartbeat. During a burst of writes, hundreds of watches ask about the same few blocks.
 * So the first question about a block lists all its batches, and later questions search that list.
 */
import { RecordedReader } from '../../core/machine/index.ts'
import { bisect } from '../helpers/bisect.ts'
import type { Block } from './block.ts'
import type { LastBatch } from './types.ts'

/** The most blocks whose lists are kept. A list takes 24 bytes for each batch, and no quota counts it. */
const MAX_BLOCKS = 8

/** The batches in the first `sizeBytes` of a block. Each array has one item for each batch. */
interface BatchList {
  sizeBytes: number
  readonly revisions: number[]
  readonly clusterTimes: number[]
  readonly wallTimes: number[]
}

export class BatchTimes {
  /** In the order in which the blocks were first listed. */
  readonly #lists = new Map<Block, BatchList>()

  /** Whether all batches of the block are listed. The newest block grows, and then needs `add` again. */
  has(block: Block): boolean {
    return (this.#lists.get(block)?.sizeBytes ?? 0) >= block.sizeBytes
  }

  /** Lists the batches in the block's bytes that are not listed yet. May drop the list of another block. */
  add(block: Block, bytes: Buffer): void {
    const list = this.#lists.get(block) ?? { sizeBytes: 0, revisions: [], clusterTimes: [], wallTimes: [] }
    if (bytes.length <= list.sizeBytes) return
    // A block grows by whole entries of the Raft log, and each entry can be decoded without the earlier ones.
    const reader = new RecordedReader(bytes.subarray(list.sizeBytes))
    for (let batch = reader.next(); batch !== undefined; batch = reader.next()) {
      list.revisions.push(batch.revision)
      list.clusterTimes.push(batch.clusterTime)
      list.wallTimes.push(batch.wallTime)
    }
    list.sizeBytes = bytes.length
    this.#lists.set(block, list)
    if (this.#lists.size > MAX_BLOCKS) this.#lists.delete(this.#lists.keys().next().value!)
  }

  /**
   * Splits the block's listed batches at `clusterTime`. `first` is the revision of the first batch that was written at
   * that time or later. `hasEarlier` tells whether any batch was written before that time.
   */
  since(
    block: Block,
    clusterTime: number,
  ): { readonly first: number | undefined; readonly hasEarlier: boolean } {
    const { revisions = [], clusterTimes = [] } = this.#lists.get(block) ?? {}
    const at = bisect(clusterTimes, (batchTime) => batchTime < clusterTime)
    return { first: revisions[at], hasEarlier: at > 0 }
  }

  /** Returns the block's last listed batch up to the revision `through`, if there is one. */
  lastIn(block: Block, through: number): LastBatch | undefined {
    const list = this.#lists.get(block)
    if (list === undefined) return undefined
    const { revisions, clusterTimes, wallTimes } = list
    const at = bisect(revisions, (revision) => revision <= through) - 1
    if (at < 0) return undefined
    return {
      revision: revisions[at]!,
      clusterTime: clusterTimes[at]!,
      wallTime: wallTimes[at]!,
      isKept: true,
    }
  }
}
