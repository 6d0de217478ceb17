/**
 * Reads one segment, which is one file of the log, and reports how far it is intact. recovery.ts then decides what that
 * means for the log as a whole. Nothing in this file writes.
 *
 * A segment has a header, then records, and then zeros up to its fixed length (its `capacity`). A record holds one
 * item, such as a Raft entry. The records of one write form a "batch", which counts only if it is complete (record.ts).
 * A segment is read in three steps:
 *
 * 1. `listSegments` reads and checks the header.
 * 2. `scanSegment` reads batches until it meets bytes that are not a valid record. Normally these are the zeros.
 * 3. `inspectTail` examines the tail, which is everything after the last complete batch. Bytes other than zeros there
 *    are either torn, which means that a crash interrupted their write, or were damaged after they had become durable.
 *
 * To tell these two cases apart, each record's header says how much of the segment was durable (flushed to disk) when
 * the record was written. Suppose that the tail begins at offset 1000, and a record further on says that 2000 bytes
 * were durable. Then the bytes at 1000 were once safe on disk, so they are damaged and not torn.
 *
 * A "mark" is a batch that says something about the segment itself. There are two kinds: a "seal" says that another
 * segment follows, and a "closing mark" says that the node stopped cleanly or was idle.
 */
import { join } from 'node:path'

import { MalformedError, Reader } from '../../../../core/codec/bytes.ts'
import { readEntry } from '../../../../core/codec/entry.ts'
import type { Index } from '../../../../core/raft/types.ts'
import type { Disk, DiskFile } from '../disk.ts'
import { corrupted, decodeOrRefuse, inFile } from '../errors.ts'
import { parseSegmentName } from '../layout.ts'
import {
  BatchReader,
  type BatchSink,
  type Mark,
  RECORD,
  RECORD_ALIGNMENT,
  RECORD_HEADER_BYTES,
  readRecordHeader,
  recordBytes,
} from './record.ts'
import { decodeSegmentHeader, SEGMENT_HEADER_BYTES, type SegmentHeader } from './segment.ts'

/** Small enough that the records of one read are decoded in a few milliseconds. */
const READ_BYTES = 256 * 1024
const ZEROS = Buffer.alloc(READ_BYTES)

/** The path and the header of a segment. */
export interface SegmentFile {
  readonly path: string
  readonly header: SegmentHeader
}

/** The result of reading a segment. */
export interface SegmentScan {
  /**
   * The offset after the last complete batch, not counting a seal. Recovery compares this with the end that the next
   * segment's header states, and that header was written before the seal.
   */
  readonly end: number
  /** The running checksum of the records before `end`. */
  readonly chain: number
  /** The offset up to which the segment was durable when its last batch was written. */
  readonly durable: number
  /** The last complete batch, if it is a mark. */
  readonly mark: Mark | undefined
  /** The offset of the first bytes that are not a valid record. */
  readonly stopAt: number
  /** Why the scan has stopped at `stopAt`. */
  readonly problem: string
}

export interface Tail {
  /** Offset after the last byte that is not zero; the start of the tail if there is none. */
  readonly usedTo: number
  /**
   * The offset of a record whose header says that the segment was already durable beyond the start of the tail. If
   * there is such a record, the tail is damaged and not merely torn.
   */
  readonly durableProof: number | undefined
  /** Highest index of an entry in the tail, for the error message. */
  readonly lastIndex: Index | undefined
}

/** Holds one part of a file in memory, and moves forward through the file. Each move overwrites that memory. */
class Window {
  readonly #file: DiskFile
  readonly #end: number
  #memory = Buffer.allocUnsafeSlow(READ_BYTES)
  buffer: Buffer = Buffer.alloc(0)
  start = 0

  constructor(file: DiskFile, end: number) {
    this.#file = file
    this.#end = end
  }

  holds(position: number, bytes: number): boolean {
    return position >= this.start && position + bytes <= this.start + this.buffer.length
  }

