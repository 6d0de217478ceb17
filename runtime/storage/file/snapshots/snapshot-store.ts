/**
 * Keeps a node's snapshots on disk, and ensures that an incomplete or damaged one is not used (H38 in
 * docs/internals/hazards.md). A snapshot is a copy of the store's state after one entry of the Raft log. Its file is
 * named after the index and term of that entry.
 *
 * A snapshot is written under a temporary name, and is renamed when it is complete and durable. It is read in blocks,
 * and the checksum of each block is verified before the block is returned. snapshot-file.ts has the format.
 *
 * `latest` opens the newest undamaged snapshot. It skips a damaged one and records the damage. For example, if the
 * snapshot at index 900 is damaged, the node can start from one at index 500, provided that the log still has the
 * entries from 501 on. The recovery of the log checks that condition, not this file.
 *
 * `prune` deletes the older snapshots. Sizes and deletions are reported to `Space`, which plans the use of the volume.
 */
import { join } from 'node:path'

import { assert } from '../../../../core/base/assert.ts'
import { ConcordError } from '../../../../core/errors.ts'
import type { SnapshotReader, SnapshotStore, SnapshotWriter } from '../../../../engine/ports.ts'
import type { EntryId, SnapshotMeta } from '../../../../core/raft/types.ts'
import type { Disk } from '../disk.ts'
import { corrupted, type Damage, storageFailed, storageRefused } from '../errors.ts'
import { parseSnapshotName, snapshotDir, snapshotName, temporary } from '../layout.ts'
import {
  BLOCK_BYTES,
  encodeHeader,
  openSnapshotFile,
  readBlocks,
  readRuns,
  type SnapshotFile,
  verifySnapshot,
} from './snapshot-file.ts'
import { FileSnapshotWriter } from './snapshot-writer.ts'
import type { Space } from '../space.ts'
import type { DataFile } from '../watchdog.ts'

export interface SnapshotOptions {
  readonly disk: Disk
  readonly dir: string
  readonly space: Space
  /** Returns the ids of the cluster and of the data directory, which go into the header of each file. */
  readonly owner: () => { readonly clusterId: string; readonly incarnation: string }
}

/** A snapshot file that has its final name. Either `FileSnapshots.open` found it, or this process has written it. */
interface Known {
  readonly id: EntryId
  readonly path: string
  /** Number of readers that have it open. */
  readers: number
  /** True if this process has written the file or verified all of its checksums, so they need no further check. */
  verified: boolean
  damage: Damage | undefined
  /** A new snapshot with the same index and term is being renamed over this file. */
  isReplaced?: boolean
  /** There is a newer snapshot, and `prune` has kept this one only because it is still being read. */
  isObsolete?: boolean
  /** The size of the data in the file. Undefined until the snapshot has had a reader. */
  bytes?: number
}

const newestFirst = (a: EntryId, b: EntryId): number => b.index - a.index || b.term - a.term

export class FileSnapshots implements SnapshotStore {
  readonly #options: SnapshotOptions
  readonly #dir: string
  /** Newest first. */
  #known: Known[] = []
  /** The first `STORAGE_FAILED` error of a write or a deletion. Every later `create` throws it. */
  #failure: ConcordError | undefined
  /** The paths of the snapshots that are being written. */
  readonly #temporaries = new Set<string>()
  /** Resolves when all queued renames have ended. They run one at a time, because two may have the same target. */
  #renaming: Promise<unknown> = Promise.resolve()

  constructor(options: SnapshotOptions) {
    this.#options = options
    this.#dir = snapshotDir(options.dir)
  }

