/**
 * The interface through which a node keeps its Raft log, so that the node need not know whether the log is in files or
 * in memory.
 *
 * The log is the numbered list of entries on which the nodes of a cluster agree. Most entries hold commands, which are
 * the writes that callers ask for. The log also keeps Raft's "hard state", which includes the current term (the number
 * of the election period) and the node's vote in that term.
 *
 * On disk, the log consists of files called segments. Old segments can be deleted only after the node has written a
 * snapshot, which is a complete copy of its data. If the log filled the disk volume, no snapshot would fit, and the log
 * could not shrink again. So about half of this interface is about space. It tells the node when to take a snapshot
 * early, when to slow writes down, and when to refuse them.
 */
import type { Entry, HardState, Index, SnapshotMeta, Term } from '../../core/raft/types.ts'

/**
 * One write to the log. Its parts take effect in this order: the truncation, the entries, the hard state. After a
 * crash, the log has either all of them or none.
 */
export interface LogBatch {
  /**
   * Entries from this index on are dropped first, because they conflict with the leader's log (section 3.5 of the Raft
   * thesis).
   */
  readonly truncateFrom?: Index | undefined
  readonly entries: readonly Entry[]
  readonly hardState?: HardState | undefined
  /**
   * Whether the batch must be fsynced whatever the config option `storage.fsync` says. True if it changes the term, the
   * vote or the cluster's members, or truncates the log. False for entries that contain only commands.
   */
  readonly mustSync: boolean
}

/** What `recover` finds in the log when a node starts. */
export interface RecoveredLog {
  readonly hardState: HardState
  /**
   * The entries in ascending order, without gaps. Recovery fails if entries are missing between the newest snapshot and
   * the start of the log. A store with `readEntries` may leave the data of entries on disk (`Entry.unloadedBytes`).
   */
  readonly entries: readonly Entry[]
  /**
   * Whether the node last stopped cleanly. A clean `close` writes a closing mark at the end of the log to show this.
   */
  readonly cleanStop: boolean
  /** Set if the log ended with an incomplete write, which recovery has removed. That write was never acknowledged. */
  readonly cut?: { readonly file: string; readonly offset: number; readonly bytes: number } | undefined
}

/** Free space for entries, in bytes. `Infinity` means unlimited, and a negative number means no space at all. */
export interface LogRoom {
  /**
   * The space for new commands. It is a lower bound that holds for batches of any size, so `hasRoom` may accept a
   * single command that is larger.
   */
  readonly commandBytes: number
  /**
   * The space for entries that cannot simply be refused, such as those that the leader has already accepted.
   *
   * - Normally it is `Infinity`, although an append may still have to wait until the next segment has been created.
   * - While a snapshot is short of space, it can be finite.
   * - On a full volume it is finite. It then counts on the reserve, a small segment that was set aside in advance.
   *   A little of the reserve is held back, so that the node can still record a term and a vote.
   */
  readonly entryBytes: number
}

/**
 * The log of one node. It has one caller, which waits for each asynchronous call before it makes the next. The
 * exceptions are `compact`, `readEntries` and `close`, which may be called during an `append`.
 *
 * Every promise that rejects does so with a `ConcordError`:
 *
 * - `CORRUPTED`, from `recover`: a file is damaged. The error names the file and the offset.
 * - `IDENTITY_MISMATCH`, from `recover`: the files do not belong to this node.
 * - `STORAGE_FULL`, from `append` or `reset`: the volume is full. The call has changed nothing, and can be tried again
 *   in smaller pieces or when there is space. An `append` also rejects with this code if the log is closed while it
 *   waits for space.
 * - `STORAGE_FAILED`: any other failure. The store then refuses all further calls, because nobody knows what a failed
 *   fsync has left on the disk. Only after a failure of `readEntries` does the store stay usable.
 */
