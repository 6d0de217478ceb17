/**
 * Reads the whole log, for example when a node starts, and decides whether it is intact. A node that started with a gap
 * in its log would silently lose acknowledged writes. Nothing in this file writes.
 *
 * The log is stored in numbered files called segments. A segment contains batches, each of which was one write (see
 * record.ts). segment-reading.ts reads one segment, and this file checks that the segments fit together, and that they
 * continue where the snapshot ends. A snapshot is the whole state at one entry, and "covers" the entries up to that
 * one.
 *
 * A crash can interrupt a write, and leave a torn batch after the last complete batch of the last segment. The caller
 * may remove those bytes, unless a later record proves that they had already been durable (on stable storage). Any
 * other loss of a part of the log is damage. Damage is refused with `CORRUPTED`, which names the file and the offset.
 *
 * A run lasts from one start of the node to its stop. A clean stop ends the log with a record called the closing mark,
 * and notes this in the directory's identity file. After such a stop, even a torn batch counts as damage.
 */
import { assert } from '../../../../core/base/assert.ts'
import { MalformedError } from '../../../../core/codec/bytes.ts'
import { ConcordError } from '../../../../core/errors.ts'
import type { Entry, HardState, Index, Term } from '../../../../core/raft/types.ts'
import type { Disk, DiskFile } from '../disk.ts'
import { corrupted, type Damage, inFile } from '../errors.ts'
import { segmentName } from '../layout.ts'
import { EntryPositions } from './entry-positions.ts'
import type { BatchSink } from './record.ts'
import { SEGMENT_HEADER_BYTES } from './segment.ts'
import {
  inspectTail,
  listSegments,
  scanSegment,
  type SegmentFile,
  type SegmentScan,
} from './segment-reading.ts'

/**
 * Splits the segments into the live ones, which form the log, and older leftovers. Leftovers remain if a crash
 * interrupted the deletion of old segments, after a snapshot or after a reset of the log.
 *
 * It walks back from the newest segment, and stops at a segment whose header says that the log begins there, or at a
 * gap in the numbers. For example, suppose that the segments 3, 5 and 6 exist:
 *
 * - If the snapshot covers all entries before segment 5, segment 3 is a leftover.
 * - Otherwise the missing segment 4 is still needed, and this throws `CORRUPTED`.
 */
function liveSegments(
  segments: readonly SegmentFile[],
  snapshotIndex: Index,
): { live: readonly SegmentFile[]; leftovers: readonly SegmentFile[] } {
  let first = segments.length - 1
  while (first > 0 && segments[first]!.header.previous !== undefined) {
    const { header, path } = segments[first]!
    if (segments[first - 1]!.header.sequence !== header.sequence - 1) {
      if (header.firstIndex <= snapshotIndex + 1) break
      const problem = `the previous segment, ${segmentName(header.sequence - 1)}, is missing`
      throw corrupted({
        file: path,
        offset: 0,
        problem,
        toIndex: header.firstIndex - 1,
        fromIndex: snapshotIndex + 1,
      })
    }
    first--
  }
  return { live: segments.slice(Math.max(first, 0)), leftovers: segments.slice(0, Math.max(first, 0)) }
}

/** The log in memory, built from its batches. */
export class LogImage implements BatchSink {
  hardState: HardState = { term: 0, votedFor: null }
  entries: Entry[] = []
  /** Expected index of the next entry. */
  next: Index
  /** The highest entry index in the segment that is being read. Entries that Raft has later dropped count too. */
  maxIndex: Index = 0

  constructor(next: Index) {
    this.next = next
  }

  truncate(from: Index): void {
    if (from > this.next) throw new MalformedError(`truncation at ${from}, after the end of the log`, 0)
    const first = this.entries[0]?.index ?? this.next
    this.entries.length = Math.max(0, Math.min(this.entries.length, from - first))
    this.next = from
  }

