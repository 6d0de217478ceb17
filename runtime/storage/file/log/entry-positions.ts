/** The position of each entry of the log in its segment, by which entries are read back while the node runs. */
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
  readonly salt: number
  readonly firstIndex: Index
  /** Offset of the record of each entry. */
  readonly starts: number[]
  /** An offset after the record of the last entry, and before any other entry. */
  end: number
  /** Its end was truncated: the next entry begins a new run. */
  isCut: boolean
}

export class EntryPositions {
  #runs: Run[] = []

  /** Entries are added in the order of the log. */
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
    const kept = Math.min(last.starts.length, from - last.firstIndex)
    last.end = last.starts[kept] ?? last.end
    last.starts.length = kept
    last.isCut = true
  }

  /** Forgets the entries of segments that are about to be deleted. */
  forget(paths: readonly string[]): void {
    this.#runs = this.#runs.filter(({ path }) => !paths.includes(path))
  }

  /** Implements `LogStore.readEntries`. Opens the file itself, so that it does not depend on the writer's. */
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

/** The entry whose record begins `bytes`. Throws `CORRUPTED`. */
function entryAt({ path, salt }: Run, bytes: Buffer, position: number, index: Index): Entry {
  const header = bytes.length < RECORD_HEADER_BYTES ? undefined : readRecordHeader(bytes, 0, position, salt)
  const payload = bytes.subarray(RECORD_HEADER_BYTES, recordBytes(header?.payloadBytes ?? 0))
  if (header === undefined || crc32(payload, salt) !== header.payloadCrc) {
    const problem = 'the record does not match its checksum'
    throw corrupted({ file: path, offset: position, problem, fromIndex: index })
  }
  return decodeOrRefuse(path, position, () => readEntry(new Reader(payload)))
}
