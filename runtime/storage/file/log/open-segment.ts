/**
 * Creates, reopens, syncs and seals the open segment, in ways that are safe if the node crashes at any step. The log is
 * stored in files called segments, and the open segment is the newest one, to which log-store.ts appends.
 *
 * A new segment is made from a spare, which is a file of zeros or a new, sparse file (see space.ts). After a restart,
 * the newest segment is reopened instead. When the log moves on to the next segment, the old segment gets a seal, which
 * is a record that says that another segment follows.
 *
 * Data is durable once it is on stable storage. An `OpenSegment` tracks both how far it is written and how far it is
 * durable. A batch is the records of one write, and the chain is a running checksum over the segment's records (see
 * record.ts). The numbers H33 and H34 refer to docs/internals/hazards.md.
 */
import { join } from 'node:path'

import { Writer } from '../../../../core/codec/bytes.ts'
import type { HardState, Index } from '../../../../core/raft/types.ts'
import { isDiskFull } from '../../../../engine/helpers/disk-full.ts'
import { type Disk, type DiskFile, syncFile, writeAll } from '../disk.ts'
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
  /** The offset after the last batch. */
  end: number
  /** The running checksum of the records before `end`. */
  chain: number
  /** Everything before this offset is on stable storage. */
  durable: number
  /** True if the file may have holes for which no space is allocated, so that a write can find the disk full. */
  readonly sparse: boolean
  /** The highest entry index that was written to the segment. It starts at `header.firstIndex - 1`, and never falls. */
  maxIndex: Index
}

/** Returns what record.ts needs to know in order to encode the next batch of the segment. */
export const frameOf = ({ header, end, durable, chain }: OpenSegment): Frame => ({
  salt: header.salt,
  start: end,
  durable,
  chain,
})

/** Returns the bytes left for batches. The end of the file is reserved for a seal, or for the mark of a clean stop. */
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

/**
 * Returns the device and inode of the file at `path`, or undefined on a simulated disk. If the file is gone already,
 * returns 'deleted', which matches no file, so that a later check of the file notices the loss.
 */
const idAt = async ({ stat }: Disk, path: string): Promise<string | undefined> =>
  stat && ((await stat(path))?.id ?? 'deleted')

/**
 * Turns a spare into a segment. It writes the header and a first batch with the hard state (Raft's term and vote),
 * makes both durable, and only then renames the file. So a crash cannot leave a half-made file with a segment's name.
 *
 * With the option `durable`, the file is opened so that each write is durable without a separate fsync.
 */
export async function createSegment(
  { disk, dir, durable }: { readonly disk: Disk; readonly dir: string; readonly durable: boolean },
  spare: Spare,
  headerFields: Omit<SegmentHeader, 'capacity'>,
  hardState: HardState,
): Promise<OpenSegment> {
  const header = { ...headerFields, capacity: spare.bytes }
  const path = join(dir, segmentName(header.sequence))
  // Keep a new file open instead of opening it twice. Each file operation costs a pass of a busy event loop.
  const sparse = spare.sparse === true
  const file = await disk.open(spare.path, sparse ? 'create' : 'update', { durable, isSegment: true })
  const start = SEGMENT_HEADER_BYTES
  const writer = new Writer()
  const frame = { salt: header.salt, start, durable: start, chain: 0 }
  const chain = writeBatch(writer, frame, { entries: [], hardState })
  const head = writer.buffer.subarray(0, writer.length)
  let id: string | undefined
  try {
    if (sparse) await file.resize(spare.bytes)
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
  return { file, path, id, header, end, chain, durable: end, sparse, maxIndex }
}

/**
 * Opens the last segment for appending, after recovery.ts has read the log.
 *
 * The complete batches end at `last.end`. A crash may have left a part of another batch from there up to `usedTo`.
 * Those bytes are overwritten with zeros, and the zeros are made durable before anything is appended. Otherwise the
 * next recovery could find the remains mixed with new batches (H33).
 */
export async function reopenSegment(
  disk: Disk,
  { file: { path, header }, maxIndex }: ReadLog['segments'][number],
  { last, usedTo, cleanStop }: ReadLog,
  durable: boolean,
): Promise<OpenSegment> {
  const file = await disk.open(path, 'update', { durable, isSegment: true })
  const { end, chain } = last
  let id: string | undefined
  try {
    id = await idAt(disk, path)
    // The node may have stopped because an fsync failed. So write again what is not known to be durable.
    if (!cleanStop) await rewrite(file, last.durable, end)
    for (let at = end; at < usedTo; at += ZEROS.length) {
      await writeAll(file, ZEROS.subarray(0, Math.min(ZEROS.length, usedTo - at)), at)
    }
    await syncFile(file)
  } catch (error) {
    await file.close()
    throw inFile(path, error)
  }
  // Assume that the segment is sparse, because the file does not record whether it is.
  return { file, path, id, header, end, chain, durable: end, sparse: true, maxIndex }
}

/**
 * Reads a range of the file and writes the same bytes back, so that the next fsync really stores them. After a failed
 * fsync, the page cache may hold data that is marked as clean although it is not on the disk. A restarted node can read
 * that data, but no fsync would write it (H34).
 */
async function rewrite(file: DiskFile, from: number, to: number): Promise<void> {
  for (let at = from; at < to; at += ZEROS.length) {
    const piece = Buffer.allocUnsafe(Math.min(ZEROS.length, to - at))
    await file.read(piece, at)
    await writeAll(file, piece, at)
  }
}

/**
 * Appends the seal, which says that another segment follows. Recovery can then tell if that next segment has been lost.
 * If the disk is full, the seal is left out, and such a loss is not detected.
 */
export async function sealSegment(segment: OpenSegment): Promise<void> {
  const writer = new Writer()
  writeSeal(writer, frameOf(segment), segment.header.sequence + 1)
  try {
    await writeAll(segment.file, writer.buffer.subarray(0, writer.length), segment.end)
  } catch (error) {
    if (!isDiskFull(error)) throw error
  }
}
