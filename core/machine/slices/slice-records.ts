/**
 * Remembers across a restart which calls of a slice have failed. A slice is a plugin's part of the replicated state
 * machine. If its code throws, the command is refused. After a restart the node replays its log, perhaps with a new
 * version of the plugin. The replay must neither accept a write that was refused, nor drop one that was acknowledged.
 *
 * So the members of the cluster write records into the log (engine/node/member-checks/slice-failures.ts). A record
 * says, for example: "Member A has applied the entries 100 to 120, and only the first command of entry 107 failed." At
 * a start, `RecordedHistory` reads the records, and slice-failure.ts consults it during the replay. On A, that command
 * is then refused again without calling the slice. If a slice now throws in entry 110, the node stops.
 *
 * A record changes no state. It reuses the `hashes` command, which normally carries a log index and the voters' state
 * hashes as pairs of strings. The index 0 marks the command as a record.
 *
 * The pairs of a record are:
 * - first `[MEMBER, 'FROM THROUGH']`, which is `['A', '100 120']` in the example;
 * - then `['INDEX POSITION STEP PLUGIN', KEY]` for each failure (see `SliceCall`). KEY is `-` unless a key expired.
 */
import { MalformedError, type Writer } from '../../codec/bytes.ts'
import type { Entry } from '../../raft/types.ts'
import type { HashTable } from '../commands/command.ts'
import { commandsIn } from '../commands/decode.ts'
import { encodeHashes } from '../commands/encode.ts'
import { SUCCEEDED_BEFORE, type SliceCall, type SliceHistory } from './slice-failure.ts'
import { UnsupportedByThisNode } from '../unsupported.ts'

export interface SliceRecord {
  readonly member: string
  /** The member has applied all entries from the index `from` to the index `through`, inclusive. */
  readonly from: number
  readonly through: number
  /** The calls that failed in those entries, except for calls that an earlier record of the member lists. */
  readonly failures: readonly SliceCall[]
}

export const isSliceRecord = ({ index }: HashTable): boolean => index === 0

/** Whether a record lists any failure. `isSliceRecord` must be true for the argument. */
export const hasFailures = (record: HashTable): boolean => record.hashes.length > 1

export function encodeSliceRecord(writer: Writer, { member, from, through, failures }: SliceRecord): void {
  const hashes = [[member, `${from} ${through}`] as const, ...failures.map(pairOf)]
  encodeHashes(writer, { index: 0, voters: 0, hashes })
}

/**
 * Encodes a call as a pair of strings, which also identifies the call in `RecordedHistory`. One command can expire many
 * keys, and the slice may fail for several of them, so the pair of an expiry includes the key. Any other failure ends
 * its command, so it needs no key.
 */
const pairOf = ({ index, position, step, plugin, key }: SliceCall): readonly [string, string] => [
  `${index} ${position} ${step} ${plugin}`,
  step === 'expire' ? key! : '-',
]

/** For `#followedThrough`: an entry has succeeded if its leader went on appending commands for longer than this. */
const APPLIED_AFTER_MS = 10_000

/**
 * Decides whether this node repeats a recorded failure in its replay. `member` is the member that recorded the failure,
 * and `index` is the log entry in which it happened.
 */
type IsOwnFailure = (member: string, index: number) => boolean

/**
 * Tells a node how the calls of slices ended before its restart. Built from the log entries after its snapshot.
 *
 * Records list only failures. So a call has succeeded if no record lists it, and its entry was applied. The log alone
 * does not show that, because a node may stop between storing an entry and applying it. There are three signs:
 * - A record covers the entry (`#ranges`).
 * - The way in which the node last stopped shows that it had applied the entry (`#appliedThrough`).
 * - The entry precedes all ranges of records, and the cluster went on working after it (`#followedThrough`).
 */
export class RecordedHistory implements SliceHistory {
  readonly #isOwn: IsOwnFailure
  /** The failures that this node repeats. Each is the result of `pairOf`, joined into one string. */
  readonly #own = new Set<string>()
  /** All recorded failures, in the same form. */
  readonly #ofAnyMember = new Set<string>()
  /**
   * The ranges of indexes that records cover, in ascending order. A busy log has a record for each second, and most
   * records continue the one before, so ranges that touch are merged.
   */
  readonly #ranges: (readonly [from: number, through: number])[] = []
  /** The lowest index that any record covers. */
  #firstRecorded = Infinity
  /** All entries up to this index are known to have been applied, and the records list all their failures. */
  #appliedThrough = 0
  /**
   * The entries up to this index are assumed to have succeeded, because other commands follow them.
   *
   * This is used only for entries before `#firstRecorded`, which an older version of Concord may have applied without
   * writing records. Such a version stops when a slice fails, and appends no more commands. So an entry has succeeded
   * if commands follow it much later, or in a later Raft term.
   * COMPAT(data, 1d2f6fa6)
   */
  #followedThrough = 0
  #isLossAccepted = false

  /**
   * @param self this member's id. The replay repeats only the failures that this member has recorded.
   *   If the log is kept in PostgreSQL, there are no members, and any process may append an entry. That process tells
   *   the caller whether the write has failed, so the replay must repeat its result. `self` is then a function that
   *   picks the failures which that process has recorded.
   */
  constructor(self: string | IsOwnFailure) {
    this.#isOwn = typeof self === 'string' ? (member) => member === self : self
  }

