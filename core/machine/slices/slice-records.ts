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
 * A record changes no state. It is encoded as a `hashes` command, which normally carries the voters' state hashes as
 * pairs of strings. The index 0 marks the command as a record. Versions of Concord that know no records apply and
 * ignore it, so the members need not agree before one is written. COMPAT(data, 1d2f6fa6)
 *
 * The first pair is the member's id and `FROM THROUGH`. Each further pair is one failure. It consists of
 * `INDEX POSITION STEP PLUGIN`, and of the key if the call was for an expiry, or else `-`.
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

/** If a leader has appended commands more than this long after an entry, we assume that it had applied the entry. */
const APPLIED_AFTER_MS = 10_000

/**
 * Whether this node treats a failure as its own, and so repeats it in the replay. `member` has recorded the failure,
 * which happened in the entry at `index`.
 */
type IsOwnFailure = (member: string, index: number) => boolean

/** Tells a node how the calls of slices ended before its restart. Built from the log entries after its snapshot. */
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
   * Like `#appliedThrough`, but inferred from the commands that follow an entry, and used only for entries before
   * `#firstRecorded`. A version of Concord that writes no records stops when a slice fails, and appends no more
   * commands. So an entry counts as successful if commands follow it much later, or in a later term.
   * COMPAT(data, 1d2f6fa6)
   */
  #followedThrough = 0
  #isLossAccepted = false

  /**
   * @param self this member's id. A process that has no earlier run of its own instead passes a function, which chooses
   *   the failures of others that it adopts.
   */
  constructor(self: string | IsOwnFailure) {
    this.#isOwn = typeof self === 'string' ? (member) => member === self : self
  }

  /**
   * Collects the records in `entries`. Yields after each entry with commands, so that the caller can pause. Some
   * entries are covered by no record, but the other two arguments can show that they were applied.
   *
   * @param hasAppliedAll true if the node is the only voter and has stopped cleanly, so it has applied its whole log.
   * @param lastFailure the message with which the node last failed. It may say that the last start stopped because a
   *   call that had succeeded before failed in the replay. That failed start has removed the mark of the clean stop, so
   *   this message is how the next start knows that the entry was applied.
   */
  *read(entries: readonly Entry[], hasAppliedAll: boolean, lastFailure = ''): Generator<void, void> {
    const failedAt = Number(/^entry (\d+)/.exec(lastFailure)?.[1])
    const stoppedAt = lastFailure.endsWith(SUCCEEDED_BEFORE) ? failedAt : undefined
    // If the node last failed at one of these entries for another reason, a later term is no evidence of success. A
    // start that fails while it replays a long log may already have appended commands in a new term.
    const hasFailedInLog = stoppedAt === undefined && failedAt >= (entries[0]?.index ?? 0)
    // For each term, the time of its last entry with commands.
    const lastTimes = new Map<number, number>()
    for (const { kind, term, clusterTime } of entries)
      if (kind === 'commands') lastTimes.set(term, clusterTime)
    const lastTerm = [...lastTimes.keys()].at(-1)
    for (const entry of entries) {
      if (entry.kind !== 'commands') continue
      const { index, term, clusterTime } = entry
      if (hasAppliedAll || index === stoppedAt) this.#appliedThrough = index
      if (lastTimes.get(term)! - clusterTime > APPLIED_AFTER_MS || (term !== lastTerm && !hasFailedInLog))
        this.#followedThrough = index
      for (const record of recordsIn(entry)) this.#add(record)
      yield
    }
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
   * Whether the call failed on this node. A failure that only another member had does not count: it must not spread.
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

/** Returns the records in an entry. Returns none if the entry cannot be decoded, because applying it reports that. */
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
