/**
 * The log since the snapshot, in memory, without the data of released entries (read-back.ts). This file owns
 * the entries, the index up to which they are durable, and the memberships in them, because truncating the log
 * must roll back all of these together. Sections 3.5, 3.8, 5.1 and Figure 5.3 of the thesis.
 *
 * 1. base.index <= snapshot.index; entries are contiguous from base.index + 1, terms never decrease.
 * 2. durableIndex <= max(stagedIndex, snapshot.index); stagedIndex <= lastIndex.
 * 3. memberships[0] is the snapshot's; the others are the membership entries above it, ascending.
 * 4. Entries at or below the snapshot are committed and never truncated.
 * 5. base.index <= releasedIndex <= stagedIndex; released entries are committed.
 * 6. termStarts has the start of every term above the base, and of the latest ones before, as far as they are known.
 */
import { assert, AssertionError } from '../base/assert.ts'
import { startAt, startOf, startsThrough } from './term-starts.ts'
import type { Entry, EntryId, Index, Membership, SnapshotMeta, Term, TermStart } from './types.ts'

export interface MembershipRecord {
  readonly index: Index
  readonly membership: Membership
}

export interface Log {
  /** The newest durable snapshot; index 0 is the founding state. */
  snapshot: SnapshotMeta
  /** The entry just before the first one in memory. */
  base: EntryId
  readonly entries: Entry[]
  /** Cumulative bytes of all entries so far, up to and including `entries[i]`: differences are sizes. */
  readonly ends: number[]
  baseEnd: number
  /** The data of entries up to here is only on disk: in `entries` it is empty, and `ends` keeps its size. */
  releasedIndex: Index
  /** Entries up to here survive a crash, in the log or in the snapshot. */
  durableIndex: Index
  /** Entries up to here have been passed to the disk. */
  stagedIndex: Index
  /** Entries that the disk still has from here on are no longer in the log; null: none. */
  truncateFrom: Index | null
  readonly memberships: MembershipRecord[]
  termStarts: TermStart[]
}

export const NO_DATA: Uint8Array = new Uint8Array(0)

/** Approximate size of an entry beyond its data: header, object, array slots. */
const ENTRY_OVERHEAD_BYTES = 96

/** Approximate size of each member and each tombstone of a membership: an id, a name, an address. */
const MEMBER_BYTES = 128
const TOMBSTONE_BYTES = 48

export function entryBytes(entry: Entry): number {
  return ENTRY_OVERHEAD_BYTES + entry.data.length + membershipBytes(entry.membership)
}

function membershipBytes(membership: Membership | undefined): number {
  if (membership === undefined) return 0
  const { members, removed } = membership
  return MEMBER_BYTES * Object.keys(members).length + TOMBSTONE_BYTES * removed.length
}

/** An empty log that continues after `snapshot`. */
export function createLog(snapshot: SnapshotMeta): Log {
  return {
    snapshot,
    base: { index: snapshot.index, term: snapshot.term },
    entries: [],
    ends: [],
    baseEnd: 0,
    releasedIndex: snapshot.index,
    durableIndex: snapshot.index,
    stagedIndex: snapshot.index,
    truncateFrom: null,
    memberships: [{ index: snapshot.index, membership: snapshot.membership }],
    termStarts: [],
  }
}

export interface RecoveredEntries {
  readonly log: Log
  /** True when the log on disk does not connect to the snapshot, and must be dropped there too. */
  readonly stale: boolean
}

/** Entries per step when a node starts: about two milliseconds. */
const STEP_ENTRIES = 4096

/**
 * Rebuilds the log from the data on disk, in steps, by the rule of Figure 5.3: entries are kept only if they
 * include the snapshot's last entry or directly follow it. This also repairs a crash between installing a
 * snapshot and dropping the log. Throws when entries between the snapshot and the log are missing (H49).
 */
