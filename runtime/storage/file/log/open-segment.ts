/**
 * The segment to which the log is appended: created from a spare file, or reopened after a restart. It tracks how far it is
 * written and how far it is durable, and is sealed when the next one exists.
 */
import { join } from 'node:path'

import type { Writer } from '../../../../core/codec/bytes.ts'
import type { HardState, Index } from '../../../../core/raft/types.ts'
import { type Disk, type DiskFile, isDiskFull, syncFile, writeAll } from '../disk.ts'
import { inFile, storageFailed } from '../errors.ts'
import { segmentName } from '../layout.ts'
import { type Frame, writeBatch, writeSeal } from './record.ts'
import type { ReadLog } from './recovery.ts'
import { encodeSegmentHeader, MARK_ROOM_BYTES, SEGMENT_HEADER_BYTES, type SegmentHeader } from './segment.ts'
import type { Spare } from '../space.ts'

const ZEROS = Buffer.alloc(256 * 1024)

export interface OpenSegment {
  readonly file: DiskFile
  readonly path: string
  /** Device and inode of the file; undefined on a simulated disk. */
  readonly id: string | undefined
  readonly header: SegmentHeader
  /** Offset after the last batch, and the chain at that offset. */
  end: number
  chain: number
  /** Everything before this offset is on stable storage. */
  durable: number
  /** Not all of its space is allocated. */
  readonly sparse: boolean
  maxIndex: Index
}

/** The frame for the next record of the segment. */
export const frameOf = ({ header, end, durable, chain }: OpenSegment): Frame => ({
  salt: header.salt,
  start: end,
  durable,
  chain,
})

/** Bytes left in the segment, without the space reserved for a mark. */
export const roomIn = ({ header, end }: OpenSegment): number => header.capacity - end - MARK_ROOM_BYTES

/**
 * Makes all that was written to the segment durable. Any failure becomes `STORAGE_FAILED`, even a full disk, so that no
 * caller tries again. A second fsync could succeed without writing the data (H34 in docs/internals/hazards.md).
 */
export async function syncSegment(segment: OpenSegment): Promise<void> {
  const { end } = segment
  await syncFile(segment.file).catch((error: unknown) => {
    throw storageFailed('fsync', segment.path, error)
  })
  segment.durable = Math.max(segment.durable, end)
}

/** If the file is gone already, its id is one that no file has. */
const idAt = async ({ stat }: Disk, path: string): Promise<string | undefined> =>
  stat && ((await stat(path))?.id ?? 'deleted')

/** Turns a file of zeros into a segment: header and hard state are durable before the file gets its name. */
export async function createSegment(
  { disk, dir, durable }: { readonly disk: Disk; readonly dir: string; readonly durable: boolean },
  spare: Spare,
  given: Omit<SegmentHeader, 'capacity'>,
  hardState: HardState,
  writer: Writer,
): Promise<OpenSegment> {
  const header = { ...given, capacity: spare.bytes }
  const path = join(dir, segmentName(header.sequence))
  const file = await disk.open(spare.path, 'update', { durable })
  const start = SEGMENT_HEADER_BYTES
  writer.truncate(0)
  const frame = { salt: header.salt, start, durable: start, chain: 0 }
  const chain = writeBatch(writer, frame, { entries: [], hardState })
  const head = writer.buffer.subarray(0, writer.length)
  let id: string | undefined
  try {
    await writeAll(file, Buffer.concat([encodeSegmentHeader(header), head]), 0)
    if (!durable) await syncFile(file)
    await disk.rename(spare.path, path)
    await disk.syncDir(dir)
    id = await idAt(disk, path)
  } catch (error) {
    await file.close()
    throw error
  }
  const end = start + head.length
  const maxIndex = header.firstIndex - 1
  return { file, path, id, header, end, chain, durable: end, sparse: spare.sparse === true, maxIndex }
}

/** Opens the last segment of a log that was read, and durably overwrites its torn tail with zeros (H33). */
export async function reopenSegment(
  disk: Disk,
  { file: { path, header }, maxIndex }: ReadLog['segments'][number],
  { last, usedTo, cleanStop }: ReadLog,
  durable: boolean,
): Promise<OpenSegment> {
  const file = await disk.open(path, 'update', { durable })
  const { end, chain } = last
  let id: string | undefined
  try {
    id = await idAt(disk, path)
    if (!cleanStop) await rewrite(file, last.durable, end)
    for (let at = end; at < usedTo; at += ZEROS.length) {
      await writeAll(file, ZEROS.subarray(0, Math.min(ZEROS.length, usedTo - at)), at)
    }
    await syncFile(file)
  } catch (error) {
    await file.close()
    throw inFile(path, error)
  }
  // It may have been sparse; this is not recorded.
  return { file, path, id, header, end, chain, durable: end, sparse: true, maxIndex }
}

/**
 * Writes the existing contents again. After a failed fsync, the page cache may hold data that is not on the disk but is marked
 * as clean: it looks durable after a restart of the node, and no fsync would write it (H34).
 */
async function rewrite(file: DiskFile, from: number, to: number): Promise<void> {
  for (let at = from; at < to; at += ZEROS.length) {
    const piece = Buffer.allocUnsafe(Math.min(ZEROS.length, to - at))
    await file.read(piece, at)
    await writeAll(file, piece, at)
  }
}

/**
 * Records that another segment follows. A full disk may prevent this: the loss of that segment is then not detected.
 */
export async function sealSegment(segment: OpenSegment, writer: Writer): Promise<void> {
  writer.truncate(0)
  writeSeal(writer, frameOf(segment), segment.header.sequence + 1)
  try {
    await writeAll(segment.file, writer.buffer.subarray(0, writer.length), segment.end)
  } catch (error) {
    if (!isDiskFull(error)) throw error
  }
}
