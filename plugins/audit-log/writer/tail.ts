/**
 * Finds out where the audit log ends, so that the writer can continue it after a restart. Each entry is one line of
 * JSON, with a sequence number and the hash of the previous entry. So the writer needs the number and the hash of the
 * newest entry, which together are called the head. It also has to know whether a crash has left a partial line, which
 * it must cut off.
 *
 * Files can be large, so the functions here read only as much of a file's end or beginning as they need.
 */
import { fstatSync, readSync } from 'node:fs'
import { type Head, START, VERSION, linkOf } from '../chain/chain.ts'
import { type LogFile, withDescriptor } from '../files.ts'

/** Minimum size of a read, in bytes. */
const STEP_BYTES = 4096
/** How much `firstBytesOf` reads. It is enough for a line's version, sequence number and previous hash. */
const START_BYTES = 256
const NEWLINE = 10

export interface Tail {
  /** The sequence number and hash of the newest valid line. If there is none, this is `START`, whose number is 0. */
  readonly head: Head
  /** The text of the newest valid line, if there is one. */
  readonly line: string | undefined
  /** Size of the file up to its last line end, in bytes. */
  readonly wholeBytes: number
  /** Size of the partial line after the last line end, in bytes. It was being written when the process ended. */
  readonly tornBytes: number
}

/** Reads a file backwards, in growing steps, until it has found a valid line or has reached the file's beginning. */
export function tailOf({ path }: Pick<LogFile, 'path'>): Tail {
  return withDescriptor(path, 'r', (fd) => {
    const { size } = fstatSync(fd)
    // `text` holds the file's bytes from the offset `from` to the end.
    let text = Buffer.alloc(0)
    let from = size
    for (;;) {
      const end = text.lastIndexOf(NEWLINE)
      const newest = newestIn(text, end, from === 0)
      if (newest !== undefined || from === 0) {
        const wholeBytes = end === -1 ? 0 : from + end + 1
        return { head: newest?.head ?? START, line: newest?.line, wholeBytes, tornBytes: size - wholeBytes }
      }
      const before = Buffer.alloc(Math.min(STEP_BYTES + text.length, from))
      from -= before.length
      readSync(fd, before, 0, before.length, from)
      text = Buffer.concat([before, text])
    }
  })
}

export function firstBytesOf({ path }: Pick<LogFile, 'path'>): string {
  return withDescriptor(path, 'r', (fd) => {
    const bytes = Buffer.alloc(START_BYTES)
    return bytes.toString('latin1', 0, readSync(fd, bytes, 0, START_BYTES, 0))
  })
}

export function lastBytesOf({ path }: Pick<LogFile, 'path'>, count: number): Buffer {
  return withDescriptor(path, 'r', (fd) => {
    const { size } = fstatSync(fd)
    const bytes = Buffer.alloc(Math.min(count, size))
    return bytes.subarray(0, readSync(fd, bytes, 0, bytes.length, size - bytes.length))
  })
}

/**
 * Whether the writer may cut off the file's partial line and append to the file. That is allowed if:
 *
 * - The file has a valid entry, or is empty.
 * - A crash has interrupted the file's first entry. The file then has no complete line, and begins like an entry or
 *   with the zeros that a power failure can leave.
 *
 * Any other file belongs to another program.
 */
export function isContinuable(file: LogFile, { head, wholeBytes, tornBytes }: Tail): boolean {
  if (head.seq > 0 || wholeBytes + tornBytes === 0) return true
  // Compare only the text before the first zero byte. It may be as short as `{"v`, or empty.
  const [start = ''] = firstBytesOf(file).split('\0')
  const expected = `{"v":${VERSION},"seq":`
  return wholeBytes === 0 && expected.startsWith(start.slice(0, expected.length))
}

/**
 * Returns the head of the newest file that has a valid line, or `START` if no file has one.
 *
 * @param files oldest first.
 */
export function newestHead(files: readonly LogFile[]): Head {
  for (const file of files.toReversed()) {
    const { head } = tailOf(file)
    if (head.seq > 0) return head
  }
  return START
}

/**
 * Returns the last valid line in `text`, with its head, or undefined if there is none.
 *
 * @param lastEnd the position of the last newline in `text`, or -1.
 * @param isAll whether `text` is the whole file. If not, its first line may lack its beginning, and is ignored.
 */
function newestIn(text: Buffer, lastEnd: number, isAll: boolean): Pick<Tail, 'head' | 'line'> | undefined {
  for (let end = lastEnd; end > 0;) {
    const begin = text.lastIndexOf(NEWLINE, end - 1)
    if (begin === -1 && !isAll) return undefined
    const line = text.toString('utf8', begin + 1, end)
    const link = linkOf(line)
    // `linkOf` parses the fields that chain a line. Its result has no `seq` if the line has another format version.
    if (link !== undefined && 'seq' in link) return { head: { seq: link.seq, hash: link.hash }, line }
    end = begin
  }
  return undefined
}
