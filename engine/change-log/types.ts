/**
 * The change log as plugins read it: the committed changes of the users' keys, by revision.
 */
import type { BufferedIterator } from '../helpers/buffered-iterator.ts'
import type { Change } from '../../core/api/hook-events.ts'
import type { Key, Revision } from '../../core/api/types.ts'

/**
 * A change in the change log. If more than 64 MiB of values were replaced, removed or touched at once, the
 * log may omit `previous`, and also the `value` of a `touch`. Reading an omitted field throws `COMPACTED`,
 * and the fields for its size are 0.
 */
export interface LoggedChange extends Change {
  /** Like `valueBytes`, but before compression: about the memory that reading `value` takes. */
  readonly uncompressedValueBytes: number
  /** Like `previousBytes`, but before compression. */
  readonly uncompressedPreviousBytes: number
}

/** All changes of one revision. Never split, whatever their number. */
export interface ChangeBatch {
  /** Revision of the store after these changes. */
  readonly revision: Revision
  /** The cluster's duration clock, as stamped in the entry; in ms. */
  readonly clusterTime: number
  /** The leader's wall clock when the entry was appended, in ms since 1970 UTC. */
  readonly wallTime: number
  /** The changes, in the order in which they were made. The list is frozen, and never empty. */
  readonly changes: readonly LoggedChange[]
}

/** How much of the change log a plugin needs. */
export interface ChangeRetention {
  /** The oldest changes are dropped when the log is larger than this, in bytes; at least 4096. */
  readonly retainBytes: number
  /**
   * Keeps changes that are younger than this many ms, even if the log is larger than `retainBytes`. Default
   * 0. They are still dropped with `storage: 'memory'`, on PostgreSQL, or when the disk is full.
   */
  readonly retainMs?: number | undefined
}

/** Which part of the change log to read. */
export interface ChangeSelection {
  /** Reading starts with the first change after this revision. */
  readonly after: Revision
  /**
   * Selects only the batches in which some key starts with this prefix. A selected batch still contains all
   * its changes. By default all batches are selected.
   */
  readonly prefix?: string | undefined
  /**
   * Decides whether a restore ends this reader. When a restore has replaced the keys under a prefix, the
   * function gets that prefix, and returns true if the reader needs any key under it. The reader then ends at
   * the restore with `COMPACTED`. The function must not throw.
   *
   * By default, the reader ends if a key could start with both the restored prefix and the option `prefix`.
   */
  readonly needsPrefix?: ((restored: string) => boolean) | undefined
  /**
   * An earlier reader whose work this reader continues. If the history was compacted after the earlier reader
   * was opened, the new reader may still read the compacted changes, for as long as the earlier reader could
   * have.
   */
  readonly continues?: ChangeReading | undefined
  /** Aborts the reading: `next` rejects with `AbortError`. */
  readonly signal?: AbortSignal | undefined
}

/** One step of a search for the changes of a key. */
export interface ChangeSearch {
  /** The key, which need not exist. */
  readonly key: Key
  /** The newest revision to look at. */
  readonly through: Revision
  /** Aborts the search: it rejects with `AbortError`. */
  readonly signal?: AbortSignal | undefined
}

/** The result of one step of a search. */
export interface FoundChanges {
  /** Newest first, with only the changes of the key. */
  readonly batches: readonly ChangeBatch[]
  /** The search has covered the revisions after this one. To continue it, pass this revision as `through`. */
  readonly after: Revision
  /** Size of the searched block, in bytes. 0 if the step has read no block. */
  readonly searchedBytes: number
  /**
   * The revision at which a restore replaced or removed the key, earlier than all of `batches`. The log does
   * not contain that change.
   */
  readonly restoredAt?: Revision
  /**
   * True if nothing was searched and the search cannot continue. The node lacks the changes up to `after`,
   * but may still receive them.
   */
  readonly isMissing?: true
}

/**
 * Describes the last batch up to a revision. Its times let you tell two histories apart. They can have the
 * same revisions and terms, for example after a node has started on an older copy of its data, but their
 * batches have different times.
 */
