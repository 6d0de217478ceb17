/** Snapshots on disk. */
import type { SnapshotMeta } from '../../core/raft/types.ts'

export interface SnapshotWriter {
  /** The caller may reuse the array when the promise settles. */
  write(chunk: Uint8Array): Promise<void>
  /** Makes the snapshot durable and visible as a whole: temp file, fsync, rename, fsync of the directory. */
  commit(): Promise<void>
  abort(): Promise<void>
}

export interface SnapshotReader {
  readonly meta: SnapshotMeta
  readonly sizeBytes: number
  /**
   * The snapshot's bytes in order, with their checksums verified. Each piece is valid until the next one is
   * requested. Rejects with `CORRUPTED`.
   */
  chunks(): AsyncIterable<Uint8Array>
  /** Up to `maxBytes` from `offset`, for sending to a peer. */
  read(offset: number, maxBytes: number): Promise<Uint8Array>
  close(): Promise<void>
}

export interface SnapshotStore {
  /**
   * The newest complete snapshot; undefined when there is none. Rejects with `CORRUPTED`.
   *
   * @param options `verify` checks the whole file first, even if this process has written it. A damaged one is skipped.
   */
  latest(options?: { readonly verify: boolean }): Promise<SnapshotReader | undefined>
  create(meta: SnapshotMeta): Promise<SnapshotWriter>
  /** Deletes snapshots older than the newest one that are not open for reading. */
  prune(): Promise<void>
  close(): Promise<void>
}
