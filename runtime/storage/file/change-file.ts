/**
 * Encodes and reads the parts of one file of the change log. The change log is the history of changes to keys, which
 * watches read. change-store.ts manages its files.
 *
 *   header | head, bytes | head, bytes | …
 *
 * The header names the file's owner: the id of the cluster, and the incarnation, which is the id of the data directory.
 * A block holds the changes between two revisions. A revision is the store's version number, which grows as keys
 * change.
 *
 * Each block is stored as a head of fixed size, followed by the block's bytes. The head has one checksum for itself and
 * one for the bytes, so a head can be read and trusted without reading the bytes.
 *
 * A crash can leave a file incomplete. The readers here therefore return undefined for a part that is incomplete or
 * damaged, and the caller decides what to do. docs/internals/disk-format.md has the exact format.
 */
import { join } from 'node:path'

import { MalformedError, Reader } from '../../../core/codec/bytes.ts'
import { crc32 } from '../../../core/codec/crc32.ts'
import type { ChangeBlock } from '../../../engine/ports.ts'
import type { Disk, DiskFile } from './disk.ts'
import { newerFormat } from './errors.ts'
import { type FileOwner, FIXED_HEADER_BYTES, encodeFileHeader, isIntact } from './file-header.ts'
import { changesDir, parseChangeFileName } from './layout.ts'

const MAGIC = Buffer.from('CNCDCHG\n', 'latin1')
const VERSION = 1
const MAX_OWNER_BYTES = 4096
export const HEAD_BYTES = 56

export const encodeHeader = (owner: FileOwner): Buffer => encodeFileHeader(MAGIC, VERSION, owner)

/**
 * Returns the owner of the file, and in `bytes` the length of the header, which is where the first block begins.
 * Returns undefined if the header is incomplete or damaged.
 *
 * @throws `UNSUPPORTED` - the file has a newer format.
 */
export async function readHeader(
  file: DiskFile,
  path: string,
): Promise<(FileOwner & { readonly bytes: number }) | undefined> {
  const fixed = await readAt(file, 0, FIXED_HEADER_BYTES)
  if (fixed === undefined || !fixed.subarray(0, 8).equals(MAGIC)) return undefined
  // The fixed part has the version at offset 8, and the length of the owner at offset 12. The checksum is not verified
  // yet, so limit the length: a damaged one must not cause a huge allocation.
  const bytes = FIXED_HEADER_BYTES + Math.min(MAX_OWNER_BYTES, fixed.readUInt32LE(12))
  const header = await readAt(file, 0, bytes)
  if (header === undefined || !isIntact(header)) return undefined
  const version = header.readUInt32LE(8)
  if (version > VERSION) throw newerFormat(path, `expected change log format ${VERSION}, found ${version}`)
  if (version !== VERSION) return undefined
  const reader = new Reader(header, FIXED_HEADER_BYTES)
  try {
    return { clusterId: reader.utf8(), incarnation: reader.utf8(), bytes }
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}

/**
 * Refuses a change log that a newer version of Concord has written in a newer format. Only the newest file is checked,
 * because that is the file which such a version would have written last.
 *
 * @param dir the data directory.
 * @throws `UNSUPPORTED`
 */
export async function checkChangeFormat(disk: Disk, dir: string): Promise<void> {
  const names = (await disk.list(changesDir(dir))) ?? []
  const newest = names.findLast((name) => parseChangeFileName(name) !== undefined)
  if (newest === undefined) return
  const path = join(changesDir(dir), newest)
  const file = await disk.open(path, 'read')
  try {
    await readHeader(file, path)
  } finally {
    await file.close()
  }
}

/**
 * Encodes the head that precedes the bytes of a block. Its fields, by offset:
 *
 * - 0: the checksum of the rest of the head.
 * - 4 and 8: the checksum and the length of `bytes`.
 * - 12: zero.
 * - 16 and 24: the store's revision before the block and after it, as doubles.
 * - 32, 40 and 48: the index, term and time of the last Raft log entry that the block covers, as doubles.
 */
export function encodeBlockHead(block: ChangeBlock, bytes: Uint8Array): Buffer {
  const head = Buffer.allocUnsafe(HEAD_BYTES)
  const { after, revision, index, term, clusterTime } = block
  head.writeUInt32LE(crc32(bytes), 4)
  head.writeUInt32LE(bytes.length, 8)
  head.writeUInt32LE(0, 12)
  for (const [at, number] of [after, revision, index, term, clusterTime].entries())
    head.writeDoubleLE(number, 16 + 8 * at)
  head.writeUInt32LE(crc32(head.subarray(4)), 0)
  return head
}

/** A block with the checksum of its bytes. */
export interface BlockHead extends ChangeBlock {
  readonly crc: number
}

/** Reads the block head at `offset`. Returns undefined if the file ends too early, or the head is damaged. */
export async function readBlockHead(file: DiskFile, offset: number): Promise<BlockHead | undefined> {
  const head = await readAt(file, offset, HEAD_BYTES)
  if (head === undefined || crc32(head.subarray(4)) !== head.readUInt32LE(0)) return undefined
  const number = (at: number): number => head.readDoubleLE(16 + 8 * at)
  return {
    after: number(0),
    revision: number(1),
    index: number(2),
    term: number(3),
    clusterTime: number(4),
    sizeBytes: head.readUInt32LE(8),
    crc: head.readUInt32LE(4),
  }
}

/** Reads the bytes of the block whose head is at `offset`. Returns undefined if they are incomplete or damaged. */
export async function readBlockBytes(
  file: DiskFile,
  offset: number,
  { sizeBytes, crc }: Pick<BlockHead, 'sizeBytes' | 'crc'>,
): Promise<Buffer | undefined> {
  const bytes = await readAt(file, offset + HEAD_BYTES, sizeBytes)
  return bytes === undefined || crc32(bytes) !== crc ? undefined : bytes
}

async function readAt(file: DiskFile, offset: number, length: number): Promise<Buffer | undefined> {
  const bytes = Buffer.allocUnsafeSlow(length)
  return (await file.read(bytes, offset)) === length ? bytes : undefined
}
