/**
 * The storage of a node that has no disk. It implements the same interfaces (engine/ports.ts) as the storage in files,
 * so the engine can use either. All of its data is lost when the process ends.
 *
 * It has four parts:
 * - The identity says who the node is and which cluster it belongs to. It includes the "incarnation", an id that
 *   changes when a node has lost its data, including its Raft votes. So a node without a disk has a new incarnation at
 *   every start.
 * - The Raft log stores no entries, because Raft itself keeps in memory every entry that may still be requested.
 * - The snapshot store keeps the newest snapshot, which is a copy of the store's state.
 * - The change store keeps the history of changes to keys, in blocks. Each block covers a range of revisions. (The
 *   revision is a counter that rises with each write that changes a key.)
 */
import { assert } from '../../core/base/assert.ts'
import type {
  ChangeBlock,
  ChangeStore,
  Founding,
  IdentityChange,
  IdentityStore,
  LogBatch,
  LogRoom,
  LogStore,
  RecoveredLog,
} from '../../engine/ports.ts'
import type { SnapshotReader, SnapshotStore, SnapshotWriter } from '../../engine/ports.ts'
import type { Index, SnapshotMeta } from '../../core/raft/types.ts'

export interface MemoryStorage {
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  readonly changes: ChangeStore
}

export function openMemoryStorage(): MemoryStorage {
  return { log: new MemoryLog(), snapshots: new MemorySnapshots(), changes: new MemoryChanges() }
}

export class MemoryIdentity implements IdentityStore {
  readonly name: string
  readonly incarnation: string
  readonly formerClusterId: string | undefined
  clusterId = ''
  founding: Founding | null = null
  clusterName: string | undefined
  lossTerm: number | undefined
  lossRun: string | undefined
  promisedMs: number | undefined

  constructor(name: string, incarnation: string, formerClusterId?: string) {
    this.name = name
    this.formerClusterId = formerClusterId
    this.incarnation = incarnation
  }

  async update(change: IdentityChange): Promise<void> {
    Object.assign(this, change)
  }
}

const UNLIMITED: LogRoom = { commandBytes: Infinity, entryBytes: Infinity }

/** Stores nothing. It only checks that entries are appended in order, without a gap. */
class MemoryLog implements LogStore {
  readonly failed = new Promise<never>(() => {})
  #next: Index = 1

  async recover(snapshotIndex: Index): Promise<RecoveredLog> {
    this.#next = snapshotIndex + 1
    return { hardState: { term: 0, votedFor: null }, entries: [], cleanStop: true }
  }

  async append({ truncateFrom, entries }: LogBatch): Promise<void> {
    if (truncateFrom !== undefined) this.#next = truncateFrom
    for (const { index } of entries) assert(index === this.#next++, 'entries follow one another')
  }

  hasRoom(): boolean {
    return true
  }

  room(): LogRoom {
    return UNLIMITED
  }

  async compact(): Promise<void> {}

  async reset({ index }: SnapshotMeta): Promise<void> {
    this.#next = index + 1
  }

  async close(): Promise<void> {}
}

/**
 * A snapshot in memory. `pieces` are the chunks as they were written. They are not joined into one buffer, because for
 * a large state that would block the event loop.
 */
interface Kept {
  readonly meta: SnapshotMeta
  readonly pieces: readonly Uint8Array[]
}

/** Keeps only the newest snapshot. A reader that has an older snapshot open can still finish reading it. */
class MemorySnapshots implements SnapshotStore {
  #latest: Kept | undefined

  async latest(): Promise<SnapshotReader | undefined> {
    return this.#latest && readerOf(this.#latest)
  }

  async create(meta: SnapshotMeta): Promise<SnapshotWriter> {
    let pieces: Uint8Array[] = []
    return {
      write: async (chunk) => {
        // Copy the chunk, because the caller reuses its memory. `slice` would not do: on a Buffer it makes no copy.
        pieces.push(Uint8Array.from(chunk))
      },
      commit: async () => {
        if ((this.#latest?.meta.index ?? 0) <= meta.index) this.#latest = { meta, pieces }
        pieces = []
      },
      abort: async () => {
        pieces = []
      },
    }
  }

  async prune(): Promise<void> {}

  async close(): Promise<void> {}
}

function readerOf({ meta, pieces }: Kept): SnapshotReader {
  return {
    meta,
    sizeBytes: pieces.reduce((sum, piece) => sum + piece.length, 0),
    async *chunks() {
      yield* pieces
    },
    read: async (offset, maxBytes) => {
      // Collect the part of each piece that lies in the requested range. `start` is the offset of the piece in the
      // snapshot, and `from` and `to` are relative to the piece.
      const parts: Uint8Array[] = []
      let start = 0
      for (const piece of pieces) {
        const from = Math.max(0, offset - start)
        const to = offset + maxBytes - start
        if (from < piece.length && to > 0) parts.push(piece.subarray(from, to))
        start += piece.length
      }
      return Buffer.concat(parts)
    },
    close: async () => {},
  }
}

class MemoryChanges implements ChangeStore {
  readonly isVolatile = true
  /** The blocks, by the Raft index of their last entry. `after` is the revision just before the block begins. */
  readonly #blocks = new Map<Index, { readonly after: number; readonly bytes: Uint8Array }>()

  async recover(): Promise<readonly ChangeBlock[]> {
    return []
  }

  async cut(): Promise<void> {}

  async append({ index, after }: ChangeBlock, bytes: Uint8Array): Promise<void> {
    this.#blocks.set(index, { after, bytes })
  }

  async sync(): Promise<void> {}

  async read({ index }: ChangeBlock): Promise<Uint8Array> {
    const bytes = this.#blocks.get(index)?.bytes
    assert(bytes !== undefined, 'a block is read before it is dropped')
    return bytes
  }

  async drop(blocks: readonly ChangeBlock[]): Promise<void> {
    for (const { index } of blocks) this.#blocks.delete(index)
  }

  async erase(through: number): Promise<void> {
    for (const [index, { after }] of this.#blocks) if (after < through) this.#blocks.delete(index)
  }

  async close(): Promise<void> {}
}