export function* recoverLog(
  snapshot: SnapshotMeta,
  entries: readonly Entry[],
): Generator<void, RecoveredEntries> {
  const log = createLog(snapshot)
  const first = entries[0]
  if (first === undefined) return { log, stale: false }
  if (first.index > snapshot.index + 1) {
    throw new Error(
      `the log begins at index ${first.index}, but the snapshot ends at ${snapshot.index}: ` +
        'the entries between are missing',
    )
  }
  const overlapsSnapshot = first.index <= snapshot.index
  if (overlapsSnapshot) {
    const last = entries.at(-1)!
    const atSnapshot = entries[snapshot.index - first.index]
    if (last.index < snapshot.index || atSnapshot?.term !== snapshot.term) return { log, stale: true }
    log.base = { index: first.index, term: first.term }
    log.releasedIndex = first.index
    if (first.index === 1) log.termStarts.push(startOf(first))
  }
  for (let at = overlapsSnapshot ? 1 : 0; at < entries.length; at += STEP_ENTRIES) {
    append(log, entries.slice(at, at + STEP_ENTRIES))
    yield
  }
  log.durableIndex = lastIndex(log)
  log.stagedIndex = lastIndex(log)
  return { log, stale: false }
}

export function lastIndex(log: Log): Index {
  return log.base.index + log.entries.length
}

export function lastId(log: Log): EntryId {
  return log.entries.at(-1) ?? log.base
}

/** The term, clusterTime and wallTime of the newest entry, or of the snapshot when there is none. */
export function lastStamp(log: Log): Pick<Entry, 'term' | 'clusterTime' | 'wallTime'> {
  const { entries } = log
  return entries.length > 0 ? entries[entries.length - 1]! : log.snapshot
}

/** Never 0 for an unknown term: a compacted entry has a term, it is just not in memory any more (H20). */
export function termAt(log: Log, index: Index): Term | 'compacted' | 'missing' {
  if (index < log.base.index) return 'compacted'
  if (index === log.base.index) return log.base.term
  return log.entries[index - log.base.index - 1]?.term ?? 'missing'
}

/** 3.6.1: their last entry has a later term, or the same term and at least the same index. */
export function isUpToDate(log: Log, theirs: EntryId): boolean {
  const ours = lastId(log)
  return theirs.term > ours.term || (theirs.term === ours.term && theirs.index >= ours.index)
}

/** Appends entries that follow the last one. */
export function append(log: Log, entries: readonly Entry[]): void {
  let previous = lastId(log)
  let end = log.ends.at(-1) ?? log.baseEnd
  for (const entry of entries) {
    // A restart appends its whole log here, so error messages are only built after a failure.
    if (entry.index !== previous.index + 1 || entry.term < previous.term) misplaced(entry, previous)
    end += entryBytes(entry)
    log.entries.push(entry)
    log.ends.push(end)
    if (entry.term !== previous.term) log.termStarts.push(startOf(entry))
    if (entry.membership !== undefined && entry.index > log.snapshot.index) {
      log.memberships.push({ index: entry.index, membership: entry.membership })
    }
    previous = entry
  }
}

function misplaced(entry: Entry, previous: EntryId): never {
  assert(entry.index === previous.index + 1, `entry ${entry.index} appended after ${previous.index}`)
  throw new AssertionError(`term ${entry.term} appended after ${previous.term}`)
}

/**
 * Drops the entries from `from` on. Nothing else shortens the log at its end, so everything that points into
 * the log is lowered here (H16): the durable and the staged index, and the memberships (H56).
 */
export function truncate(log: Log, from: Index): void {
  assert(from > log.snapshot.index && from > log.base.index, `truncating a snapshot's entry ${from}`)
  const kept = from - log.base.index - 1
  log.entries.length = Math.min(log.entries.length, kept)
  log.ends.length = log.entries.length
  if (log.stagedIndex >= from) {
    log.truncateFrom = Math.min(log.truncateFrom ?? from, from)
    log.stagedIndex = from - 1
  }
  log.durableIndex = Math.min(log.durableIndex, from - 1)
  while (log.memberships.at(-1)!.index >= from) log.memberships.pop()
  while ((log.termStarts.at(-1)?.index ?? 0) >= from) log.termStarts.pop()
}

