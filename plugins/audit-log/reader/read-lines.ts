/** Reads the lines of a file, from its start or from its end, in chunks. */
import { type FileHandle, open } from 'node:fs/promises'

/** Size of a read, in bytes. */
const CHUNK_BYTES = 262_144
const NEWLINE = 10
/**
 * Maximum length of a line in bytes, which no entry exceeds. Of a longer line, only parts are returned, so that it is
 * not taken for an entry.
 */
const MAX_LINE_BYTES = 16 * 1024 * 1024

/** The lines of one chunk. */
export interface Chunk {
  readonly lines: readonly string[]
  /** An incomplete entry after the last line end. Only in the last chunk. */
  readonly rest: string
}

const EMPTY = Buffer.alloc(0)

/** A file that does not exist has no lines: retention may remove it while the log is being read. */
async function opened(path: string): Promise<FileHandle | undefined> {
  try {
    return await open(path, 'r')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
}

/** @param from offset of the first line, in bytes. */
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
      const found = Buffer.concat([rest, buffer.subarray(0, bytesRead)])
      const whole = found.lastIndexOf(NEWLINE) + 1
      rest = found.subarray(whole)
      if (whole > 0) {
        end = at - rest.length
        yield { lines: linesIn(found.subarray(0, whole)), rest: '', end }
      }
      if (rest.length > MAX_LINE_BYTES) rest = rest.subarray(0, CHUNK_BYTES)
    }
    if (rest.length > 0) yield { lines: [], rest: rest.toString('utf8'), end }
  } finally {
    await file.close()
  }
}

/**
 * Newest line first, without an incomplete one.
 *
 * @param to offset at which to start, in bytes. Default: the end of the file.
 */
export async function* linesFromEnd(path: string, to = Infinity): AsyncGenerator<readonly string[]> {
  const file = await opened(path)
  if (file === undefined) return
  try {
    let at = Math.min(to, (await file.stat()).size)
    let rest: Buffer = EMPTY
    let isAtEnd = true
    while (at > 0) {
      const length = Math.min(CHUNK_BYTES, at)
      const chunk = Buffer.allocUnsafe(length)
      at -= length
      await file.read(chunk, 0, length, at)
      let found = Buffer.concat([chunk, rest])
      if (isAtEnd) {
        found = found.subarray(0, found.lastIndexOf(NEWLINE) + 1)
        isAtEnd = found.length === 0
      }
      const start = at === 0 ? 0 : found.indexOf(NEWLINE) + 1
      // The chunk contains no start of a line, so its line starts in an earlier chunk.
      if (start === 0 && at > 0) rest = found
      else {
        if (start < found.length) yield linesIn(found.subarray(start)).reverse()
        rest = found.subarray(0, start)
      }
      if (rest.length > MAX_LINE_BYTES) rest = EMPTY
    }
  } finally {
    await file.close()
  }
}

function linesIn(bytes: Buffer): string[] {
  const lines = bytes.toString('utf8').split('\n')
  lines.pop()
  return lines
}
