/**
 * Reads the lines of an audit log file, forwards (`linesOf`) or backwards (`linesFromEnd`). Each line is one entry.
 *
 * A file may be large, so it is read in chunks of bytes. A chunk usually ends in the middle of a line. The partial line
 * is kept in `rest`, and joined with the chunk that is read next. Only then is it decoded, so a UTF-8 character that
 * spans two chunks stays intact.
 *
 * The file itself may end in the middle of a line, for example because the node is still writing. `linesOf` reports
 * that text separately, and `linesFromEnd` skips it.
 */
import { type FileHandle, open } from 'node:fs/promises'

/** Size of a read, in bytes. */
const CHUNK_BYTES = 262_144
const NEWLINE = 10
/**
 * Limits the memory that one line can take, in bytes. No real entry is this long. If a line is longer, the reader drops
 * parts of it, and returns a text that is not a valid entry.
 */
const MAX_LINE_BYTES = 16 * 1024 * 1024

/** The lines of one chunk. */
export interface Chunk {
  readonly lines: readonly string[]
  /** The text after the last line end of the file, which is an incomplete entry. Empty except in the last chunk. */
  readonly rest: string
}

const EMPTY = Buffer.alloc(0)

/**
 * Opens a file, or returns undefined if it does not exist. That is no error, because the node may delete an old file
 * while the log is being read. Such a file is treated as having no lines.
 */
async function opened(path: string): Promise<FileHandle | undefined> {
  try {
    return await open(path, 'r')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
}

/**
 * Yields the lines of a file in their order, chunk by chunk. `end` is the offset after the last complete line so far.
 * To continue later, pass it as `from`.
 *
 * @param from offset of the first line, in bytes.
 */
export async function* linesOf(path: string, from = 0): AsyncGenerator<Chunk & { readonly end: number }> {
  const file = await opened(path)
  if (file === undefined) return
  try {
    const buffer = Buffer.allocUnsafe(CHUNK_BYTES)
    let rest: Buffer = EMPTY
    let at = from
    let end = from
    for (;;) {
      const { bytesRead } = await file.read(buffer, 0, CHUNK_BYTES, at)
      if (bytesRead === 0) break
      at += bytesRead
      const bytes = Buffer.concat([rest, buffer.subarray(0, bytesRead)])
      // The number of bytes that belong to complete lines.
      const whole = bytes.lastIndexOf(NEWLINE) + 1
      rest = bytes.subarray(whole)
      if (whole > 0) {
        end = at - rest.length
        yield { lines: linesIn(bytes.subarray(0, whole)), rest: '', end }
      }
      if (rest.length > MAX_LINE_BYTES) rest = rest.subarray(0, CHUNK_BYTES)
    }
    if (rest.length > 0) yield { lines: [], rest: rest.toString('utf8'), end }
  } finally {
    await file.close()
  }
}

/**
 * Yields the complete lines of a file from last to first, in arrays that are never empty.
 *
 * @param to the offset from which to read backwards, in bytes. Default: the end of the file.
 */
export async function* linesFromEnd(path: string, to = Infinity): AsyncGenerator<readonly string[]> {
  const file = await opened(path)
  if (file === undefined) return
  try {
    let at = Math.min(to, (await file.stat()).size)
    let rest: Buffer = EMPTY
    // True until the last line end has been found. The bytes after it are an incomplete line, and are dropped.
    let isAtEnd = true
    while (at > 0) {
      const length = Math.min(CHUNK_BYTES, at)
      const chunk = Buffer.allocUnsafe(length)
      at -= length
      await file.read(chunk, 0, length, at)
      let bytes = Buffer.concat([chunk, rest])
      if (isAtEnd) {
        bytes = bytes.subarray(0, bytes.lastIndexOf(NEWLINE) + 1)
        isAtEnd = bytes.length === 0
      }
      // Find the first line that is known to begin in `bytes`. The bytes before it are the end of a line that may begin
      // earlier in the file, so they are kept in `rest`.
      const start = at === 0 ? 0 : bytes.indexOf(NEWLINE) + 1
      // No line is known to begin in `bytes`, so keep all of it until the preceding chunk has been read.
      if (start === 0 && at > 0) rest = bytes
      else {
        if (start < bytes.length) yield linesIn(bytes.subarray(start)).reverse()
        rest = bytes.subarray(0, start)
      }
      if (rest.length > MAX_LINE_BYTES) rest = EMPTY
    }
  } finally {
    await file.close()
  }
}

/** Splits bytes that end with a line end into lines. */
function linesIn(bytes: Buffer): string[] {
  const lines = bytes.toString('utf8').split('\n')
  lines.pop()
  return lines
}
