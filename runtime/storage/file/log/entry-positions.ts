/**
 * Lets a running node read entries of its log back from disk, for example for a follower that is far behind.
 *
 * The log is stored in files called segments, where each entry is one record (see record.ts). Records differ in length,
 * so the offset of an entry cannot be computed from its index. `EntryPositions` therefore keeps the offsets in memory.
 *
 * The offsets are grouped into runs. A run is a series of consecutive entries in one segment, which a single read can
 * fetch. A new run begins with each segment, and after each truncation, which is when Raft drops the end of the log.
 *
 * A truncation leaves the dropped records in the file. Suppose that a segment has the entries 1 to 10, and Raft
 * replaces the entries from 8 on. The file then has 1 to 7 (the first run), the old 8 to 10 (in no run), and the new
 * entries from 8 on (the second run).
 */
import { Reader } from '../../../../core/codec/bytes.ts'
import { crc32 } from '../../../../core/codec/crc32.ts'
import { readEntry } from '../../../../core/codec/entry.ts'
import type { Entry, Index } from '../../../../core/raft/types.ts'
import type { Disk } from '../disk.ts'
import { corrupted, decodeOrRefuse, storageFailed } from '../errors.ts'
import { RECORD_HEADER_BYTES, type RecordSpan, readRecordHeader, recordBytes } from './record.ts'
import type { SegmentFile } from './segment-reading.ts'

/** Consecutive entries in one segment, with no truncated ones between them. */
interface Run {
  readonly path: string
  /** The seed of the segment's checksums. */
  readonly salt: number
  readonly firstIndex: Index
  /** Offset of the record of each entry. */
  readonly starts: number[]
  /** The offset up to which a read must go to include the run's last entry. No later entry begins before it. */
  end: number
  /** The log was truncated at the end of this run, so the next entry begins a new run. */
  isCut: boolean
}

export class EntryPositions {
  #runs: Run[] = []

  /** Notes where an entry's record lies. Entries must be added in the order of the log. */
  add({ path, header }: SegmentFile, index: Index, { start, end }: RecordSpan): void {
    const last = this.#runs.at(-1)
    if (last?.path === path && !last.isCut) {
      last.starts.push(start)
      last.end = end
    } else {
      this.#runs.push({ path, salt: header.salt, firstIndex: index, starts: [start], end, isCut: false })
    }
  }

  /** Forgets the entries from `from` on. */
  truncate(from: Index): void {
    this.#runs = this.#runs.filter(({ firstIndex }) => firstIndex < from)
    const last = this.#runs.at(-1)
    if (last === undefined) return
    const keptCount = Math.min(last.starts.length, from - last.firstIndex)
    // If the run loses entries, it now ends where the first of them begins.
    last.end = last.starts[keptCount] ?? last.end
    last.starts.length = keptCount
    last.isCut = true
  }

  /** Forgets the entries of segments that are about to be deleted. */
  forget(paths: readonly string[]): void {
    this.#runs = this.#runs.filter(({ path }) => !paths.includes(path))
  }

  /**
   * Reads the entries from `from` through `through`, for `LogStore.readEntries`. It stops at the end of the run that
   * contains `from`, so it may return fewer entries. It returns none if no run contains `from`. It opens the segment
   * itself, so it does not depend on the file that the log's writer has open.
   */
  async read(disk: Disk, from: Index, through: Index): Promise<readonly Entry[]> {
    const run = this.#runs.findLast(({ firstIndex }) => firstIndex <= from)
    if (run === undefined || from >= run.firstIndex + run.starts.length) return []
    const after = through + 1 - run.firstIndex
    const starts = run.starts.slice(from - run.firstIndex, after)
    const start = starts[0]!
    try {
      const bytes = await readRange(disk, run.path, start, run.starts[after] ?? run.end)
      return starts.map((position, at) => entryAt(run, bytes.subarray(position - start), position, from + at))
    } catch (error) {
      // If the run was forgotten during the read, its entries have left the log, and the error does not matter.
      if (!this.#runs.includes(run)) return []
      throw storageFailed('read', run.path, error)
    }
  }
}

async function readRange(disk: Disk, path: string, start: number, end: number): Promise<Buffer> {
  const file = await disk.open(path, 'read')
  try {
    const buffer = Buffer.allocUnsafeSlow(end - start)
    return buffer.subarray(0, await file.read(buffer, start))
  } finally {
    await file.close()
  }
}

/**
 * Verifies and decodes the record at the start of `bytes`, which were read from `position` in the segment. Throws
 * `CORRUPTED` if the record is damaged.
 */
function entryAt({ path, salt }: Run, bytes: Buffer, position: number, index: Index): Entry {
  const header = bytes.length < RECORD_HEADER_BYTES ? undefined : readRecordHeader(bytes, 0, position, salt)
  const payload = bytes.subarray(RECORD_HEADER_BYTES, recordBytes(header?.payloadBytes ?? 0))
  if (header === undefined || crc32(payload, salt) !== header.payloadCrc) {
    const problem = 'the record does not match its checksum'
    throw corrupted({ file: path, offset: position, problem, fromIndex: index })
  }
  return decodeOrRefuse(path, position, () => readEntry(new Reader(payload)))
}