  /**
   * Collects the records in `entries`. Yields after each entry with commands, so that the caller can pause. An entry
   * may have been applied although no record covers it. The other two arguments help to recognize such entries.
   *
   * @param hasAppliedAll true if the node is the only voter and has stopped cleanly, so it has applied its whole log.
   * @param lastFailure the error message with which the node last stopped. It matters in this case:
   *   1. The node applies entry 110, and stops cleanly.
   *   2. It starts with a changed plugin, which fails in entry 110. The node stops with `SUCCEEDED_BEFORE`.
   *   3. At the next start, `hasAppliedAll` is false. Only the message still shows that entry 110 had succeeded.
   */
  *read(entries: readonly Entry[], hasAppliedAll: boolean, lastFailure = ''): Generator<void, void> {
    // A message about a failed entry begins with its index, as in "entry 110". Otherwise `failedAt` is NaN.
    const failedAt = Number(/^entry (\d+)/.exec(lastFailure)?.[1])
    const succeededBeforeAt = lastFailure.endsWith(SUCCEEDED_BEFORE) ? failedAt : undefined
    // Whether the node last stopped because one of `entries` failed, with no sign that it had ever succeeded. Commands
    // in a later term then prove nothing for `#followedThrough`: a node can be elected, and append commands, while it
    // is still replaying the entries before the one that fails.
    const hasFailedInLog = succeededBeforeAt === undefined && failedAt >= (entries[0]?.index ?? 0)
    // For each term, the time of its last entry with commands.
    const lastTimes = new Map<number, number>()
    for (const { kind, term, clusterTime } of entries)
      if (kind === 'commands') lastTimes.set(term, clusterTime)
    const lastTerm = [...lastTimes.keys()].at(-1)
    for (const entry of entries) {
      if (entry.kind !== 'commands') continue
      const { index, term, clusterTime } = entry
      if (hasAppliedAll || index === succeededBeforeAt) this.#appliedThrough = index
      if (lastTimes.get(term)! - clusterTime > APPLIED_AFTER_MS || (term !== lastTerm && !hasFailedInLog))
        this.#followedThrough = index
      if (entry.data.length > 0) this.readRecords(entry)
      yield
    }
  }

  /** Collects the records in one entry with commands. Call this for the entries that `read` gets without their data. */
  readRecords(entry: Entry): void {
    for (const record of recordsIn(entry)) this.#add(record)
  }

  /**
   * Makes `hasSucceeded` return false from now on. If a call that succeeded before fails in the replay, its write is
   * then dropped, and the node does not stop.
   */
  acceptLoss(): void {
    this.#isLossAccepted = true
  }

  /** Whether a record covers this entry. */
  covers(index: number): boolean {
    return this.#ranges.some(([from, through]) => from <= index && index <= through)
  }

  /**
   * Whether the call failed on this node before. Failures of other members do not count, so that they do not spread.
   */
  hasFailed(call: SliceCall): boolean {
    return this.#own.size > 0 && this.#own.has(pairOf(call).join('\n'))
  }

  /** Whether the call is known to have succeeded: its entry was applied, and no member has recorded it as failed. */
  hasSucceeded(call: SliceCall): boolean {
    if (this.#isLossAccepted || this.#ofAnyMember.has(pairOf(call).join('\n'))) return false
    const { index } = call
    if (index <= this.#appliedThrough) return true
    return index < this.#firstRecorded ? index <= this.#followedThrough : this.covers(index)
  }

  #add({ hashes: [head, ...failures] }: HashTable): void {
    if (head === undefined) return
    const [from = Infinity, through = 0] = head[1].split(' ').map(Number)
    this.#addRange(from, through)
    if (from < this.#firstRecorded) this.#firstRecorded = from
    for (const pair of failures) {
      this.#ofAnyMember.add(pair.join('\n'))
      if (this.#isOwn(head[0], Number.parseInt(pair[0]))) this.#own.add(pair.join('\n'))
    }
  }

  /** Adds a range, and merges it with those that it overlaps or touches. Adding 6-9 to 1-5 and 10-12 gives 1-12. */
  #addRange(from: number, through: number): void {
    const ranges = this.#ranges
    // The ranges to merge are those from `start` up to, but not including, `end`.
    const start = ranges.findLastIndex(([, last]) => last < from - 1) + 1
    const end = ranges.findLastIndex(([first]) => first <= through + 1) + 1
    if (start >= end) ranges.splice(start, 0, [from, through])
    else {
      const merged = [Math.min(from, ranges[start]![0]), Math.max(through, ranges[end - 1]![1])] as const
      ranges.splice(start, end - start, merged)
    }
  }
}

/**
 * Returns the records in an entry. An entry that cannot be decoded gives none: its error is reported when it is
 * applied.
 */
function recordsIn({ data }: Entry): HashTable[] {
  try {
    return commandsIn(data, 'hashes')
      .map(({ table }) => table)
      .filter(isSliceRecord)
  } catch (error) {
    if (error instanceof MalformedError || error instanceof UnsupportedByThisNode) return []
    throw error
  }
}
