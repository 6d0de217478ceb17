/**
 * A block of the change log as the node holds it: the revisions that it covers, and its bytes while they are in
 * memory. All readers of the block share its decoded batches.
 */
import { bisect } from '../helpers/bisect.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import { type RecordedBatch, RecordedReader } from '../../core/machine/index.ts'
import type { ChangeBlock } from '../ports.ts'
import type { Entry } from '../../core/raft/types.ts'

/** `trim` copies a block to a smaller buffer if less than this part of its buffer is in use. */
const MIN_USED_SHARE = 0.5

export class Block implements ChangeBlock {
  readonly after: number
  revision: number
  index: number
  term: number
  clusterTime: number
  sizeBytes = 0
  #bytes: Buffer | undefined
  #reader: RecordedReader | undefined
  #batches: RecordedBatch[] = []
  /** Batches before this index have been dropped. */
  #firstPlace = 0
  /** Revision of the last dropped batch. */
  #passed = 0
  /** Readers may still refer to the bytes, so the buffer cannot be reused. */
  #isShared = false
  /** Number of bytes that `#reader` has been given. */
  #seen = 0

  constructor({ after, revision, index, term, clusterTime }: Omit<ChangeBlock, 'sizeBytes'>) {
    this.after = after
    this.revision = revision
    this.index = index
    this.term = term
    this.clusterTime = clusterTime
  }

  /** A block that is in the store; its bytes are read on demand. */
  static stored(block: ChangeBlock): Block {
    const stored = new Block(block)
    stored.sizeBytes = block.sizeBytes
    return stored
  }

  /** The bytes of the block, for the store; undefined when they are not in memory. */
  get bytes(): Buffer | undefined {
    return this.#bytes?.subarray(0, this.sizeBytes)
  }

  /** The bytes of the block, for a reader that may keep references to them. */
  share(): Buffer | undefined {
    this.#isShared = true
    return this.bytes
  }

  get isInMemory(): boolean {
    return this.#bytes !== undefined
  }

  /** Size of the block's buffer, without the decoded batches. */
  get heldBytes(): number {
    return this.#bytes?.length ?? 0
  }

  /** Another entry has been applied, and its changes have been appended to the buffer. */
  grow({ buffer, length }: Writer, { index, term, clusterTime }: Entry, revision: number): void {
    this.revision = revision
    this.index = index
    this.term = term
    this.clusterTime = clusterTime
    this.#bytes = buffer
    this.sizeBytes = length
  }

  /** Keeps the bytes that were read from the store. */
  hold(bytes: Buffer): void {
    this.#isShared = true
    this.#bytes = bytes
  }

  /** The block is complete: releases the unused part of its buffer. Batches decoded earlier keep the old buffer. */
  trim(): void {
    const bytes = this.#bytes
    if (bytes === undefined || this.sizeBytes >= bytes.length * MIN_USED_SHARE) return
    this.#bytes = Buffer.from(bytes.subarray(0, this.sizeBytes))
    // Move the reader to the new buffer. It would otherwise hold the old one, which `heldBytes` no longer counts.
    this.#reader?.extend(this.#bytes, this.sizeBytes)
  }

  /**
   * The batch at this index; undefined after the last one. Requires that the block is in memory, and that
   * `holds(batchIndex)`.
   */
  at(batchIndex: number): RecordedBatch | undefined {
    while (batchIndex >= this.#firstPlace + this.#batches.length) {
      const batch = this.#decode()
      if (batch === undefined) return undefined
      this.#batches.push(batch)
    }
    return this.#batches[batchIndex - this.#firstPlace]
  }

  /** Whether the batch at this index has not been dropped. */
  holds(batchIndex: number): boolean {
    return batchIndex >= this.#firstPlace
  }

  /** Drops the decoded batches. Readers that arrive later decode the block themselves. */
  pass(): void {
    const last = this.#batches.at(-1)
    if (last === undefined) return
    this.#passed = last.revision
    this.#firstPlace += this.#batches.length
    this.#batches = []
  }

  /**
   * Index of the first batch after a revision; undefined if that batch has been dropped, and the reader must decode
   * it itself.
   */
  indexAfter(revision: number): number | undefined {
    if (revision < this.#passed) return undefined
    return this.#firstPlace + indexAfter(this.#batches, revision)
  }

  #decode(): RecordedBatch | undefined {
    this.#isShared = true
    const bytes = this.#bytes!
    if (this.#reader === undefined) this.#reader = new RecordedReader(bytes, this.sizeBytes)
    else if (this.#seen < this.sizeBytes) this.#reader.extend(bytes, this.sizeBytes)
    this.#seen = this.sizeBytes
    return this.#reader.next()
  }

  /** Drops the bytes; readers continue from the store. Returns the buffer if nothing refers to it. */
  forget(): Buffer | undefined {
    const free = this.#isShared ? undefined : this.#bytes
    this.#bytes = undefined
    this.#reader = undefined
    this.#batches = []
    this.#firstPlace = 0
    this.#passed = 0
    this.#seen = 0
    return free
  }
}

/** Index of the first item that ends after a revision, in a list sorted by revision. */
export function indexAfter(list: readonly { readonly revision: number }[], revision: number): number {
  return bisect(list, (item) => item.revision <= revision)
}
