/**
 * Defines the file format of a snapshot, and reads such files. A snapshot is the whole state of the store at one entry
 * of the log. It can be large, so a reader must be able to verify a part of it without reading the rest.
 *
 * The file has a header that names the entry, then blocks, and then a footer. The payload, which is the encoded state,
 * is cut into blocks of 64 KiB. A "run" is a group of consecutive blocks that are read or written in one call.
 *
 * Each block is followed by a "trailer", a checksum of the block that is seeded with the block's number. So a single
 * block can be verified, and a block in the wrong place is detected.
 *
 * A trailer cannot show whether its block belongs to this snapshot or to another. So there is also the "chain", a
 * running checksum that starts from the header's checksum and takes in every trailer. The footer stores the final value
 * of the chain, and the size of the payload. Only a reader of the whole file can check the chain.
 *
 * snapshot-writer.ts writes the file. The exact bytes are described in docs/internals/disk-format.md.
 */
import { crc32 } from '../../../../core/codec/crc32.ts'
import { Reader } from '../../../../core/codec/bytes.ts'
import { readSnapshotMeta, writeSnapshotMeta } from '../../../../core/codec/entry.ts'
import type { SnapshotMeta } from '../../../../core/raft/types.ts'
import type { Disk, DiskFile } from '../disk.ts'
import { corrupted, decodeOrRefuse, newerFormat } from '../errors.ts'
import { type FileOwner, FIXED_HEADER_BYTES, checksumIn, encodeFileHeader, isIntact } from '../file-header.ts'

/** Payload bytes in each block except the last. */
export const BLOCK_BYTES = 64 * 1024
export const TRAILER_BYTES = 4
/** Number of blocks that are read or written at once. */
export const RUN_BLOCKS = 8
/** Size of a full run with its checksums. */
export const RUN_BYTES = RUN_BLOCKS * (BLOCK_BYTES + TRAILER_BYTES)
const FOOTER_BYTES = 32
const VERSION = 1

const HEADER_MAGIC = Buffer.from('CNCDSNAP', 'latin1')
const FOOTER_MAGIC = Buffer.from('CNCDSEND', 'latin1')

export interface SnapshotFile {
  readonly file: DiskFile
  readonly path: string
  readonly meta: SnapshotMeta
  readonly owner: FileOwner
  readonly headerBytes: number
  readonly payloadBytes: number
  readonly blocks: number
  /** The chain's value before the first block (`from`), and its value after the last block (`to`). */
  readonly chain: { readonly from: number; readonly to: number }
}

export const encodeHeader = (meta: SnapshotMeta, owner: FileOwner): Buffer =>
  encodeFileHeader(HEADER_MAGIC, VERSION, owner, (writer) => writeSnapshotMeta(writer, meta))

/** Returns the first value of the chain, which is the header's checksum. This ties the blocks to their header. */
export const chainStart = checksumIn

/**
 * Computes the trailer of the block in `run[from .. to)`, and writes it directly after the block. Returns the new value
 * of the chain.
 *
 * @param block the number of the block in the file.
 */
export function sealBlock(run: Buffer, from: number, to: number, block: number, chain: number): number {
  run.writeUInt32LE(crc32(run.subarray(from, to), block), to)
  return crc32(run.subarray(to, to + TRAILER_BYTES), chain)
}

export function encodeFooter({ payloadBytes, chain }: { payloadBytes: number; chain: number }): Buffer {
  const footer = Buffer.alloc(FOOTER_BYTES)
  footer.set(FOOTER_MAGIC)
  footer.writeDoubleLE(payloadBytes, 8)
  footer.writeUInt32LE(chain, 16)
  footer.writeUInt32LE(crc32(footer.subarray(0, 28)), 28)
  return footer
}

/**
 * Opens a snapshot, and checks its header, its footer and its length, but not its blocks. The caller must close `file`.
 * Rejects with `CORRUPTED`, which names the file and the offset, or with `UNSUPPORTED` or a disk error.
 */
