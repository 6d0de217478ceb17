/** The change log on disk. */
import type { Index, Term } from '../../core/raft/types.ts'

/** A part of the change log: the changes after one revision, up to another. It ends at the end of an entry. */
export interface ChangeBlock {
  /** Revision of the store before the first entry of the block. */
  readonly after: number
  /** Revision of the store after the last one. */
  readonly revision: number
  /** Of the last entry. Index and term identify it, and with it all entries before. */
  readonly index: Index
  readonly term: Term
  /** Cluster time of the last entry, in ms. */
  readonly clusterTime: number
  readonly sizeBytes: number
}

/**
 * Stores the change log. The node's state does not depend on it: blocks that are lost in a crash are recorded again
 * from the Raft log. Calls may overlap, and are carried out one after another, on the threads that write the Raft
 * log.
 *
 * Promises reject with `STORAGE_FULL` from an `append` or a `sync` that found no space; the call can be made again.
 * Anything else is `STORAGE_FAILED`.
 */
export interface ChangeStore {
  /**
   * The blocks are lost when the process ends. Keeping more of them than requested would cost memory instead of disk
   * space.
   */
  readonly isVolatile: boolean
  /** The readable blocks, in the order in which they were appended. Once, before any other call. */
  recover(): Promise<readonly ChangeBlock[]>
  /** Durably drops this block, and all that were appended after it. Only right after `recover`. */
  cut(from: ChangeBlock): Promise<void>
  /**
   * Resolves when the block can be read; it is durable after the next `sync`. The bytes must not change afterwards. Replaces
   * a block with the same index.
   */
  append(block: ChangeBlock, bytes: Uint8Array): Promise<void>
  /** Resolves when all blocks appended before the call are on stable storage. */
  sync(): Promise<void>
  /** Rejects with `CORRUPTED` when the stored bytes are not those that were appended. */
  read(block: ChangeBlock): Promise<Uint8Array>
  /** Drops blocks that will not be read again. Their space is freed immediately, or later together with that of others. */
  drop(blocks: readonly ChangeBlock[]): Promise<void>
  /**
   * Drops the blocks that begin before the revision, and durably removes their bytes, also of those that were dropped or
   * replaced earlier. May have to copy other blocks, and then rejects like `read` and `append`.
   */
  erase(through: number): Promise<void>
  close(): Promise<void>
}
