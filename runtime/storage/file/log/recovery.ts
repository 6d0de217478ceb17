/**
 * Reads the log, segment by segment (segment-reading.ts), and checks it for damage.
 *
 * Only bytes that were never acknowledged may be removed: those after the last complete batch of the last segment, unless a
 * later record proves that they were already durable. Everything else is damage, and is refused with file and offset: a node
 * that starts with a gap in its log has silently lost acknowledged writes. Nothing in this file writes.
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
 * The newest contiguous segments. Segments before a gap, or before a segment without a predecessor, are leftovers of a
 * compaction or a reset that a crash interrupted, if `snapshotIndex` covers them.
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
  /** Highest index ever written, truncated or not, in the segment that is being read. */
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

export interface Expected {
  readonly clusterId: string
  readonly incarnation: string
  readonly snapshotIndex: Index
  /** The data of entries that the snapshot covers is checked and not kept: only its length is valid afterwards. */
  readonly dropsCoveredData?: boolean | undefined
  /** A log was created in this directory before. */
  readonly hasLog: boolean
  /** The run that closed the log cleanly, according to the identity: the log must then have no incomplete batch. */
  readonly closedBy: string | null
}

export interface ReadLog {
  readonly image: LogImage
  readonly positions: EntryPositions
  /** In order; new batches are appended to the last one. Empty if there is no log yet. */
  readonly segments: readonly {
    readonly file: SegmentFile
    readonly maxIndex: Index
    readonly bytes: number
  }[]
  readonly leftovers: readonly SegmentFile[]
  readonly last: { readonly end: number; readonly chain: number; readonly durable: number }
  /** The bytes from `last.end` to `usedTo` belong to a batch that was never acknowledged. */
  readonly usedTo: number
  readonly cleanStop: boolean
  /** The last complete batch is a closing mark of any run, or an idle mark: nothing was acknowledged after it. */
  readonly isMarked: boolean
}

/** Reads and checks the whole log. Rejects with `CORRUPTED` or `IDENTITY_MISMATCH`; changes nothing. */
export async function readLog(disk: Disk, dir: string, expected: Expected): Promise<ReadLog> {
  const all = await listSegments(disk, dir)
  for (const segment of all) checkOwner(segment, expected)
  const { live, leftovers } = liveSegments(all, expected.snapshotIndex)
  const keptFrom = expected.dropsCoveredData === true ? expected.snapshotIndex + 1 : 0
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
      const scan = await scanSegment(file, segment, sinkFor(segment, image, positions), keptFrom)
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
  return { image, positions, segments, leftovers, last, usedTo, cleanStop, isMarked }
}

const sinkFor = (segment: SegmentFile, image: LogImage, positions: EntryPositions): BatchSink => ({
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

function checkOwner({ path, header }: SegmentFile, { clusterId, incarnation }: Expected): void {
  const foreign = header.clusterId !== '' && header.clusterId !== clusterId
  if (!foreign && header.incarnation === incarnation) return
  const theirs = `${header.clusterId}/${header.incarnation}`
  throw new ConcordError(
    'IDENTITY_MISMATCH',
    `${path} belongs to ${theirs}, this is ${clusterId}/${incarnation}`,
    {
      details: { file: path, found: theirs, expected: `${clusterId}/${incarnation}` },
    },
  )
}

function checkStart({ path, header }: SegmentFile, next: Index): void {
  if (header.firstIndex === next) return
  const problem = `the segment begins at entry ${header.firstIndex}, the one before it ended at ${next - 1}`
  throw corrupted({ file: path, offset: 0, problem })
}

/** Checks a segment against the next one: it was completely durable before that one was created. */
function checkLink({ path }: SegmentFile, scan: SegmentScan, following: SegmentFile, next: Index): void {
  const { previous, firstIndex } = following.header
  assert(previous !== undefined, 'a segment in the middle of a log has a predecessor')
  // After the end that the next segment records there is at most a seal, which does not count.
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

/** Checks the end of the last segment. Returns the offset after the remains of an unacknowledged batch. */
async function checkEnd(
  file: DiskFile,
  segment: SegmentFile,
  scan: SegmentScan,
  next: Index,
  { closedBy }: Expected,
): Promise<number> {
  const { path } = segment
  const { mark, end, stopAt, problem } = scan
  const damage = (why: string, lastIndex?: Index): ConcordError =>
    corrupted({ file: path, offset: stopAt, problem: why, fromIndex: next, toIndex: lastIndex })
  if (end === SEGMENT_HEADER_BYTES) throw damage(problem)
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

/** The log must continue where the snapshot ends (H49). */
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
 * Like `readLog`, but if entries are missing because a snapshot is unreadable, the error names the snapshot.
 *
 * @param unreadable snapshots that exist but cannot be read.
 * @throws `CORRUPTED` - names the first unreadable snapshot if the log does not cover its contents.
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

/** Whether the log is older than an installed snapshot: it ends before it, or has another term at its index. */
export function isBehind(image: LogImage, snapshotIndex: Index, snapshotTerm: Term | undefined): boolean {
  if (image.next <= snapshotIndex) return true
  const first = image.entries[0]?.index ?? image.next
  const covered = image.entries[snapshotIndex - first]
  return snapshotTerm !== undefined && covered !== undefined && covered.term !== snapshotTerm
}
