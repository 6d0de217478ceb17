/**
 * Records in the log that say in which entries the slices of a member have failed, and in which they have not; and the
 * history that a restart builds from them (slice-failure.ts).
 *
 * A record changes no state. It is encoded as a `hashes` command with index 0, which versions without records apply
 * and ignore, so writing one needs no agreement of the members. Its first pair is the member and `FROM THROUGH`; each
 * further one is `INDEX POSITION STEP PLUGIN` and the key of an expiry. COMPAT(data, 1d2f6fa6)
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
  /** The member has applied the entries with these indexes and all between them. */
  readonly from: number
  readonly through: number
  /** The calls that failed in them, except those that an earlier record of the member has. */
  readonly failures: readonly SliceCall[]
}

export const isSliceRecord = ({ index }: HashTable): boolean => index === 0

/** @param record is a slice record. */
export const hasFailures = (record: HashTable): boolean => record.hashes.length > 1

export function encodeSliceRecord(writer: Writer, { member, from, through, failures }: SliceRecord): void {
  const hashes = [[member, `${from} ${through}`] as const, ...failures.map(pairOf)]
  encodeHashes(writer, { index: 0, voters: 0, hashes })
}

/** Any other failure ends its command, so only those of expiries need their key. */
const pairOf = ({ index, position, step, plugin, key }: SliceCall): readonly [string, string] => [
  `${index} ${position} ${step} ${plugin}`,
  step === 'expire' ? key! : '-',
]

/** A leader that appends commands this long after an entry has applied that entry. */
const APPLIED_AFTER_MS = 10_000

/** Whether a failure that `member` has recorded in the entry at `index` is repeated in the replay. */
type IsOwnFailure = (member: string, index: number) => boolean

/** The history of one member, from the entries that its log has after its snapshot. */
export class RecordedHistory implements SliceHistory {
  readonly #isOwn: IsOwnFailure
  readonly #own = new Set<string>()
  readonly #ofAnyMember = new Set<string>()
  /** In order, with gaps between them. A log has a record for each second, and most continue the one before. */
  readonly #ranges: (readonly [from: number, through: number])[] = []
  #firstRecorded = Infinity
  /** All entries up to this index were applied, and the records have all their failures. */
  #appliedThrough = 0
  /**
   * The same for a log without records: versions that write none stop at a failure, and append no later commands.
   * COMPAT(data, 1d2f6fa6)
   */
  #followedThrough = 0
  #isLossAccepted = false

  /** @param self the member's id; for a process that has no earlier run, which failures of others it adopts. */
  constructor(self: string | IsOwnFailure) {
    this.#isOwn = typeof self === 'string' ? (member) => member === self : self
  }

  /**
   * Reads the records of the log, and yields after each entry. For entries without one, the arguments are evidence too.
   *
   * @param hasAppliedAll the node is the only voter, and has stopped cleanly.
   * @param lastFailure the message with which the node last failed. A start that fails removes the mark of the clean stop.
   */
  *read(entries: readonly Entry[], hasAppliedAll: boolean, lastFailure = ''): Generator<void, void> {
    const failedAt = Number(/^entry (\d+)/.exec(lastFailure)?.[1])
    const stoppedAt = lastFailure.endsWith(SUCCEEDED_BEFORE) ? failedAt : undefined
    // A start that fails while it replays a long log may already have appended commands in a new term.
    const hasFailedInLog = stoppedAt === undefined && failedAt >= (entries[0]?.index ?? 0)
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

  /** From now on a call may fail although it has succeeded before. */
  acceptLoss(): void {
    this.#isLossAccepted = true
  }

  /** Whether a record covers this entry. */
  covers(index: number): boolean {
    return this.#ranges.some(([from, through]) => from <= index && index <= through)
  }

  /** Decided only by the member's own records: a failure on another member alone must not spread. */
  hasFailed(call: SliceCall): boolean {
    return this.#own.size > 0 && this.#own.has(pairOf(call).join('\n'))
  }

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

  /** Merges the range with those that it overlaps or continues. */
  #addRange(from: number, through: number): void {
    const ranges = this.#ranges
    const start = ranges.findLastIndex(([, last]) => last < from - 1) + 1
    const end = ranges.findLastIndex(([first]) => first <= through + 1) + 1
    if (start >= end) ranges.splice(start, 0, [from, through])
    else {
      const merged = [Math.min(from, ranges[start]![0]), Math.max(through, ranges[end - 1]![1])] as const
      ranges.splice(start, end - start, merged)
    }
  }
}

/** Empty if the entry cannot be decoded; applying the entry reports that error. */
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
