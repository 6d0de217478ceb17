/**
 * The files of the log: `audit_2026-01-31.jsonl`, then `audit_2026-01-31_2.jsonl` for the second file of that day
 * (UTC). Files are never renamed, so that log shippers can follow them.
 */
import { closeSync, openSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'

/** One file of the log. */
export interface LogFile {
  readonly name: string
  readonly path: string
  /**
   * UTC date, such as `2026-01-31`. No entry of the file is later. But its entries may be much earlier: names never go
   * back, so after a wrong date the files are named after that date.
   */
  readonly day: string
  /** Number of the file within its day, from 1. */
  readonly number: number
}

const NAME = /^audit_(\d{4}-\d{2}-\d{2})(?:_(\d{1,9}))?\.jsonl$/
export const DAY_MS = 86_400_000

export const dayOf = (ms: number): string => new Date(ms).toISOString().slice(0, 10)

/** Start of the day of this time, in milliseconds since 1970. */
export const dayStartOf = (ms: number): number => Math.floor(ms / DAY_MS) * DAY_MS

/** Start of the next day, in milliseconds since 1970. */
export const endOf = (day: string): number => Date.parse(day) + DAY_MS

export function fileOf(dir: string, day: string, number: number): LogFile {
  const name = `audit_${day}${number === 1 ? '' : `_${number}`}.jsonl`
  return { name, path: join(dir, name), day, number }
}

/** The log files among these names, oldest first. */
export function logFiles(dir: string, names: readonly string[]): LogFile[] {
  return names
    .flatMap((name) => {
      const match = NAME.exec(name)
      return match === null
        ? []
        : [{ ...fileOf(dir, match[1]!, Number(match[2] ?? 1)), name, path: join(dir, name) }]
    })
    .sort(compare)
}

const compare = (a: LogFile, b: LogFile): number =>
  a.day === b.day ? a.number - b.number : a.day < b.day ? -1 : 1

/** The first file that is newer than `file`, which may have been removed already. */
export const fileAfter = (files: readonly LogFile[], file: LogFile): LogFile | undefined =>
  files.find((candidate) => compare(candidate, file) > 0)

/** The log files in a directory, oldest first; none if there is no such directory. */
export async function listFiles(dir: string): Promise<LogFile[]> {
  try {
    return logFiles(dir, await readdir(dir))
  } catch (error) {
    if (isMissing(error)) return []
    throw error
  }
}

export const isMissing = (error: unknown): boolean =>
  ['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')

/** Opens a file or a directory, calls `use` with its descriptor, and closes it even if `use` throws. */
export function withDescriptor<R>(path: string, flags: 'r' | 'r+', use: (fd: number) => R): R {
  const fd = openSync(path, flags)
  try {
    return use(fd)
  } finally {
    closeSync(fd)
  }
}