  /** Moves the window to `position`. Reads `bytes` or `READ_BYTES`, whichever is more, unless the file ends first. */
  async load(position: number, bytes: number): Promise<void> {
    const wanted = Math.min(Math.max(bytes, READ_BYTES), this.#end - position)
    if (this.#memory.length < wanted) this.#memory = Buffer.allocUnsafeSlow(wanted)
    const read = await this.#file.read(this.#memory.subarray(0, wanted), position)
    this.buffer = this.#memory.subarray(0, read)
    this.start = position
  }
}

/**
 * Passes the contents of the segment's complete batches to `sink`, and stops at the first invalid record. An invalid
 * record is not an error here, because a crash can leave one. But this rejects for damage that no crash can cause, such
 * as a record that has correct checksums and cannot be decoded.
 */
export async function scanSegment(
  file: DiskFile,
  { path, header }: SegmentFile,
  sink: BatchSink,
): Promise<SegmentScan> {
  const { salt, capacity } = header
  const reader = new BatchReader(salt, SEGMENT_HEADER_BYTES, sink)
  const window = new Window(file, capacity)
  const stop = (stopAt: number, problem: string): SegmentScan => {
    const { end, chain, durable, mark } = reader
    return { end, chain, durable, mark, stopAt, problem }
  }
  let position = SEGMENT_HEADER_BYTES
  while (position + RECORD_HEADER_BYTES <= capacity) {
    if (!window.holds(position, RECORD_HEADER_BYTES)) await window.load(position, RECORD_HEADER_BYTES)
    const record = readRecordHeader(window.buffer, position - window.start, position, salt)
    if (record === undefined) return stop(position, 'this is not the header of a record')
    const bytes = recordBytes(record.payloadBytes)
    if (position + bytes > capacity) return stop(position, 'the record is longer than the file')
    if (!window.holds(position, bytes)) await window.load(position, bytes)
    const { buffer, start } = window
    const whole = decodeOrRefuse(path, position, () =>
      reader.take(record, buffer, position - start, position),
    )
    if (!whole) return stop(position, "the record's contents do not match their checksum")
    position += bytes
  }
  return stop(position, 'the segment is full')
}

/**
 * Examines the bytes from `from` to the end of the segment. Finds where the bytes other than zeros end, and looks for a
 * record which proves that the segment was durable beyond `from`.
 */
export async function inspectTail(file: DiskFile, { header }: SegmentFile, from: number): Promise<Tail> {
  let usedTo = from
  let durableProof: number | undefined
  let lastIndex: Index | undefined
  const buffer = Buffer.allocUnsafeSlow(READ_BYTES)
  // Read in pieces that overlap by the size of a record's header, so that a header on a boundary is not missed.
  for (let position = from; position < header.capacity; position += READ_BYTES - RECORD_HEADER_BYTES) {
    const wanted = Math.min(READ_BYTES, header.capacity - position)
    const piece = buffer.subarray(0, await file.read(buffer.subarray(0, wanted), position))
    if (piece.equals(ZEROS.subarray(0, piece.length))) continue
    let last = piece.length - 1
    while (piece[last] === 0) last--
    usedTo = Math.max(usedTo, position + last + 1)
    // After an invalid record, it is unknown where the next record begins. So try every offset at which one could.
    for (let at = 0; at + RECORD_HEADER_BYTES <= piece.length; at += RECORD_ALIGNMENT) {
      const record = readRecordHeader(piece, at, position + at, header.salt)
      if (record === undefined) continue
      if (record.durable > from) durableProof ??= position + at
      if (record.kind === RECORD.entry) lastIndex = indexOfEntry(piece, at) ?? lastIndex
    }
  }
  return { usedTo, durableProof, lastIndex }
}

/** Returns the index of the entry in the record at `at`, or undefined if the entry cannot be decoded. */
function indexOfEntry(piece: Buffer, at: number): Index | undefined {
  try {
    return readEntry(new Reader(piece, at + RECORD_HEADER_BYTES)).index
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}

/**
 * Returns the segments of a directory in order, or just the segment whose file name is `only`. Reads each header, and
 * checks that it agrees with the file's name and length.
 */
export async function listSegments(disk: Disk, dir: string, only?: string): Promise<SegmentFile[]> {
  const segments: SegmentFile[] = []
  for (const name of only === undefined ? ((await disk.list(dir)) ?? []) : [only]) {
    const sequence = parseSegmentName(name)
    if (sequence === undefined) continue
    const path = join(dir, name)
    const file = await disk.open(path, 'read')
    try {
      segments.push({ path, header: await readHeader(file, path, sequence) })
    } catch (error) {
      throw inFile(path, error)
    } finally {
      await file.close()
    }
  }
  return segments
}

async function readHeader(file: DiskFile, path: string, sequence: number): Promise<SegmentHeader> {
  const bytes = Buffer.alloc(SEGMENT_HEADER_BYTES)
  const read = await file.read(bytes, 0)
  const header = decodeOrRefuse(path, 0, () => decodeSegmentHeader(bytes.subarray(0, read)))
  if (header.sequence !== sequence) {
    throw corrupted({
      file: path,
      offset: 0,
      problem: `this is segment ${header.sequence} under another name`,
    })
  }
  const size = await file.size()
  if (size !== header.capacity) {
    const problem = `the file has ${size} bytes, expected ${header.capacity}`
    throw corrupted({ file: path, offset: Math.min(size, header.capacity), problem })
  }
  return header
}
