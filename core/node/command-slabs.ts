/**
 * The memory in which this node's commands are encoded (codec/slabs.ts). The data of an entry is a view of it, held by:
 *
 * - its batch, until the batch is applied or has failed (proposals.ts);
 * - Raft and the applier, until both have passed its index (this file);
 * - a write to the log store, until it has ended (core/raft-node/loop.ts), and a socket, until it has sent the bytes.
 *
 * Everything else gets a copy: the keyspace, the change log, the leader of a follower, and the changes that plugins see.
 */
import { holdSlab, type Release, SlabPool } from '../codec/slabs.ts'
import type { EntryId, Index } from '../raft/index.ts'

/** Larger entries have memory of their own. */
const MAX_ENTRY_BYTES = 1024 * 1024
/** A slab is larger than an entry, because the command that overfills an entry is first encoded behind it. */
const SLAB_FACTOR = 1.125
const MAX_FREE_SLABS = 8

interface Appended {
  readonly memory: ArrayBufferLike
  /** The highest index of an entry in this memory. */
  index: Index
  readonly release: Release
}

export class CommandSlabs {
  readonly pool: SlabPool
  /** In the order of appending, one for each slab. */
  readonly #appended: Appended[] = []

  constructor(entryBytes: number) {
    this.pool = new SlabPool(Math.ceil(Math.min(entryBytes, MAX_ENTRY_BYTES) * SLAB_FACTOR), MAX_FREE_SLABS)
  }

  /** This node's Raft has appended these entries. */
  appended(datas: readonly Uint8Array[], ids: readonly EntryId[]): void {
    for (const [at, data] of datas.entries()) {
      const { index } = ids[at]!
      const last = this.#appended.at(-1)
      if (last?.memory === data.buffer) last.index = Math.max(last.index, index)
      else this.#appended.push({ memory: data.buffer, index, release: holdSlab(data) })
    }
  }

  /** Called at the end of a turn. Neither Raft nor the applier has the data of an entry up to `index` any more. */
  recycle(index: Index): void {
    while (this.#appended.length > 0 && this.#appended[0]!.index <= index) this.#appended.shift()!.release()
    this.pool.recycle()
  }
}