/**
 * Takes the starts of compacted terms from another list of the same history: a leader's, or that of an earlier run. A list
 * that does not reach the term of the base is ignored.
 */
export function adoptTermStarts(log: Log, starts: readonly TermStart[]): void {
  const { index, term } = log.base
  if (startAt(starts, index)?.term !== term) return
  log.termStarts = [...startsThrough(starts, index), ...log.termStarts.filter((start) => start.index > index)]
}

/**
 * Bytes of the entries above `after`, up to and including `through`; entries that are not in memory count as
 * 0.
 */
export function bytesBetween(log: Log, after: Index, through: Index): number {
  return Math.max(0, endAt(log, through) - endAt(log, after))
}

/** Approximate bytes of the log in memory: released entries count without their data. */
export function memoryBytes(log: Log): number {
  const released = log.releasedIndex - log.base.index
  return released * ENTRY_OVERHEAD_BYTES + bytesBetween(log, log.releasedIndex, lastIndex(log))
}

function endAt(log: Log, index: Index): number {
  if (index <= log.base.index) return log.baseEnd
  return log.ends[Math.min(index, lastIndex(log)) - log.base.index - 1] ?? log.baseEnd
}

/** Entries from `from` through `through`, as many as fit into `maxBytes`, but at least one. */
export function slice(log: Log, from: Index, through: Index, maxBytes: number): Entry[] {
  assert(from > log.base.index, `entry ${from} is compacted`)
  const start = from - log.base.index - 1
  const stop = Math.min(through, lastIndex(log)) - log.base.index
  const limit = endAt(log, from - 1) + maxBytes
  let end = start
  while (end < stop && (end === start || log.ends[end]! <= limit)) end++
  return log.entries.slice(start, end)
}

/**
 * The last entry at or before `index` whose term is at most `term`; index 0 when there is none in memory.
 * Both sides of a refused AppendEntries use it to skip whole terms instead of single entries (end of 3.5). A
 * binary search, since terms never decrease along the log.
 */
export function lastAtOrBefore(log: Log, index: Index, term: Term): EntryId {
  let low = 0
  let high = Math.min(index, lastIndex(log)) - log.base.index
  while (low < high) {
    const middle = (low + high + 1) >> 1
    if (log.entries[middle - 1]!.term <= term) low = middle
    else high = middle - 1
  }
  if (low > 0) return log.entries[low - 1]!
  return log.base.index <= index && log.base.term <= term ? log.base : { index: 0, term: 0 }
}

export function effectiveMembership(log: Log): MembershipRecord {
  // Not `at`, which calls into V8's runtime: every read gets here.
  return log.memberships[log.memberships.length - 1]!
}

/** The committed membership, which no truncation can roll back. */
export function committedMembership(log: Log, commitIndex: Index): MembershipRecord {
  let at = log.memberships.length - 1
  while (log.memberships[at]!.index > commitIndex) at--
  return log.memberships[at]!
}

/**
 * The membership at `index`, which must be at or above the snapshot: part of a snapshot taken there (H52).
 */
export function membershipAt(log: Log, index: Index): Membership {
  assert(index >= log.snapshot.index, `no membership is known at ${index}, before the snapshot`)
  return log.memberships.findLast((record) => record.index <= index)!.membership
}

/** Records a newer snapshot. The log must have the snapshot's last entry. */
export function adoptSnapshot(log: Log, meta: SnapshotMeta): void {
  assert(termAt(log, meta.index) === meta.term, `the log does not hold the snapshot's entry ${meta.index}`)
  const later = log.memberships.filter((record) => record.index > meta.index)
  log.memberships.splice(0, Infinity, { index: meta.index, membership: meta.membership }, ...later)
  log.snapshot = meta
  log.durableIndex = Math.max(log.durableIndex, meta.index)
}