  async open(): Promise<void> {
    for (const name of (await this.#options.disk.list(this.#dir)) ?? []) {
      const id = parseSnapshotName(name)
      if (id !== undefined) this.#add(id, false)
    }
  }

  #add(id: EntryId, verified: boolean): void {
    const path = join(this.#dir, snapshotName(id))
    this.#known = this.#known.filter((snapshot) => snapshot.path !== path)
    this.#known.push({ id, path, readers: 0, verified, damage: undefined })
    this.#known.sort((a, b) => newestFirst(a.id, b.id))
  }

  /** Says what is wrong with each snapshot that `latest` has skipped. The recovery of the log asks for this list. */
  get unreadable(): readonly Damage[] {
    return this.#known.flatMap(({ damage }) => (damage === undefined ? [] : [damage]))
  }

  /**
   * Lists the snapshot from which a restart would begin, so that the watchdog (watchdog.ts) notices if its file is
   * deleted or replaced. While this class replaces the file itself, the list is empty, so the watchdog raises no alarm.
   */
  get dataFiles(): readonly DataFile[] {
    const newest = this.#known.find(({ damage }) => damage === undefined)
    return newest === undefined || newest.isReplaced === true ? [] : [newest]
  }

  async latest({ verify } = { verify: false }): Promise<SnapshotReader | undefined> {
    for (const snapshot of this.#known) {
      if (snapshot.damage !== undefined) continue
      if (verify) snapshot.verified = false
      // Count the reader already, or `prune` could delete the file while it is being opened.
      snapshot.readers++
      let file: SnapshotFile | undefined
      try {
        file = await this.#openWhole(snapshot)
      } finally {
        if (file === undefined) await this.#release(snapshot)
      }
      if (file === undefined) continue
      this.#options.space.snapshotTaken(file.payloadBytes)
      snapshot.bytes = file.payloadBytes
      return new FileSnapshotReader(file, () => this.#release(snapshot))
    }
    return undefined
  }

  /**
   * Called when a reader closes. If it was the last reader of an obsolete snapshot, deletes that snapshot at once. If
   * the file stayed until the next snapshot is written, the volume would need room for three snapshots.
   *
   * Does not throw if the deletion fails. A fatal error is kept in `#failure`, and the next `create` throws it.
   */
  async #release(snapshot: Known): Promise<void> {
    if (--snapshot.readers === 0 && snapshot.isObsolete === true) await this.prune().catch(() => undefined)
  }

  /**
   * Opens the file, and verifies all of its checksums unless it is `verified` already. If the file is damaged, records
   * the damage and returns undefined. Throws for any other error.
   */
  async #openWhole(snapshot: Known): Promise<SnapshotFile | undefined> {
    let file: SnapshotFile | undefined
    try {
      file = await openSnapshotFile(this.#options.disk, snapshot.path)
      this.#check(snapshot, file)
      if (!snapshot.verified) await verifySnapshot(file)
      snapshot.verified = true
      return file
    } catch (error) {
      await file?.file.close()
      if (!ConcordError.is(error) || error.code !== 'CORRUPTED')
        throw storageFailed('read', snapshot.path, error)
      snapshot.damage = error.details as unknown as Damage
      return undefined
    }
  }

  /** Throws if the header names another cluster, or if its index and term differ from those in the file's name. */
  #check({ id, path }: Known, { meta, owner }: SnapshotFile): void {
    const { clusterId } = this.#options.owner()
    if (owner.clusterId !== '' && owner.clusterId !== clusterId) {
      const message = `${path} belongs to cluster ${owner.clusterId}, this is ${clusterId}`
      throw new ConcordError('IDENTITY_MISMATCH', message, { details: { file: path } })
    }
    if (meta.index === id.index && meta.term === id.term) return
    throw corrupted({ file: path, offset: 0, problem: `this is ${snapshotName(meta)} under another name` })
  }