export async function openSnapshotFile(disk: Disk, path: string): Promise<SnapshotFile> {
  const file = await disk.open(path, 'read')
  try {
    const size = await file.size()
    const header = await readHeader(file, path, size)
    const { clusterId, incarnation, meta } = decodeOrRefuse(path, FIXED_HEADER_BYTES, () => {
      const reader = new Reader(header, FIXED_HEADER_BYTES)
      const facts = { clusterId: reader.utf8(), incarnation: reader.utf8(), meta: readSnapshotMeta(reader) }
      reader.finish()
      return facts
    })
    const { payloadBytes, chain } = await readFooter(file, path, size)
    const blocks = Math.ceil(payloadBytes / BLOCK_BYTES)
    const expected = header.length + payloadBytes + blocks * TRAILER_BYTES + FOOTER_BYTES
    if (size !== expected) {
      throw corrupted({
        file: path,
        offset: Math.min(size, expected),
        problem: `expected ${expected} bytes, found ${size}`,
      })
    }
    const owner = { clusterId, incarnation }
    const headerBytes = header.length
    return {
      file,
      path,
      meta,
      owner,
      headerBytes,
      payloadBytes,
      blocks,
      chain: { from: chainStart(header), to: chain },
    }
  } catch (error) {
    await file.close()
    throw error
  }
}

/** Returns the verified bytes of the header. Its first part has a fixed size, and gives the length of the rest. */
async function readHeader(file: DiskFile, path: string, size: number): Promise<Buffer> {
  const fixed = Buffer.alloc(FIXED_HEADER_BYTES)
  const read = await file.read(fixed, 0)
  if (read < FIXED_HEADER_BYTES || !fixed.subarray(0, 8).equals(HEADER_MAGIC)) {
    throw corrupted({ file: path, offset: 0, problem: 'not a snapshot' })
  }
  const bodyBytes = fixed.readUInt32LE(12)
  if (bodyBytes > size)
    throw corrupted({ file: path, offset: 12, problem: 'the header is longer than the file' })
  const header = Buffer.alloc(FIXED_HEADER_BYTES + bodyBytes)
  const isWhole = (await file.read(header, 0)) === header.length && isIntact(header)
  if (!isWhole) throw corrupted({ file: path, offset: 16, problem: "the header's checksum is wrong" })
  const version = header.readUInt32LE(8)
  if (version === VERSION) return header
  const problem = `expected snapshot format ${VERSION}, found ${version}`
  throw version > VERSION ? newerFormat(path, problem) : corrupted({ file: path, offset: 8, problem })
}

async function readFooter(
  file: DiskFile,
  path: string,
  size: number,
): Promise<{ payloadBytes: number; chain: number }> {
  const at = Math.max(0, size - FOOTER_BYTES)
  const footer = Buffer.alloc(FOOTER_BYTES)
  await file.read(footer, at)
  const payloadBytes = footer.readDoubleLE(8)
  const whole =
    footer.subarray(0, 8).equals(FOOTER_MAGIC) &&
    crc32(footer.subarray(0, 28)) === footer.readUInt32LE(28) &&
    Number.isSafeInteger(payloadBytes) &&
    payloadBytes >= 0
  if (!whole)
    throw corrupted({
      file: path,
      offset: at,
      problem: 'the footer is missing or damaged: the file was truncated or overwritten',
    })
  return { payloadBytes, chain: footer.readUInt32LE(16) }
}

/**
 * Returns the payload of `count` blocks from block `first` on, or of fewer if the file ends. Verifies their checksums,
 * but not the chain. Rejects with `CORRUPTED`.
 */
export async function readBlocks(snapshot: SnapshotFile, first: number, count: number): Promise<Buffer> {
  const last = Math.min(snapshot.blocks, first + count)
  const { payload } = unseal(snapshot, first, last, await readRun(snapshot, first, last), 0)
  return payload
}

