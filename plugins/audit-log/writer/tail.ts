/** Reads the end of a log for its writer: the newest line, and a partial line that a crash has left after it. */
import { fstatSync, readSync } from 'node:fs'
import { type Head, START, VERSION, linkOf } from '../chain/chain.ts'
import { type LogFile, withDescriptor } from '../files.ts'

/** Minimum size of a read, in bytes. */
const STEP_BYTES = 4096
/** More than the fields that chain a line to the previous one. */
const START_BYTES = 256
const NEWLINE = 10

export interface Tail {
  /** Head of the newest valid line; `START` if there is none. */
  readonly head: Head
  /** That line. */
  readonly line: string | undefined
  /** Size of the file up to its last line end, in bytes. */
  readonly wholeBytes: number
  /** Size of the entry that was being written when the process ended, in bytes. */
  readonly tornBytes: number
}

export function tailOf({ path }: Pick<LogFile, 'path'>): Tail {
  return withDescriptor(path, 'r', (fd) => {
    const { size } = fstatSync(fd)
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
 * Whether the writer may truncate and continue the file: it has entries, or at most the beginning of its first one, or the
 * zeros that a power failure leaves. Any other file belongs to another program.
 */
export function isContinuable(file: LogFile, { head, wholeBytes, tornBytes }: Tail): boolean {
  if (head.seq > 0 || wholeBytes + tornBytes === 0) return true
  const [start = ''] = firstBytesOf(file).split('\0')
  const expected = `{"v":${VERSION},"seq":`
  return wholeBytes === 0 && expected.startsWith(start.slice(0, expected.length))
}

/** @param files oldest first; some may have no complete line. */
export function newestHead(files: readonly LogFile[]): Head {
  for (const file of files.toReversed()) {
    const { head } = tailOf(file)
    if (head.seq > 0) return head
  }
  return START
}

/** @param isAll whether the text starts at the start of a line. */
function newestIn(text: Buffer, lastEnd: number, isAll: boolean): Pick<Tail, 'head' | 'line'> | undefined {
  for (let end = lastEnd; end > 0;) {
    const begin = text.lastIndexOf(NEWLINE, end - 1)
    if (begin === -1 && !isAll) return undefined
    const line = text.toString('utf8', begin + 1, end)
    const link = linkOf(line)
    if (link !== undefined && 'seq' in link) return { head: { seq: link.seq, hash: link.hash }, line }
    end = begin
  }
  return undefined
}
