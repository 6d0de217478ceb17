/**
 * Moves one reader's position through the change log, from batch to batch and from block to block. It never waits.
 *
 * The cursor fails with `COMPACTED` rather than miss a change. That happens if its next changes are gone, for example
 * because they were dropped as too old, or deleted by `db.compactHistory` (a "compaction"). It also happens when the
 * cursor reaches the restore of a backup that has replaced keys which the consumer needs, because the log does not
 * record a restore key by key.
 */
import { ConcordError } from '../../core/errors.ts'
import type { RecordedBatch } from '../../core/machine/index.ts'
import type { Block } from './block.ts'
import { BlockCursor } from './block-cursor.ts'
import type { Lookup } from './lookup.ts'
import { prefixesOverlap } from './restores.ts'
import type { ChangeSelection } from './types.ts'

export class LogCursor {
  /** The changes up to this revision had been compacted when the reading began. They may not be erased yet. */
  readonly compactedAtStart: number
  readonly #lookup: Lookup
  /** Given the prefix that a restore has replaced, returns whether the consumer needs any key under that prefix. */
  readonly #needsPrefix: (restored: string) => boolean
  #position: number
  /** The block that was entered last. `skipThrough` may have moved past it, so `enterBlock` checks it each time. */
  #blockCursor: BlockCursor | undefined

  constructor(lookup: Lookup, { after, prefix = '', needsPrefix }: ChangeSelection, compacted: number) {
    this.compactedAtStart = compacted
    this.#lookup = lookup
    this.#needsPrefix = needsPrefix ?? ((restored) => prefixesOverlap(prefix, restored))
    this.#position = after
  }

  /** Every batch up to this revision has been returned or skipped. */
  get position(): number {
    return this.#position
  }

  skipThrough(revision: number): void {
    if (revision > this.#position) this.#position = revision
  }

  /** Moves to the next batch, whichever keys it has. Returns undefined if there is none yet, or if it is not loaded. */
  next(): RecordedBatch | undefined {
    for (;;) {
      const blockCursor = this.enterBlock()
      if (blockCursor === undefined) return undefined
      const step = blockCursor.nextAfter(this.#position)
      if (step === 'not-loaded') return undefined
      if (step === 'end-of-block') {
        this.#position = blockCursor.block.revision
        continue
      }
      const { revision, restoredPrefix } = step
      const isRestore = restoredPrefix !== undefined
      if (isRestore && this.#needsPrefix(restoredPrefix)) throw restored(this.#position, revision)
      this.#position = revision
      if (!isRestore) return step
    }
  }

  /**
   * Moves into the block that contains the next batch. Returns undefined if the cursor has caught up, or if the block
   * is still to be fetched from another member or from PostgreSQL.
   */
  enterBlock(): BlockCursor | undefined {
    const position = this.#position
    // A compaction that begins later gives open readers about a second to pass, and only then raises `endedThrough`.
    const compactedThrough = Math.max(this.compactedAtStart, this.#lookup.compaction.endedThrough)
    const currentBlock = this.#blockCursor?.block
    if (position >= compactedThrough && hasChangesAfter(currentBlock, position)) return this.#blockCursor

    const block = this.#lookup.requestBlock(position, compactedThrough)
    if (block === undefined) return undefined
    if (block !== currentBlock) this.#blockCursor = new BlockCursor(block, this.#lookup.decoded)
    return this.#blockCursor
  }

  /** Takes the outcome of loading a block. Without bytes, the log has dropped the block, and has to be asked again. */
  loaded(block: Block, bytes: Buffer | undefined): void {
    if (this.#blockCursor?.block !== block) return
    if (bytes === undefined) this.leaveBlock()
    else this.#blockCursor.supply(bytes)
  }

  /** Lets go of the current block and its bytes. */
  leaveBlock(): void {
    this.#blockCursor = undefined
  }
}

const hasChangesAfter = (block: Block | undefined, position: number): boolean =>
  block !== undefined && block.after <= position && position < block.revision

/**
 * The error for a reader that has reached a restore. It omits the restored prefix, which the consumer may have no right
 * to know.
 */
const restored = (after: number, oldest: number): ConcordError =>
  new ConcordError(
    'COMPACTED',
    `a restore has replaced keys at revision ${oldest}: read the current state, then continue from its revision`,
    { details: { after, oldest, restored: true } },
  )
