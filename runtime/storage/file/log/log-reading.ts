/**
 * Reads the log for the log store: if entries are missing because a snapshot is unreadable, the error names the snapshot. Also
 * detects a log that is older than a snapshot installed from the leader.
 */
import { ConcordError } from '../../../../core/errors.ts'
import type { Index, Term } from '../../../../core/raft/types.ts'
import type { Disk } from '../disk.ts'
import { corrupted, type Damage } from '../errors.ts'
import { type Expected, type LogImage, type ReadLog, readLog } from './recovery.ts'

/**
 * Like `readLog`.
 *
 * @param unreadable snapshots that exist but cannot be read.
 * @throws `CORRUPTED` - names the first unreadable snapshot if the log does not cover its contents.
 */
export async function readLogForRecovery(
  disk: Disk,
  dir: string,
  expected: Expected,
  unreadable: readonly Damage[],
): Promise<ReadLog> {
  try {
    return await readLog(disk, dir, expected)
  } catch (error) {
    const [missed] = unreadable
    if (!ConcordError.is(error) || error.code !== 'CORRUPTED' || missed === undefined) throw error
    const problem = `${missed.problem}, and the log does not cover its contents (${error.message})`
    throw corrupted({ ...missed, problem })
  }
}

/** Whether the log is older than an installed snapshot: it ends before it, or has another term at its index. */
export function isBehind(image: LogImage, snapshotIndex: Index, snapshotTerm: Term | undefined): boolean {
  if (image.next <= snapshotIndex) return true
  const first = image.entries[0]?.index ?? image.next
  const covered = image.entries[snapshotIndex - first]
  return snapshotTerm !== undefined && covered !== undefined && covered.term !== snapshotTerm
}
