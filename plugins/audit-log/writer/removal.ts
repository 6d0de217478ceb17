/** Helpers for the removal of old files. */
import { statSync, unlinkSync } from 'node:fs'
import { plausibleTimes, provenAges } from '../../../engine/helpers/ages.ts'
import { DAY_MS, dayStartOf, type LogFile } from '../files.ts'
import { jsonOf } from '../text.ts'
import { newestHead } from './tail.ts'

/** Size of a file in bytes; 0 if it is gone. */
export const sizeOf = ({ path }: LogFile): number => statSync(path, { throwIfNoEntry: false })?.size ?? 0

/**
 * Returns the oldest files that must go so that the others take at most `bytes`.
 *
 * @param files oldest first.
 */
export function filesBeyond(files: readonly LogFile[], bytes: number): LogFile[] {
  let total = 0
  return files.slice(0, files.findLastIndex((file) => (total += sizeOf(file)) > bytes) + 1)
}

/**
 * Returns how many of the oldest files are older than `retentionDays`. A wrong date does not age them (see `provenAges`).
 *
 * @param lastMs the time of the last entry of each file, the oldest file first.
 */
export function countExpired(lastMs: readonly number[], nowMs: number, retentionDays: number): number {
  const today = dayStartOf(nowMs)
  const days = plausibleTimes(lastMs.map(dayStartOf), today)
  const ages = provenAges(days, today, 0, retentionDays * DAY_MS)
  return days.filter((day) => ages.get(day)! > retentionDays * DAY_MS).length
}

/** The `metadata` of the entry: the names of the files, and their last entry, after which verification starts. */
export function describeRemoval(files: readonly LogFile[]): string {
  const { seq, hash } = newestHead(files)
  return jsonOf({ files: files.map(({ name }) => name), through_seq: seq, through_hash: hash })
}

/**
 * Deletes a file, or returns false if Windows refuses because it is open. `retryWhileBusy` is not used, because entries would
 * wait meanwhile, and this thread does not load core.
 */
export function unlinkUnlessBusy(path: string): boolean {
  try {
    unlinkSync(path)
    return true
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'EBUSY' || (code === 'EPERM' && process.platform === 'win32')) return false
    throw error
  }
}
