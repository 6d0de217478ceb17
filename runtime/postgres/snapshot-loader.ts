/**
 * Loads the newest snapshot of a store in PostgreSQL, part by part. A process does that when it starts, and when the
 * log entries that it lacks have been deleted ("compacted").
 *
 * Another process may replace the snapshot during the load. The load then begins again, and this time "pins" the
 * snapshot, which keeps others from deleting it.
 */
import { ConcordError } from '../../core/errors.ts'
import type { MemoryUse, Slice } from '../../core/machine/index.ts'
import { beginning } from '../../engine/node/initial-state.ts'
import { loadMachine } from '../../engine/node/recovery.ts'
import type { Installed } from '../../engine/node/snapshots.ts'
import type { Clock } from '../../engine/ports.ts'
import type { Position } from './log-table.ts'
import { NO_SNAPSHOT, NewestSnapshot } from './newest-snapshot.ts'
import { SnapshotTable, type StoredSnapshot } from './snapshot-table.ts'
import type { WriterParts } from './snapshot-writer.ts'
import { StoredChanges } from './stored-changes.ts'

/**
 * If a load follows the previous load within this time, snapshots are being replaced faster than this process can load
 * them. The process then pins the snapshot from the start.
 */
const REPEATED_MS = 60_000

interface LoaderParts extends WriterParts {
  readonly clock: Clock
  readonly slices: readonly Slice[]
}

export interface LoadedSnapshot extends Installed {
  readonly position: Position
}

export class SnapshotLoader {
  readonly newest = new NewestSnapshot()
  readonly #parts: LoaderParts
  readonly #table: SnapshotTable
  #loadedAtMs: number | undefined

  constructor(parts: LoaderParts) {
    this.#parts = parts
    this.#table = new SnapshotTable(parts.database, parts.store.id)
  }

  /**
   * Returns undefined if there is no snapshot, and the log is still complete.
   *
   * @param after the position of a running process that was told that its next entries are compacted. That answer may
   *   have come from another server, before a failover. So the result is also undefined unless the present server has
   *   this position in its history, and has compacted the log after it.
   * @param onProgress see `loadMachine`.
   * @throws `CORRUPTED`, `SLICE_MISSING`, `UNSUPPORTED`, and the errors of the database.
   */
  async load(
    after?: Position,
    onProgress?: (loaded: MemoryUse) => void,
  ): Promise<LoadedSnapshot | undefined> {
    const { clock, slices, database, store, changeLog } = this.#parts
    const startedMs = clock.monotonicMs()
    let mustPin = this.#loadedAtMs !== undefined && startedMs - this.#loadedAtMs < REPEATED_MS
    for (;;) {
      const row = await this.#findSnapshot(after)
      if (row === undefined) return undefined
      const { index, origin, epoch, sizeBytes } = row
      const parts = this.#readParts(row, { mustPin })
      const machine = await loadMachine(parts, index, slices, { clock }, onProgress).catch(unlessReplaced)
      if (machine === undefined) {
        mustPin = true
        continue
      }
      // Tell the change log from which revision on the changes before the snapshot can be fetched, if at all.
      const storedRange = changeLog && (await new StoredChanges(database, store.id).range())
      changeLog?.offerMissing(storedRange?.oldest ?? Infinity)
      const loadedMs = clock.monotonicMs()
      this.newest.noteLoaded(row)
      this.newest.noteLook(loadedMs)
      this.#loadedAtMs = loadedMs
      const { appliedTerm: term, clusterTime, wallTime } = machine
      const meta = { ...beginning(null), index, term, clusterTime, wallTime }
      const durationMs = loadedMs - startedMs
      return { meta, machine, position: { index, origin, epoch }, sizeBytes, durationMs }
    }
  }

  async #findSnapshot(after: Position | undefined): Promise<StoredSnapshot | undefined> {
    const { newest, baseIndex, hasPosition } = await this.#table.overview(undefined, after)
    if (after !== undefined && (!hasPosition || baseIndex <= after.index)) return undefined
    if (newest !== null) return newest
    if (baseIndex > 0) {
      const text = `the store in ${this.#parts.database.address} has no snapshot, and its log begins at index ${baseIndex}: restore the database, or restore a backup into a new store`
      throw new ConcordError('CORRUPTED', text)
    }
    // If an earlier call has loaded a snapshot, a failover has lost it.
    this.newest.noteLoaded(NO_SNAPSHOT)
    return undefined
  }

  async *#readParts(snapshot: StoredSnapshot, { mustPin }: { mustPin: boolean }): AsyncGenerator<Uint8Array> {
    for (let part = 0; part < snapshot.parts; part++) {
      if (mustPin) await this.#table.pin(snapshot)
      const bytes = await this.#table.readPart(snapshot, part)
      if (bytes === undefined) throw new ConcordError('SNAPSHOT_TOO_OLD', 'a newer snapshot has replaced it')
      yield bytes
    }
  }
}

function unlessReplaced(error: unknown): undefined {
  if (!ConcordError.is(error) || error.code !== 'SNAPSHOT_TOO_OLD') throw error
}
