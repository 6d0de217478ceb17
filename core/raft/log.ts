/**
 * The Raft log as a node holds it in memory. Truncating the log must roll back several things together: the entries,
 * the record of what is on disk, and the memberships (lists of the cluster's members) that the entries contain. So this
 * file owns all of them. It does no I/O. The other files of this folder call it.
 *
 * An entry normally passes through these stages:
 * - appended: It is only in memory.
 * - staged: It has been handed out to be written to disk (persist.ts).
 * - durable: It survives a crash.
 * - released: Its data has been dropped from memory, and is read back from disk if needed (read-back.ts).
 * - compacted: A snapshot covers it, and it has been dropped altogether. The last such entry is the log's base.
 *
 * Some entries that the snapshot covers are usually kept for slow followers. For example, with a snapshot at index 100
 * and the base at 80, `entries` begins with entry 81.
 *
 * Invariants:
 * 1. base.index <= snapshot.index. The entries follow the base without a gap, and their terms never decrease.
 * 2. durableIndex <= max(stagedIndex, snapshot.index), and stagedIndex <= lastIndex.
 * 3. memberships[0] is the snapshot's membership. The others come from the entries after the snapshot, oldest first.
 * 4. Entries at or below the snapshot's index are committed, and are never truncated.
 * 5. base.index <= releasedIndex <= stagedIndex. Released entries are committed, unless a start found them unloaded.
 * 6. termStarts has the start of every term that begins after the base, and of the latest earlier terms, if known.
 *
 * See sections 3.5, 3.8, 5.1 and Figure 5.3 of the Raft thesis. Marks such as H16 name the known failure that a rule
 * prevents. They are listed in docs/internals/hazards.md.
 */
import { assert, AssertionError } from '../base/assert.ts'
import { startAt, startOf, startsThrough } from './term-starts.ts'
import type { Entry, EntryId, Index, Membership, SnapshotMeta, Term, TermStart } from './types.ts'

export interface MembershipRecord {
  readonly index: Index
  readonly membership: Membership
}

export interface Log {
  /** The newest durable snapshot. One with index 0 stands for the state with which the cluster was created. */
  snapshot: SnapshotMeta
  /** The entry just before the first one in memory. */
  base: EntryId
  readonly entries: Entry[]
  /** A running total of the entries' sizes: `ends[i]` includes `entries[i]`. The size of a range is a difference. */
  readonly ends: number[]
  /** The running total up to and including the base. */
  baseEnd: number
  /** The entries up to here are released. Their `data` is empty, but `ends` still counts their full size. */
  releasedIndex: Index
  /** Entries up to here survive a crash, in the log or in the snapshot. */
  durableIndex: Index
  /** Entries up to here have been handed out to be written. The write may still be in progress. */
  stagedIndex: Index
  /**
   * The next write must truncate the log on disk from this index on, to match the log in memory. Null if it need not.
   */
  truncateFrom: Index | null
  readonly memberships: MembershipRecord[]
  /** The first entry of each term (invariant 6), oldest first. Nodes compare these to detect differing histories. */
  termStarts: TermStart[]
}

export const NO_DATA: Uint8Array = new Uint8Array(0)

/** Approximate size of an entry beyond its data: header, object, array slots. */
const ENTRY_OVERHEAD_BYTES = 96

/** Approximate sizes of a member (id, name and address), and of a tombstone (the record of a removed member). */
const MEMBER_BYTES = 128
const TOMBSTONE_BYTES = 48