  async create(meta: SnapshotMeta): Promise<SnapshotWriter> {
    if (this.#failure !== undefined) throw this.#failure
    const path = join(this.#dir, snapshotName(meta))
    const { disk, owner, space } = this.#options
    const temp = this.#reserveTemporary(meta)
    try {
      const file = await disk.open(temp, 'create')
      const fail = (action: string, error: unknown): ConcordError => this.#fail(action, path, error)
      const rename = async (bytes: number): Promise<void> => {
        for (const snapshot of this.#known) if (snapshot.path === path) snapshot.isReplaced = true
        await disk.rename(temp, path).finally(() => this.#temporaries.delete(temp))
        await disk.syncDir(this.#dir)
        this.#add(meta, true)
        space.snapshotTaken(bytes)
      }
      // The writer calls `whole` when the file is complete, or `drop` when the snapshot is aborted.
      const whole = (bytes: number): Promise<void> => {
        const renamed = this.#renaming.then(() => rename(bytes))
        this.#renaming = renamed.catch(() => undefined)
        return renamed
      }
      const drop = (): Promise<void> =>
        space.deleteSnapshots(() => disk.unlink(temp)).finally(() => this.#temporaries.delete(temp))
      return new FileSnapshotWriter({ file, space, whole, drop, fail }, encodeHeader(meta, owner()))
    } catch (error) {
      this.#temporaries.delete(temp)
      throw this.#fail('create', path, error)
    }
  }

  /**
   * Returns a temporary path that no other snapshot is being written to, and marks it as taken.
   *
   * A node may take a snapshot while it receives one at the same index and term, so both would get the same path. The
   * second snapshot then uses `term + 1` in its temporary name. The name must keep its usual form, by which a start
   * recognizes the temporary files that it deletes.
   */
  #reserveTemporary({ index, term }: EntryId): string {
    const temp = temporary(join(this.#dir, snapshotName({ index, term })))
    if (this.#temporaries.has(temp)) return this.#reserveTemporary({ index, term: term + 1 })
    this.#temporaries.add(temp)
    return temp
  }

  /**
   * Returns the error to throw for a failed write or deletion, and remembers it if it is fatal (`STORAGE_FAILED`). A
   * full disk is not fatal, because nothing depends on an incomplete snapshot.
   */
  #fail(action: string, path: string, error: unknown): ConcordError {
    const failure = storageRefused(action, path, error)
    if (failure.code === 'STORAGE_FAILED') this.#failure ??= failure
    return failure
  }

  /**
   * Deletes the snapshots that are older than the newest undamaged one. A snapshot that is being read stays until its
   * last reader closes.
   */
  async prune(): Promise<void> {
    const newest = this.#known.find(({ damage }) => damage === undefined)
    if (newest === undefined) return
    for (const snapshot of this.#known) snapshot.isObsolete = newestFirst(newest.id, snapshot.id) < 0
    const old = this.#known.filter(({ isObsolete, readers }) => isObsolete === true && readers === 0)
    this.#known = this.#known.filter((snapshot) => !old.includes(snapshot))
    const keptBytes = this.#known.reduce(
      (sum, { isObsolete, bytes = 0 }) => sum + (isObsolete ? bytes : 0),
      0,
    )
    const { disk, space } = this.#options
    try {
      await space.deleteSnapshots(async () => {
        for (const { path } of old) await disk.unlink(path)
        if (old.length > 0) await disk.syncDir(this.#dir)
      }, keptBytes)
    } catch (error) {
      throw this.#fail('remove', old[0]!.path, error)
    }
  }

  async close(): Promise<void> {}
}

class FileSnapshotReader implements SnapshotReader {
  readonly #file: SnapshotFile
  readonly #released: () => Promise<void>
  #open = true

  constructor(file: SnapshotFile, released: () => Promise<void>) {
    this.#file = file
    this.#released = released
  }

  get meta(): SnapshotMeta {
    return this.#file.meta
  }

  get sizeBytes(): number {
    return this.#file.payloadBytes
  }

  chunks(): AsyncGenerator<Uint8Array> {
    return readRuns(this.#file)
  }

  async read(offset: number, maxBytes: number): Promise<Uint8Array> {
    assert(offset >= 0 && maxBytes > 0, 'a read has a valid offset and size')
    const end = Math.min(this.sizeBytes, offset + maxBytes)
    if (offset >= end) return Buffer.alloc(0)
    // A checksum covers a whole block. So read all blocks that overlap the range, and then cut the range out.
    const first = Math.floor(offset / BLOCK_BYTES)
    const blocks = await readBlocks(this.#file, first, Math.ceil(end / BLOCK_BYTES) - first)
    return blocks.subarray(offset - first * BLOCK_BYTES, end - first * BLOCK_BYTES)
  }

  async close(): Promise<void> {
    if (!this.#open) return
    this.#open = false
    try {
      await this.#file.file.close()
    } finally {
      await this.#released()
    }
  }
}
