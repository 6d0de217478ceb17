/**
 * Represents one block of the change log, and lets several readers share the work of decoding it.
 *
 * The change log is the history of changes to keys, which watches read. Each write has a rising number, its revision,
 * and the changes of one revision form a "batch". A block holds the encoded batches of a range of revisions. For
 * example, a block with `after` 100 and `revision` 150 covers the revisions 101 to 150.
 *
 * The newest block grows while the node applies the entries of its Raft log, and can be read meanwhile. A complete
 * block is written to the "store", which is normally a set of files. Its bytes can then leave memory (`forget`), and be
 * loaded again when a reader needs them (`hold`). The `Block` object remains, and describes the range.
 *
 * Readers ask for batches by their position in the block, counted from 0. A batch is decoded when the first reader asks
 * for it, and is cached for the other readers. `pass` empties this cache but keeps the bytes, and `forget` drops both.
 */
import { bisect } from '../helpers/bisect.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import { type RecordedBatch, RecordedReader } from '../../core/machine/index.ts'
import type { ChangeBlock } from '../ports.ts'
import type { Entry } from '../../core/raft/types.ts'

/** `trim` copies a block to a smaller buffer if the block fills less than this fraction of its buffer. */
const MIN_USED_SHARE = 0.5

export class Block implements ChangeBlock {
  readonly after: number
  revision: number
  /** The position of the block's last entry in the Raft log. */
  index: number
  /** The Raft term (election number) of that entry. */
  term: number
  /** The time of that entry, in ms. */
  clusterTime: number
  sizeBytes = 0
  readonly #startIndex: number
  /** The buffer whose first `sizeBytes` bytes are the block. Undefined while the bytes are not in memory. */
  #bytes: Buffer | undefined
  /** The decoder, which returns one batch after another from `#bytes`. */
  #reader: RecordedReader | undefined
  /** The decoded batches that are being kept. */
  #batches: RecordedBatch[] = []
  /** The position of `#batches[0]` in the block. `pass` has dropped the batches before it. */
  #firstPosition = 0
  /** The revision of the last batch that `pass` has dropped. */
  #droppedRevision = 0
  /** Set once a reader or a decoded batch may refer to the buffer. The buffer must then not be reused. */
  #isShared = false
  /** The size of the block when `#decode` last ran. If the block has grown since, the decoder must be told. */
  #sizeAtLastDecode = 0

  constructor({ after, revision, index, term, clusterTime }: Omit<ChangeBlock, 'sizeBytes'>) {
    this.after = after
    this.#startIndex = index
    this.revision = revision
    this.index = index
    this.term = term
    this.clusterTime = clusterTime
  }

  /** Creates the object for a block that is in the store. Its bytes are not loaded until a reader needs them. */
  static stored(block: ChangeBlock): Block {
    const stored = new Block(block)
    stored.sizeBytes = block.sizeBytes
    return stored
  }

  /** The bytes of the block, for the store; undefined when they are not in memory. */
  get bytes(): Buffer | undefined {
    return this.#bytes?.subarray(0, this.sizeBytes)
  }

  /** Returns the bytes for a reader that may keep references to them, and so rules out reuse of the buffer. */
  share(): Buffer | undefined {
    this.#isShared = true
    return this.bytes
  }

  /** Whether `grow` has added an entry. */
  get hasGrown(): boolean {
    return this.index !== this.#startIndex
  }

  get isInMemory(): boolean {
    return this.#bytes !== undefined
  }

  /** Size of the block's buffer, without the decoded batches. */
  get heldBytes(): number {
    return this.#bytes?.length ?? 0
  }

  /**
   * Extends the block by one applied Raft entry. The entry's changes are already in the `Writer`'s buffer, after the
   * block's earlier bytes. `revision` is the revision that the node has reached with this entry.
   */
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

  /**
   * Frees the unused part of a complete block's buffer, by copying the bytes to a buffer of the right size. Batches
   * that were decoded earlier still refer to the old buffer.
   */
  trim(): void {
    const bytes = this.#bytes
    if (bytes === undefined || this.sizeBytes >= bytes.length * MIN_USED_SHARE) return
    this.#bytes = Buffer.from(bytes.subarray(0, this.sizeBytes))
    // Move the decoder to the new buffer. It would otherwise keep the old one alive, uncounted by `heldBytes`.
    this.#reader?.extend(this.#bytes, this.sizeBytes)
  }

  /**
   * Returns the batch at this position, and decodes up to it if necessary. Returns undefined if the block has no such
   * batch. The block must be in memory, and `holds(batchIndex)` must be true.
   */
  at(batchIndex: number): RecordedBatch | undefined {
    while (batchIndex >= this.#firstPosition + this.#batches.length) {
      const batch = this.#decode()
      if (batch === undefined) return undefined
      this.#batches.push(batch)
    }
    return this.#batches[batchIndex - this.#firstPosition]
  }

  /** Whether `at` can be asked for this position. False if `pass` has dropped the batch. */
  holds(batchIndex: number): boolean {
    return batchIndex >= this.#firstPosition
  }

  /**
   * Drops the batches that have been decoded so far, to save memory. Later batches keep their positions. A reader that
   * still needs a dropped batch has to decode the block's bytes itself.
   */
  pass(): void {
    const last = this.#batches.at(-1)
    if (last === undefined) return
    this.#droppedRevision = last.revision
    this.#firstPosition += this.#batches.length
    this.#batches = []
  }

  /**
   * Returns the position at which a reader that has seen `revision` continues. That is the first decoded batch with a
   * higher revision, or else the next batch to be decoded. Returns undefined if `pass` has dropped a batch that the
   * reader needs.
   */
  indexAfter(revision: number): number | undefined {
    if (revision < this.#droppedRevision) return undefined
    return this.#firstPosition + indexAfter(this.#batches, revision)
  }

  #decode(): RecordedBatch | undefined {
    this.#isShared = true
    const bytes = this.#bytes!
    if (this.#reader === undefined) this.#reader = new RecordedReader(bytes, this.sizeBytes)
    else if (this.#sizeAtLastDecode < this.sizeBytes) this.#reader.extend(bytes, this.sizeBytes)
    this.#sizeAtLastDecode = this.sizeBytes
    return this.#reader.next()
  }

  /**
   * Drops the bytes and the decoded batches from memory, so that readers have to load the block from the store. Returns
   * the buffer for reuse, unless a reader may still refer to it.
   */
  forget(): Buffer | undefined {
    const free = this.#isShared ? undefined : this.#bytes
    this.#bytes = undefined
    this.#reader = undefined
    this.#batches = []
    this.#firstPosition = 0
    this.#droppedRevision = 0
    this.#sizeAtLastDecode = 0
    return free
  }
}

/** Returns the index of the first item with a higher revision, or the list's length. The list must be sorted. */
export function indexAfter(list: readonly { readonly revision: number }[], revision: number): number {
  return bisect(list, (item) => item.revision <= revision)
}