export interface LastBatch {
  /**
   * The revision of the batch. If `isKept` is false, the log lacks the batches up to this revision, and no
   * batch follows it up to the revision that you asked for.
   */
  readonly revision: Revision
  /**
   * The batch's `clusterTime`, or 0 for a restore. If `isKept` is false, it is an upper bound, so no batch up
   * to `revision` has a later time.
   */
  readonly clusterTime: number
  /** The batch's `wallTime`. It is 0 for a restore, and if `isKept` is false. */
  readonly wallTime: number
  /** Whether the log has the batch. */
  readonly isKept: boolean
}

/** One reader of the change log. */
export interface ChangeReading extends BufferedIterator<ChangeBatch> {
  /**
   * All selected batches up to this revision have been read. Also rises while `next` waits.
   *
   * If you read with a `prefix`, save this position from time to time while no batch arrives. Otherwise changes of
   * other keys push your saved revision out of the log.
   */
  readonly position: Revision
}

/**
 * The log of all committed changes of the application's keys, by revision. It covers every kind of write, is
 * the same on every node, and survives a restart. If a revision changed only a plugin's keys or a setting,
 * the log has no batch for it.
 *
 * The values are as they are stored, so no `read` hook has decrypted or masked them. On its first run, a reader
 * should start at `range.oldest` instead of 0, because the earliest changes may be gone.
 */
export interface ChangeLog {
  /**
   * Reads the batches after the revision `after`, each once and in order. It then continues endlessly with
   * new batches as they are committed. A batch is read only when you ask for it, so a slow reader neither
   * misses a batch nor slows down writers. If `after` is above `range.newest`, the first batch arrives once
   * the store has passed that revision.
   *
   * The method itself throws `NOT_READY` before the node runs, `INVALID_ARGUMENT` if `after` is not a
   * revision, and `REVISION_UNKNOWN` if that revision was lost in a failover of the database. Once reading
   * has begun, the following errors make `next` reject and end the iteration.
   *
   * @throws `COMPACTED` - the changes after the reader's position have been dropped, or a restore has
   *   replaced keys that the reader needs (`details.restored` is true). No earlier change was skipped.
   *   `details.oldest` is the lowest `after` from which you can still read. `STOPPED` - the node has stopped.
   *   `AbortError` - `signal` has aborted.
   */
  read(selection: ChangeSelection): ChangeReading
  /**
   * Takes one step in a backward search for the changes of a key. It searches the block of the log that
   * contains the revision `through`, up to that revision. A block holds about 128 KiB, or the changes of one
   * log entry. The result is undefined if this node's change log has dropped the revision. A step may also
   * skip several blocks, if the node knows from earlier searches that they lack the key.
   *
   * If the node has missed changes and can still fetch them, the search waits for them, and gives up when
   * none has arrived for 2 s. It yields to the event loop at least once, and then every 2 ms.
   *
   * @throws `INVALID_ARGUMENT` - `through` is not a revision. `NOT_READY`, `STOPPED`, `AbortError`.
   */
  search(search: ChangeSearch): Promise<FoundChanges | undefined>
  /**
   * Finds the last batch up to the revision `through`, whichever keys it changed. This node must have reached
   * that revision. If the node has missed the revision, the call waits like `search`. If the batch is the
   * newest one, no block of the log has to be read.
   *
   * @throws `INVALID_ARGUMENT` - `through` is not a revision. `NOT_READY`, `STOPPED`.
   */
  lastBatch(through: Revision): Promise<LastBatch>
  /**
   * Says which part of the history this node's log covers:
   * - `oldest` is the lowest `after` from which you can read. It may rise without a write, while the node
   *   fetches missed changes from other members.
   * - `newest` is the revision of the store on this node.
   * - `compacted` is the revision up to which `compactHistory` has deleted the changes, or 0 if it has
   *   deleted none.
   * - `clusterTime` is the cluster time of the last entry that this node applied, whether or not that entry
   *   changed a key, in ms.
   * - `clusterTimeNow` is this node's estimate of the current cluster time in ms, which also advances between
   *   entries.
   * - `recorded` counts the changes that this node has recorded since it started, including those that it has
   *   dropped.
   */
  readonly range: {
    readonly oldest: Revision
    readonly compacted: Revision
    readonly newest: Revision
    readonly clusterTime: number
    readonly clusterTimeNow: number
    readonly recorded: number
  }
  /**
   * Returns how far the changes after a revision are from being dropped, as a number from 0 to 1. It is 1
   * while no later changes follow. It is 0 if the next change may cause them to be dropped, or if they have
   * been dropped already.
   */
  left(after: Revision): number
}
