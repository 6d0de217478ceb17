/** The Raft log on disk. */
import type { Entry, HardState, Index, SnapshotMeta, Term } from '../../core/raft/types.ts'

/** One durable step of the log: applied in the order truncate, entries, hard state; all or none. */
export interface LogBatch {
  /** Entries from this index on are dropped first (a conflict with the leader's log, 3.5). */
  readonly truncateFrom?: Index | undefined
  readonly entries: readonly Entry[]
  readonly hardState?: HardState | undefined
  /**
   * True for changes that are fsynced in every mode: term, vote, membership, truncation. False for entries that
   * contain only commands, which follow `storage.fsync`.
   */
  readonly mustSync: boolean
}

export interface RecoveredLog {
  readonly hardState: HardState
  /** Contiguous, ascending. Recovery fails if there is a gap between the newest snapshot and the first one. */
  readonly entries: readonly Entry[]
  /** The log ended with a closing mark: the last stop was clean. */
  readonly cleanStop: boolean
  /** An incomplete end of the log, never acknowledged, that recovery removed. */
  readonly cut?: { readonly file: string; readonly offset: number; readonly bytes: number } | undefined
}

/** Free space for entries, in bytes; `Infinity` if it is unlimited. */
export interface LogRoom {
  /** For new commands, in batches of any size; a single command may find more, as `hasRoom` says. */
  readonly commandBytes: number
  /**
   * For entries that must be written, including the reserve: all free space except what term and vote need. Infinity
   * while the volume is not full and no snapshot is short of space; an
   * append may then have to wait until a file has been created.
   */
  readonly entryBytes: number
}

/**
 * The log on disk. It has one caller, with one call in flight at a time; only `compact`, `readEntries` and `close` may
 * be called during an `append`.
 *
 * Every promise that rejects does so with a `ConcordError`: `CORRUPTED` (names file and offset) or
 * `IDENTITY_MISMATCH` from `recover`; `STORAGE_FULL` from an `append` or a `reset` that found no space on a full
 * volume, which changed nothing and can be tried again, in smaller pieces or when there is space, and from an
 * `append` that was waiting for space when the log was closed. Anything else is `STORAGE_FAILED`, after which the
 * store refuses all further calls, because the state that a failed fsync leaves behind is unknown.
 */
export interface LogStore {
  /**
   * Resolves with the error that broke the store, including errors outside of a call: in a background fsync, or while
   * space was being allocated. Stays pending while the store works.
   */
  readonly failed: Promise<Error>
  /**
   * Reads the whole log, once, before any other call, and durably removes an incomplete end. A log that ends before
   * the snapshot, or has another term at its index, is older than the installed snapshot, and is dropped.
   *
   * @param check gets the entries of a log on disk before any file changes; if it rejects, so does the recovery.
   */
  recover(
    snapshotIndex: Index,
    snapshotTerm?: Term,
    check?: (entries: readonly Entry[]) => Promise<void>,
  ): Promise<RecoveredLog>
  /**
   * Resolves when the batch is as durable as the mode and `mustSync` require. The data of its entries is valid only until
   * then.
   */
  append(batch: LogBatch): Promise<void>
  /**
   * Reads committed entries whose `append` has resolved, from `from` through `through`, or only the first ones of them.
   * Empty if `from` has been deleted. Calls may overlap. Rejects with `CORRUPTED` or `STORAGE_FAILED`, which do not break
   * the store. Absent in stores that keep no entries.
   */
  readonly readEntries?: ((from: Index, through: Index) => Promise<readonly Entry[]>) | undefined
  /**
   * Whether space for about `bytes` more has been allocated. If not, new commands must be refused until there is
   * space again. Synchronous and cheap: called before each proposal. True for a store that has failed, whose next
   * append reports the error.
   */
  hasRoom(bytes: number): boolean
  /** Whether writes fail because the process has too many open files, and not because the volume is full. Default false. */
  readonly isOutOfFiles?: boolean
  /**
   * Tells the store about how large a snapshot of the present data is. The change log leaves it that space, and so do new
   * commands. Synchronous and cheap: called in every turn. Absent in stores without a disk.
   */
  expectSnapshot?(bytes: number, isRunning: boolean): void
  /** On a volume that is nearly full, the bytes of log after which a snapshot should free it; otherwise Infinity. */
  readonly earlySnapshotBytes?: number
  /** From 0 to 1: how near writes are to taking the space of a running snapshot, at which they are refused. Default 0. */
  readonly spaceLag?: number
  /**
   * The most data of which a snapshot can still be taken, in bytes: on the whole volume, and beside the other files on it. Called
   * at every tick, which keeps the measurement up to date. Absent in stores without a disk.
   */
  volumeQuota?(): { readonly quotaBytes: number; readonly quotaBesideOthersBytes: number }
  /** How much could be appended right now. Synchronous and cheap: called in every turn. */
  room(): LogRoom
  /**
   * The current size on disk, in bytes, with the sizes of the volume and the newest snapshot as of the last check. A
   * call starts a new check in the background. `totalBytes` is 0 if the file system reports no sizes. Absent in stores
   * without a disk.
   */
  usage?(): {
    readonly logBytes: number
    readonly snapshotBytes: number
    readonly freeBytes: number
    readonly totalBytes: number
  }
  /** Deletes whole segments that only contain entries at or below `index`. */
  compact(index: Index): Promise<void>
  /** Drops all entries and starts after a snapshot that was installed from a leader (Figure 5.3). */
  reset(meta: SnapshotMeta, hardState: HardState): Promise<void>
  /**
   * Ends an `append` that waits for space, waits for one that is being written, writes the closing mark if `clean` is
   * set and no write was refused, and closes the files.
   */
  close(clean: boolean): Promise<void>
}