/**
 * Drops entries up to `index` from memory. The snapshot must cover them, and they must have been passed to
 * the disk.
 */
export function compact(log: Log, index: Index): void {
  assert(index <= log.snapshot.index && index <= log.stagedIndex, `compacting ${index} too early`)
  const count = index - log.base.index
  if (count <= 0) return
  const term = log.entries[count - 1]!.term
  log.baseEnd = log.ends[count - 1]!
  log.entries.splice(0, count)
  log.ends.splice(0, count)
  log.base = { index, term }
  log.releasedIndex = Math.max(log.releasedIndex, index)
  // Bounds the list.
  adoptTermStarts(log, log.termStarts)
}

/** Drops the data of the entries up to `through` from memory. They must be committed, and in the log on disk. */
export function release(log: Log, through: Index): void {
  while (log.releasedIndex < through) {
    const at = log.releasedIndex++ - log.base.index
    log.entries[at] = { ...log.entries[at]!, data: NO_DATA }
  }
}

/** Drops the whole log, which then continues after a snapshot that it does not connect to (Figure 5.3). */
export function restart(log: Log, meta: SnapshotMeta): void {
  Object.assign(log, createLog(meta))
}

export interface Staged {
  readonly truncateFrom: Index | null
  readonly entries: readonly Entry[]
  /** The last entry of the log on disk after this write. */
  readonly last: EntryId
}

/** Whether entries are waiting to be written, and `roomBytes` is enough for the first of them. */
export function canStage(log: Log, roomBytes: number): boolean {
  const first = log.entries[firstUnstaged(log) - log.base.index - 1]
  return first !== undefined && (roomBytes === Infinity || entryBytes(first) <= roomBytes)
}

/**
 * Takes the next entries to write, and marks them as staged: up to `maxBytes`, but at least one entry. Never
 * more than `roomBytes`, which may leave none.
 */
export function stage(log: Log, maxBytes: number, roomBytes = Infinity): Staged {
  const { truncateFrom } = log
  const from = firstUnstaged(log)
  const bytes = Math.min(maxBytes, roomBytes)
  const entries = canStage(log, roomBytes) ? slice(log, from, lastIndex(log), bytes) : []
  const last = entries.at(-1) ?? { index: from - 1, term: termAt(log, from - 1) as Term }
  log.truncateFrom = null
  log.stagedIndex = last.index
  return { truncateFrom, entries, last }
}

function firstUnstaged(log: Log): Index {
  return Math.max(log.stagedIndex, log.base.index) + 1
}

/**
 * Reverts a write that was refused: nothing behind `stagedIndex` was written, and nothing was truncated from
 * `truncateFrom` on.
 */
export function unstage(log: Log, stagedIndex: Index, truncateFrom: Index | null): void {
  // Truncated in the meantime: entries that never reached the disk need not be truncated there.
  const cut = log.truncateFrom !== null && log.truncateFrom <= stagedIndex ? log.truncateFrom : Infinity
  const from = Math.min(cut, truncateFrom ?? Infinity)
  log.truncateFrom = from === Infinity ? null : from
  log.stagedIndex = Math.min(log.stagedIndex, stagedIndex)
}

/** The last entry that fits into `roomBytes`, together with all others that are not on disk yet. */
export function lastWithin(log: Log, roomBytes: number): Index {
  let through = lastIndex(log)
  while (through > log.durableIndex && bytesBetween(log, log.durableIndex, through) > roomBytes) through--
  return through
}

/**
 * The last staged write is on disk, up to `writtenIndex`. This counts only up to the staged index, which is
 * lowered when the log is truncated, and raised only by the next write: entries that were replaced in the
 * meantime still have to be truncated on disk, even if identical ones have been appended again (H17). Returns
 * whether the durable index rose.
 */
export function markDurable(log: Log, writtenIndex: Index): boolean {
  const index = Math.min(writtenIndex, log.stagedIndex)
  if (index <= log.durableIndex) return false
  log.durableIndex = index
  return true
}