export interface LogStore {
  /**
   * Resolves with the error that broke the store, including errors outside of a call: in a background fsync, or while
   * space was being allocated. Stays pending while the store works.
   */
  readonly failed: Promise<Error>
  /**
   * Reads the whole log, and durably removes an incomplete write at its end. Called once, before any other call.
   *
   * `snapshotIndex` and `snapshotTerm` identify the last entry that the node's newest snapshot includes. If the log
   * ends before that index, or has an entry of another term there, the log is older than the snapshot, and is dropped.
   *
   * @param check is called with the entries that were found on disk, before the recovery changes any file. It may
   *   call `readEntries`. If it rejects, so does the recovery.
   */
  recover(
    snapshotIndex: Index,
    snapshotTerm?: Term,
    check?: (entries: readonly Entry[]) => Promise<void>,
  ): Promise<RecoveredLog>
  /**
   * Writes a batch. Resolves when the batch is as durable as `storage.fsync` and `mustSync` require. The store must not
   * use the bytes of the entries after that, because their memory may be reused.
   */
  append(batch: LogBatch): Promise<void>
  /**
   * Reads the entries with the indexes `from` through `through`. They must have been recovered, or their `append` must
   * have resolved. The result may have only the first few of them, and is empty if the entry `from` has been deleted. Calls
   * may overlap.
   *
   * Rejects with `CORRUPTED` or `STORAGE_FAILED`, but the store stays usable. Absent in stores that keep no entries.
   */
  readonly readEntries?: ((from: Index, through: Index) => Promise<readonly Entry[]>) | undefined
  /**
   * Whether the log can take about `bytes` more. If not, the node must refuse its callers' commands until there is
   * space again. The node calls this for each such command, so this must be cheap. A store that has failed returns
   * true, so that its next `append` reports the real error.
   */
  hasRoom(bytes: number): boolean
  /**
   * Whether writes fail because the process has too many open files, and not because the volume is full. Default false.
   */
  readonly isOutOfFiles?: boolean
  /**
   * Tells the store roughly how large a snapshot of the present data would be, and whether one is being written. The
   * store then reserves that much space for the snapshot. Neither new commands nor the change log may use it. The
   * change log is the history of changes that watches read, and is on the same volume.
   *
   * Called in every round of the node's main loop, so it must be cheap. Absent in stores without a disk.
   */
  expectSnapshot?(bytes: number, isRunning: boolean): void
  /**
   * On a volume that is nearly full, the node should take a snapshot once the log has grown by this many bytes, so that
   * old segments can be deleted. Infinity if space is not short.
   */
  readonly earlySnapshotBytes?: number
  /**
   * How close new commands are to using up the space that the snapshot in progress needs. The node slows writes down as
   * this rises from 0 to 1, because it has to refuse them when they reach that space. Default 0.
   */
  readonly spaceLag?: number
  /**
   * Returns upper bounds on the data, in bytes, that the node can hold and still have space for a snapshot:
   *
   * - `quotaBytes` assumes that the node has the volume to itself.
   * - `quotaBesideOthersBytes` allows for the space that other files take up on the volume.
   *
   * The node calls this at every tick of its timer, and a call starts a new measurement of the volume if one is due.
   * Absent in stores without a disk.
   */
  volumeQuota?(): { readonly quotaBytes: number; readonly quotaBesideOthersBytes: number }
  /** How much could be appended right now. Called in every round of the node's main loop, so it must be cheap. */
  room(): LogRoom
  /**
   * Returns sizes on disk, in bytes. `logBytes` is current. The sizes of the newest snapshot and of the volume come
   * from the last measurement, and a call starts a new measurement in the background. `totalBytes` is 0 if the file
   * system reports no sizes. Absent in stores without a disk.
   */
  usage?(): {
    readonly logBytes: number
    readonly snapshotBytes: number
    readonly freeBytes: number
    readonly totalBytes: number
  }
  /** Deletes whole segments that only contain entries at or below `index`. */
  compact(index: Index): Promise<void>
  /**
   * Drops all entries, so that the log continues after the snapshot that `meta` describes. The node calls this when it
   * installs a snapshot from the leader (Figure 5.3 of the Raft thesis).
   */
  reset(meta: SnapshotMeta, hardState: HardState): Promise<void>
  /**
   * Closes the files. A pending `append` is rejected if it is waiting for space, and is allowed to finish if it is
   * being written.
   *
   * If `clean` is true and no write was refused, this also writes the closing mark (see `RecoveredLog.cleanStop`).
   */
  close(clean: boolean): Promise<void>
}