  entry(entry: Entry): void {
    if (entry.index !== this.next) {
      throw new MalformedError(`expected entry ${this.next}, found entry ${entry.index}`, 0)
    }
    this.entries.push(entry)
    this.next++
    this.maxIndex = Math.max(this.maxIndex, entry.index)
  }

  setHardState(state: HardState): void {
    this.hardState = state
  }
}

/** What the identity file and the snapshot say about the log. `readLog` checks the log against it. */
export interface Expected {
  readonly clusterId: string
  /** The id that the data directory got when it was created. */
  readonly incarnation: string
  /** The index of the last entry that the snapshot covers, or 0 without a snapshot. */
  readonly snapshotIndex: Index
  /** Leaves the entries that the snapshot covers unloaded (`Entry.unloadedBytes`). They are still read and checked. */
  readonly dropsCoveredData?: boolean | undefined
  /** If the other entries have more data than this, they stay unloaded too. Default: no limit. */
  readonly mostLoadedBytes?: number | undefined
  /** A log was created in this directory before. */
  readonly hasLog: boolean
  /**
   * The id of the last run if the identity file says that it stopped cleanly, and otherwise null. If there is an id,
   * the log must end with that run's closing mark.
   */
  readonly closedBy: string | null
}

export interface ReadLog {
  readonly image: LogImage
  readonly positions: EntryPositions
  /** The live segments, oldest first. New batches are appended to the last one. Empty if there is no log yet. */
  readonly segments: readonly {
    readonly file: SegmentFile
    readonly maxIndex: Index
    readonly bytes: number
  }[]
  /** Old segments that are no longer part of the log, and that the caller may delete. */
  readonly leftovers: readonly SegmentFile[]
  /**
   * `end` is the offset at which the complete batches of the last segment end, and `chain` is the segment's running
   * checksum there. `durable` is the offset up to which the segment was durable when the last of them was written.
   */
  readonly last: { readonly end: number; readonly chain: number; readonly durable: number }
  /** The bytes from `last.end` to `usedTo` belong to a batch that was never acknowledged. */
  readonly usedTo: number
  readonly cleanStop: boolean
  /**
   * True if the log ends with a mark, which proves that no acknowledged write was lost in a power failure. A mark says
   * that everything before it is durable. And the first batch after a mark is acknowledged only once it is durable, so
   * recovery would have found that batch. The mark may be the closing mark of any run, or an "idle mark", which is
   * stored like a closing mark when writes pause.
   */
  readonly isMarked: boolean
}

/** Reads and checks the whole log. Rejects with `CORRUPTED` or `IDENTITY_MISMATCH`; changes nothing. */
export async function readLog(disk: Disk, dir: string, expected: Expected): Promise<ReadLog> {
  const all = await listSegments(disk, dir)
  for (const segment of all) checkOwner(segment, expected)
  const { live, leftovers } = liveSegments(all, expected.snapshotIndex)
  const loader = new EntryLoader(expected)
  const image = new LogImage(live[0]?.header.firstIndex ?? 1)
  const positions = new EntryPositions()
  const segments: { file: SegmentFile; maxIndex: Index; bytes: number }[] = []
  let last = { end: 0, chain: 0, durable: 0 }
  let usedTo = 0
  let cleanStop = false
  let isMarked = false
  for (const [i, segment] of live.entries()) {
    const file = await disk.open(segment.path, 'read')
    try {
      if (i > 0) checkStart(segment, image.next)
      image.maxIndex = segment.header.firstIndex - 1
      const scan = await scanSegment(file, segment, sinkFor(segment, image, positions, loader))
      segments.push({ file: segment, maxIndex: image.maxIndex, bytes: scan.end })
      last = { end: scan.end, chain: scan.chain, durable: scan.durable }
      const following = live[i + 1]
      if (following !== undefined) {
        checkLink(segment, scan, following, image.next)
      } else {
        usedTo = await checkEnd(file, segment, scan, image.next, expected)
        cleanStop = expected.closedBy !== null
        isMarked = scan.mark?.kind === 'close'
      }
    } catch (error) {
      throw inFile(segment.path, error)
    } finally {
      await file.close()
    }
  }
  if (live.length === 0 && (expected.hasLog || expected.snapshotIndex > 0)) {
    throw corrupted({ file: dir, offset: 0, problem: 'the log is missing' })
  }
  checkGap(image, live[0], expected.snapshotIndex)
  if (loader.isOverLimit) image.entries = image.entries.map(unloaded)
  return { image, positions, segments, leftovers, last, usedTo, cleanStop, isMarked }
}

