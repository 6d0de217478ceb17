/**
 * The change log as plugins read it: the committed changes of the users' keys, by revision.
 */
import type { BufferedIterator } from '../base/buffered-iterator.ts'
import type { Change } from '../api/hook-events.ts'
import type { Key, Revision } from '../api/types.ts'

/**
 * A change in the change log. If more than 64 MiB were replaced or removed at once, `previous` may be omitted: reading it
 * throws `COMPACTED`, and its sizes are 0.
 */
export interface LoggedChange extends Change {
  /** Like `valueBytes`, but before compression: about the memory that reading `value` takes. */
  readonly uncompressedValueBytes: number
  /** The same for `previous`. */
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
  /** Frozen, at least one, in the order in which they were made. */
  readonly changes: readonly LoggedChange[]
}

/** How much of the change log a plugin needs. */
export interface ChangeRetention {
  /** The oldest changes are dropped when the log is larger than this, in bytes; at least 4096. */
  readonly retainBytes: number
  /**
   * Changes that are younger than this, in ms, are kept even then; default 0. With `storage: 'memory'`, and on a full
   * volume, they are dropped nevertheless.
   */
  readonly retainMs?: number | undefined
}

/** Which part of the change log to read. */
export interface ChangeSelection {
  /** Reading starts with the first change after this revision. */
  readonly after: Revision
  /** Only batches in which a key starts with this; default all. These batches still contain all their changes. */
  readonly prefix?: string | undefined
  /**
   * Whether the reader needs any key that starts with this prefix, which a restore has replaced: it then ends there with
   * `COMPACTED`. Must not throw. Default: whether a key can start with both prefixes.
   */
  readonly needsPrefix?: ((restored: string) => boolean) | undefined
  /**
   * A reader from which this one takes over. If the history was compacted after that reader was opened, this one may still
   * read the compacted changes for as long as that one could.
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
  /** The revisions after this one have been searched: pass it as `through` to continue. */
  readonly after: Revision
  /** Size of the searched block, in bytes. */
  readonly searchedBytes: number
  /** A restore has replaced or removed the key at this revision, before all of `batches`. The log lacks that change. */
  readonly restoredAt?: Revision
  /** Nothing was searched, and the search cannot continue: the node lacks the changes up to `after`, but may still get them. */
  readonly isMissing?: true
}

/**
 * The last batch up to a revision. Two histories may have the same revisions and terms, as when a node starts on an older copy
 * of its data, but their batches have different times.
 */
export interface LastBatch {
  /** Revision of the batch. If `isKept` is false: there is no batch after this revision, and the log lacks the earlier ones. */
  readonly revision: Revision
  /** As in `ChangeBatch`; 0 for a restore. If `isKept` is false: no batch up to `revision` has a later time. */
  readonly clusterTime: number
  /** As in `ChangeBatch`; 0 for a restore, and if `isKept` is false. */
  readonly wallTime: number
  /** Whether the log has the batch. */
  readonly isKept: boolean
}

/** One reader of the change log. */
export interface ChangeReading extends BufferedIterator<ChangeBatch> {
  /** All selected batches up to this revision have been read. Also rises while `next` waits. */
  readonly position: Revision
}

/**
 * The committed changes of the users' keys, by revision: the same on every node, for every kind of write, and after a
 * restart. A revision at which only a plugin's keys or a setting changed has no batch.
 */
export interface ChangeLog {
  /**
   * The batches after the revision `after`, each once and in order, followed by new ones as they are committed,
   * without an end. A batch is read when the reader asks for it: a slow reader neither misses one nor slows down
   * writers. If `after` is above `range.newest`, the first batch comes once the store has passed that revision.
   *
   * Throws `NOT_READY` before the node runs, and `INVALID_ARGUMENT` when `after` is not a revision, and `REVISION_UNKNOWN`
   * when it was lost in a failover of the database. Once reading has begun, `next` rejects and the iteration ends with:
   *
   * @throws `COMPACTED` - the changes after the reader's position have been dropped, or a restore has replaced keys that it
   * needs (`details.restored` is true); `details.oldest` is the lowest `after` that can be read from. No earlier change was
   * skipped. `STOPPED` - the node has stopped. `AbortError` - by `signal`.
   */
  read(selection: ChangeSelection): ChangeReading
  /**
   * Searches backwards: the changes of a key in the block that has the revision `through`, up to that revision. A block
   * has about 128 KiB, or the changes of one log entry. Yields to the event loop at least once, and every 2 ms. Waits
   * for changes that the node has missed and can still fetch, until none has arrived for 2 s.
   * Undefined: the node's change log has dropped the revision.
   *
   * @throws `INVALID_ARGUMENT` - `through` is not a revision. `NOT_READY`, `STOPPED`, `AbortError`.
   */
  search(search: ChangeSearch): Promise<FoundChanges | undefined>
  /**
   * The last batch of any key up to the revision `through`, which this node must have reached. Waits like `search` if the node has
   * missed that revision. Reads no block if the batch is the newest one.
   *
   * @throws `INVALID_ARGUMENT` - `through` is not a revision. `NOT_READY`, `STOPPED`.
   */
  lastBatch(through: Revision): Promise<LastBatch>
  /**
   * `oldest`: the lowest `after` that can be read from; it may rise without a write while the node fetches changes
   * that it has missed from other members. `newest`: the revision of the store, as applied on this node.
   * `compacted`: `compactHistory` has deleted the changes up to this revision; 0: none.
   * `clusterTime`: that of the last entry applied on this node, whether it changed a key or not; in ms.
   * `clusterTimeNow`: this node's estimate of the current cluster time, which also advances between entries; in ms.
   * `recorded`: the number of changes that this node has recorded since its start, those already dropped included.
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
   * How far the changes after a revision are from being dropped: 1 while no later changes follow, 0 when the next
   * change may cause them to be dropped, or they have been dropped.
   */
  left(after: Revision): number
}