/**
 * Yields the whole payload, one run at a time. While the caller uses one run, the next run is read into a second
 * buffer. The two buffers alternate, so a run is valid only until the caller requests the next one.
 *
 * Rejects with `CORRUPTED` if a block is damaged or the chain does not match. The chain is checked only after the last
 * run, so the caller must read to the end before it trusts the data.
 */
export async function* readRuns(snapshot: SnapshotFile): AsyncGenerator<Buffer, void, undefined> {
  const { blocks, chain: ends, path } = snapshot
  const endOf = (first: number): number => Math.min(blocks, first + RUN_BLOCKS)
  let [run, other] = [Buffer.allocUnsafeSlow(RUN_BYTES), Buffer.allocUnsafeSlow(RUN_BYTES)]
  let chain = ends.from
  let reading = readRun(snapshot, 0, endOf(0), run)
  try {
    for (let first = 0; first < blocks; first += RUN_BLOCKS) {
      const last = endOf(first)
      const raw = await reading
      reading = readRun(snapshot, last, endOf(last), other)
      // The read may fail before it is awaited. This handler keeps that from being an unhandled rejection.
      reading.catch(() => undefined)
      const { payload, chain: next } = unseal(snapshot, first, last, raw, chain)
      chain = next
      yield payload
      ;[run, other] = [other, run]
    }
  } finally {
    // Wait for the read that is in progress, because the caller may close the file as soon as this generator ends.
    await reading.catch(() => undefined)
  }
  if (chain === ends.to) return
  throw corrupted({ file: path, offset: 0, problem: 'the blocks do not belong to this header and footer' })
}

/** Reads every block and verifies the chain. Rejects with `CORRUPTED`. */
export async function verifySnapshot(snapshot: SnapshotFile): Promise<void> {
  for await (const run of readRuns(snapshot)) void run
}

/** Reads the blocks `[first .. last)` with their trailers, as they are stored in the file. Does not verify them. */
async function readRun(
  { file, path, headerBytes, payloadBytes }: SnapshotFile,
  first: number,
  last: number,
  into?: Buffer,
): Promise<Buffer> {
  const bytes = Math.min(payloadBytes, last * BLOCK_BYTES) - first * BLOCK_BYTES
  if (first >= last) return Buffer.alloc(0)
  const rawBytes = bytes + (last - first) * TRAILER_BYTES
  const raw = into === undefined ? Buffer.allocUnsafeSlow(rawBytes) : into.subarray(0, rawBytes)
  const start = headerBytes + first * (BLOCK_BYTES + TRAILER_BYTES)
  const read = await file.read(raw, start)
  if (read === rawBytes) return raw
  throw corrupted({ file: path, offset: start + read, problem: 'the file is cut short' })
}

/**
 * Verifies each block in `raw` against its trailer, and moves the blocks together within `raw`, so that the trailers
 * disappear. Returns the resulting payload, and the chain after these blocks.
 */
function unseal(
  { path, headerBytes, payloadBytes }: SnapshotFile,
  first: number,
  last: number,
  raw: Buffer,
  chain: number,
): { readonly payload: Buffer; readonly chain: number } {
  // `filled` is the length of the payload so far, and `at` is the offset of the next block in `raw`.
  let filled = 0
  let at = 0
  let next = chain
  for (let block = first; block < last; block++) {
    const length = Math.min(BLOCK_BYTES, payloadBytes - block * BLOCK_BYTES)
    const trailer = raw.subarray(at + length, at + length + TRAILER_BYTES)
    if (crc32(raw.subarray(at, at + length), block) !== trailer.readUInt32LE(0)) {
      throw corrupted({
        file: path,
        offset: headerBytes + first * (BLOCK_BYTES + TRAILER_BYTES) + at,
        problem: `block ${block} does not match its checksum`,
      })
    }
    next = crc32(trailer, next)
    if (filled !== at) raw.copyWithin(filled, at, at + length)
    filled += length
    at += length + TRAILER_BYTES
  }
  return { payload: raw.subarray(0, filled), chain: next }
}
