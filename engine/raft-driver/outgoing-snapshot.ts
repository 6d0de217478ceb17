/**
 * Reads the chunks of a snapshot that a leader sends to its followers.
 *
 * Raft asks for one chunk of 64 KiB at a time, and each read from the disk ends only in a later pass of the event loop.
 * If a pass takes 100 ms, the snapshot would travel at 640 KiB a second. So this file reads ahead for each follower.
 */
import type { SnapshotRead } from '../../core/raft/index.ts'
import type { SnapshotReader } from '../ports.ts'

/** As much as Raft has in flight to one follower. */
const READ_AHEAD_BYTES = 1024 * 1024

export class OutgoingSnapshot {
  readonly reader: SnapshotReader
  /** When a chunk was last asked for, in monotonic time. */
  usedMs: number
  /** For each follower, the bytes that were read last, and their offset in the snapshot. */
  readonly #readAhead = new Map<string, { readonly offset: number; readonly bytes: Uint8Array }>()

  constructor(reader: SnapshotReader, nowMs: number) {
    this.reader = reader
    this.usedMs = nowMs
  }

  /** Resolves with at most `maxBytes` from `offset` on. Rejects as `SnapshotReader.read` does. */
  async read({ to, offset, maxBytes }: SnapshotRead): Promise<Uint8Array> {
    let ahead = this.#readAhead.get(to)
    if (ahead === undefined || offset < ahead.offset || offset >= ahead.offset + ahead.bytes.length) {
      ahead = { offset, bytes: await this.reader.read(offset, READ_AHEAD_BYTES) }
      this.#readAhead.set(to, ahead)
    }
    const start = offset - ahead.offset
    return ahead.bytes.subarray(start, start + maxBytes)
  }
}
