/**
 * Keeps the memory of this node's commands from being reused while Raft or the applier (apply.ts) still needs it.
 *
 * To save allocations, commands are encoded into large reusable buffers, called slabs (core/codec/slabs.ts). The data of a
 * log entry is a view of a slab, not a copy. Whoever needs the data takes a hold on the slab, and the slab is reused
 * only when all holds have been released. The data of an entry is held for:
 *
 * - its batch of commands, until the batch is applied or has failed (proposals.ts);
 * - Raft and the applier, until both have passed the entry's index (this file);
 * - a write to the log store, until the write has ended (engine/raft-driver/loop.ts);
 * - a socket, until it has sent the bytes.
 *
 * Everything else gets a copy: the stored keys, the history of changes, the leader to which a follower forwards its
 * commands, and the changes that plugins see.
 */
import { holdSlab, type Release, SlabPool } from '../../core/codec/slabs.ts'
import type { EntryId, Index } from '../../core/raft/index.ts'

/** Limits the size of slabs. An entry that does not fit into a slab gets memory of its own. */
const MAX_ENTRY_BYTES = 1024 * 1024
/**
 * A slab is larger than a full entry by this factor. A command is first encoded behind the earlier commands of an
 * entry, and only then moved to the next entry if it does not fit.
 */
const SLAB_FACTOR = 1.125
const MAX_FREE_SLABS = 8

/** A hold on one slab, for entries that were appended to the log. */
interface Appended {
  readonly memory: ArrayBufferLike
  /** The highest index of an entry in this memory. */
  index: Index
  readonly release: Release
}

export class CommandSlabs {
  readonly pool: SlabPool
  /** The holds, oldest first. Consecutive entries in the same slab share one hold. */
  readonly #appended: Appended[] = []

  constructor(entryBytes: number) {
    this.pool = new SlabPool(Math.ceil(Math.min(entryBytes, MAX_ENTRY_BYTES) * SLAB_FACTOR), MAX_FREE_SLABS)
  }

  /** Holds the slabs of entries that this node has just appended to the log. `ids[i]` is the position of `datas[i]`. */
  appended(datas: readonly Uint8Array[], ids: readonly EntryId[]): void {
    for (const [at, data] of datas.entries()) {
      const { index } = ids[at]!
      const last = this.#appended.at(-1)
      if (last?.memory === data.buffer) last.index = Math.max(last.index, index)
      else this.#appended.push({ memory: data.buffer, index, release: holdSlab(data) })
    }
  }

  /**
   * Releases the holds for the entries up to `index`, whose data neither Raft nor the applier may still need. Then lets
   * the pool reuse the free slabs. Called in each pass of the node's loop.
   */
  recycle(index: Index): void {
    while (this.#appended.length > 0 && this.#appended[0]!.index <= index) this.#appended.shift()!.release()
    this.pool.recycle()
  }
}