const NO_DATA = new Uint8Array(0)

const unloaded = (entry: Entry): Entry =>
  entry.data.length === 0 ? entry : { ...entry, data: NO_DATA, unloadedBytes: entry.data.length }

/** Copies the data of entries out of the buffer that they were read into, as far as `Expected` asks for it. */
class EntryLoader {
  readonly #firstIndex: Index
  #leftBytes: number

  constructor({ dropsCoveredData, snapshotIndex, mostLoadedBytes = Infinity }: Expected) {
    this.#firstIndex = dropsCoveredData === true ? snapshotIndex + 1 : 0
    this.#leftBytes = mostLoadedBytes
  }

  get isOverLimit(): boolean {
    return this.#leftBytes < 0
  }

  detach(entry: Entry): Entry {
    if (entry.index < this.#firstIndex) return unloaded(entry)
    this.#leftBytes -= entry.data.length
    return this.isOverLimit ? unloaded(entry) : { ...entry, data: Buffer.from(entry.data) }
  }
}

/** Returns a receiver for a segment's batches, which updates both the log in memory and the entries' offsets. */
const sinkFor = (
  segment: SegmentFile,
  image: LogImage,
  positions: EntryPositions,
  loader: EntryLoader,
): BatchSink => ({
  detach: (entry) => loader.detach(entry),
  truncate: (from) => {
    image.truncate(from)
    positions.truncate(from)
  },
  entry: (entry, span) => {
    image.entry(entry)
    positions.add(segment, entry.index, span)
  },
  setHardState: (state) => image.setHardState(state),
})

/** Throws `IDENTITY_MISMATCH` if the segment comes from another cluster or another data directory. */
function checkOwner({ path, header }: SegmentFile, { clusterId, incarnation }: Expected): void {
  // The cluster id is empty in a segment that was created before the node knew its cluster.
  const foreign = header.clusterId !== '' && header.clusterId !== clusterId
  if (!foreign && header.incarnation === incarnation) return
  const owner = `${header.clusterId}/${header.incarnation}`
  throw new ConcordError(
    'IDENTITY_MISMATCH',
    `${path} belongs to ${owner}, this is ${clusterId}/${incarnation}`,
    {
      details: { file: path, found: owner, expected: `${clusterId}/${incarnation}` },
    },
  )
}

/** Checks that a segment begins with `next`, the index that follows the entries of the previous segment. */
function checkStart({ path, header }: SegmentFile, next: Index): void {
  if (header.firstIndex === next) return
  const problem = `the segment begins at entry ${header.firstIndex}, the one before it ended at ${next - 1}`
  throw corrupted({ file: path, offset: 0, problem })
}

/**
 * Checks that a segment ends at the offset, and with the running checksum (`chain`), that the header of the following
 * segment states. A crash cannot explain a difference, because the segment was completely durable before the following
 * one was created.
 */
function checkLink({ path }: SegmentFile, scan: SegmentScan, following: SegmentFile, next: Index): void {
  const { previous, firstIndex } = following.header
  assert(previous !== undefined, 'a segment in the middle of a log has a predecessor')
  // The segment may end with a seal, the record which says that another segment follows. That does not disturb the
  // comparison, because neither `scan` nor `previous` counts the seal.
  if (scan.end === previous.end && scan.chain === previous.chain) return
  const offset = Math.min(scan.stopAt, previous.end)
  throw corrupted({
    file: path,
    offset,
    problem:
      scan.end < previous.end
        ? scan.problem
        : 'the segment does not match what the next one records about it',
    fromIndex: next,
    toIndex: firstIndex - 1,
  })
}

/**
 * Checks that the end of the last segment can be explained without damage. Returns the offset at which the remains of a
 * torn batch end, or `scan.end` if there are none.
 */
async function checkEnd(
  file: DiskFile,
  segment: SegmentFile,
  scan: SegmentScan,
  next: Index,
  { closedBy }: Expected,
): Promise<number> {
  const { path } = segment
  const { mark, end, stopAt, problem } = scan
  const damage = (description: string, lastIndex?: Index): ConcordError =>
    corrupted({ file: path, offset: stopAt, problem: description, fromIndex: next, toIndex: lastIndex })
  // A segment gets its name only when its first batch is durable, so that batch cannot be torn.
  if (end === SEGMENT_HEADER_BYTES) throw damage(problem)
  // A seal is written only when the next segment is durable, so a sealed segment cannot be the last one.
  if (mark?.kind === 'seal') throw damage(`the next segment, ${mark.sequence}, is missing`)
  const tail = await inspectTail(file, segment, end)
  if (tail.durableProof !== undefined) {
    throw damage(
      `${problem}, and the record at ${tail.durableProof} proves that it was durable`,
      tail.lastIndex,
    )
  }
  if (closedBy === null) return tail.usedTo
  if (mark?.kind !== 'close' || mark.runId !== closedBy) {
    throw damage('the log was closed cleanly, but its closing mark is missing', tail.lastIndex)
  }
  if (tail.usedTo > end) throw damage('there are bytes after the closing mark')
  return end
}

/** Checks that no entries are missing between the snapshot and the log (H49 in docs/internals/hazards.md). */
function checkGap({ entries, next }: LogImage, first: SegmentFile | undefined, snapshotIndex: Index): void {
  const firstIndex = entries[0]?.index ?? next
  if (firstIndex <= snapshotIndex + 1) return
  throw corrupted({
    file: first?.path ?? '',
    offset: 0,
    problem: `the log begins at entry ${firstIndex}, and the newest readable snapshot ends at ${snapshotIndex}`,
    fromIndex: snapshotIndex + 1,
    toIndex: firstIndex - 1,
  })
}

/**
 * Like `readLog`, but blames an unreadable snapshot if the log is refused with `CORRUPTED`. A node that cannot read its
 * newest snapshot falls back on an older one, and the log may not reach back that far. The error should then name the
 * snapshot, which is the file that is really damaged.
 *
 * @param unreadable snapshots that exist but cannot be read.
 * @throws `CORRUPTED` - names the first unreadable snapshot, if there is one, and includes the message about the log.
 */
export async function readLogForRecovery(
  disk: Disk,
  dir: string,
  expected: Expected,
  unreadable: readonly Damage[],
): Promise<ReadLog> {
  try {
    return await readLog(disk, dir, expected)
  } catch (error) {
    const [missed] = unreadable
    if (!ConcordError.is(error) || error.code !== 'CORRUPTED' || missed === undefined) throw error
    const problem = `${missed.problem}, and the log does not cover its contents (${error.message})`
    throw corrupted({ ...missed, problem })
  }
}

/**
 * Whether the snapshot has superseded the whole log. That is so if the log ends before the snapshot's last entry, or
 * has an entry of another term at that index. It happens if a node stops after it has stored a snapshot from the
 * leader, but before it has reset its log.
 */
export function isBehind(image: LogImage, snapshotIndex: Index, snapshotTerm: Term | undefined): boolean {
  if (image.next <= snapshotIndex) return true
  const first = image.entries[0]?.index ?? image.next
  const covered = image.entries[snapshotIndex - first]
  return snapshotTerm !== undefined && covered !== undefined && covered.term !== snapshotTerm
}
