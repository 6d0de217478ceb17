/**
 * A file of the change log: a header that identifies the owner, then blocks, each preceded by a head with its checksum.
 * Format: docs/internals/disk-format.md.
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
 * The owner of the file and the offset of its first block; undefined if the header is incomplete or damaged.
 *
 * @throws `UNSUPPORTED` - the file has a newer format.
 */
export async function readHeader(
  file: DiskFile,
  path: string,
): Promise<(FileOwner & { readonly bytes: number }) | undefined> {
  const fixed = await readAt(file, 0, FIXED_HEADER_BYTES)
  if (fixed === undefined || !fixed.subarray(0, 8).equals(MAGIC)) return undefined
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
 * Reads the header of the newest file of the change log, which a newer version would have written last.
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

/** The head that precedes the bytes of a block. */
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

/** The head at an offset; undefined if there is none or it is damaged. */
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

/** The bytes after a head; undefined if they do not match their checksum. */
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