export function entryBytes(entry: Entry): number {
  return ENTRY_OVERHEAD_BYTES + (entry.unloadedBytes ?? entry.data.length) + membershipBytes(entry.membership)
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

/** How many entries `recoverLog` appends before it yields. That takes about two milliseconds. */
const STEP_ENTRIES = 4096

/**
 * Rebuilds the log from the data on disk when a node starts. It yields between steps, because the log may be long.
 *
 * By the rule of Figure 5.3, the entries are kept only if they include the snapshot's last entry or directly follow it.
 * This also repairs a crash that came after a snapshot was installed and before the old log was dropped. Throws if
 * entries between the snapshot and the log are missing (H49).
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
  const lastUnloaded = entries.findLast(({ unloadedBytes }) => unloadedBytes !== undefined)
  log.releasedIndex = Math.max(log.releasedIndex, lastUnloaded?.index ?? 0)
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

/**
 * Returns the term of an entry, or the reason why it is unknown. An unknown term is never given as 0, because a
 * compacted entry does have a term, which is just no longer in memory (H20).
 */
export function termAt(log: Log, index: Index): Term | 'compacted' | 'missing' {
  if (index < log.base.index) return 'compacted'
  if (index === log.base.index) return log.base.term
  return log.entries[index - log.base.index - 1]?.term ?? 'missing'
}

/** Whether a candidate's log, which ends with `candidateLast`, is at least as up to date as this log (3.6.1). */
export function isUpToDate(log: Log, candidateLast: EntryId): boolean {
  const localLast = lastId(log)
  return (
    candidateLast.term > localLast.term ||
    (candidateLast.term === localLast.term && candidateLast.index >= localLast.index)
  )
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
 * Drops the entries from `from` on, and rolls back everything that refers to them: the durable and staged indexes
 * (H16), the memberships (H56) and the term starts.
 */
export function truncate(log: Log, from: Index): void {
  assert(from > log.snapshot.index && from > log.base.index, `truncating a snapshot's entry ${from}`)
  const keptCount = from - log.base.index - 1
  log.entries.length = Math.min(log.entries.length, keptCount)
  log.ends.length = log.entries.length
  if (log.stagedIndex >= from) {
    log.truncateFrom = Math.min(log.truncateFrom ?? from, from)
    log.stagedIndex = from - 1
  }
  log.durableIndex = Math.min(log.durableIndex, from - 1)
  log.releasedIndex = Math.min(log.releasedIndex, from - 1)
  while (log.memberships.at(-1)!.index >= from) log.memberships.pop()
  while ((log.termStarts.at(-1)?.index ?? 0) >= from) log.termStarts.pop()
}

/**
 * Takes the starts of the terms up to the base from `starts`, since the log no longer has those entries. The list must
 * describe the same history, like one that comes from the leader or was saved before this node restarted. It is ignored
 * if it does not include the term of the base.
 */
export function adoptTermStarts(log: Log, starts: readonly TermStart[]): void {
  const { index, term } = log.base
  if (startAt(starts, index)?.term !== term) return
  log.termStarts = [...startsThrough(starts, index), ...log.termStarts.filter((start) => start.index > index)]
}

/**
 * Returns the size of the entries above `after`, up to and including `through`. Released entries count with their full
 * size, and compacted entries count as 0.
 */
export function bytesBetween(log: Log, after: Index, through: Index): number {
  return Math.max(0, endAt(log, through) - endAt(log, after))
}

/** Approximate memory of the log, or of a range as in `bytesBetween`. Released entries count without their data. */
export function memoryBytes(
  log: Log,
  after: Index = log.base.index,
  through: Index = lastIndex(log),
): number {
  const released = Math.max(0, Math.min(log.releasedIndex, through) - after)
  return released * ENTRY_OVERHEAD_BYTES + bytesBetween(log, after + released, through)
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
 * Finds the last entry at or before `index` whose term is at most `term`. Returns index 0 if memory has no such entry.
 *
 * When a follower refuses an AppendEntries, both it and the leader use this to look for the point where their logs
 * agree. They can then skip whole terms instead of single entries (end of 3.5). A binary search works because terms
 * never decrease along the log.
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

/** Returns the newest membership in the log. It is in effect even before it is committed. */
export function effectiveMembership(log: Log): MembershipRecord {
  // Every read under a lease gets here, so avoid `.at(-1)`, which calls into V8's runtime.
  return log.memberships[log.memberships.length - 1]!
}

/** The committed membership, which no truncation can roll back. */
export function committedMembership(log: Log, commitIndex: Index): MembershipRecord {
  let at = log.memberships.length - 1
  while (log.memberships[at]!.index > commitIndex) at--
  return log.memberships[at]!
}

/**
 * Returns the membership that was in effect at `index`, for a new snapshot at that index (H52). The index must not be
 * below that of the current snapshot.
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

/** Drops the entries up to `index` from memory. The snapshot must cover them, and they must have been staged. */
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
  // Adopting the log's own list drops the oldest term starts, so that the list stays bounded.
  adoptTermStarts(log, log.termStarts)
}

/** Drops the data of the entries up to `through` from memory. They must be committed, and in the log on disk. */
export function release(log: Log, through: Index): void {
  while (log.releasedIndex < through) {
    const at = log.releasedIndex++ - log.base.index
    log.entries[at] = { ...log.entries[at]!, data: NO_DATA }
  }
}

/** Empties the log, and lets it continue after a received snapshot whose last entry it does not have (Figure 5.3). */
export function restart(log: Log, meta: SnapshotMeta): void {
  Object.assign(log, createLog(meta))
}

/** One write to the log on disk: first the truncation, if any, and then the entries. */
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
 * Takes the next entries to write, and marks them as staged. `maxBytes` is a soft limit, which a single large entry may
 * exceed. `roomBytes`, the free space on the disk, is a hard limit, so the result may have no entries.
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
 * Undoes `stage` after the disk has refused the write, so that nothing was written or truncated. `stagedIndex` is the
 * value from before that write, and `truncateFrom` is the truncation that the write should have made.
 */
export function unstage(log: Log, stagedIndex: Index, truncateFrom: Index | null): void {
  // The log may have been truncated again during the write. That matters to the disk only if it removed entries that
  // the disk has, which are those up to `stagedIndex`.
  const cut = log.truncateFrom !== null && log.truncateFrom <= stagedIndex ? log.truncateFrom : Infinity
  const from = Math.min(cut, truncateFrom ?? Infinity)
  log.truncateFrom = from === Infinity ? null : from
  log.stagedIndex = Math.min(log.stagedIndex, stagedIndex)
}

/** Returns the highest index up to which the entries that are not durable yet fit into `roomBytes`. */
export function lastWithin(log: Log, roomBytes: number): Index {
  let through = lastIndex(log)
  while (through > log.durableIndex && bytesBetween(log, log.durableIndex, through) > roomBytes) through--
  return through
}

/**
 * Records that the write in progress has reached the disk, up to `writtenIndex`. Returns whether the durable index
 * rose.
 *
 * The log may have been truncated during the write, which lowers the staged index until the next write. So only entries
 * up to the staged index count as durable. The next write will truncate the others on disk, even if identical entries
 * have been appended again meanwhile (H17).
 */
export function markDurable(log: Log, writtenIndex: Index): boolean {
  const index = Math.min(writtenIndex, log.stagedIndex)
  if (index <= log.durableIndex) return false
  log.durableIndex = index
  return true
}
