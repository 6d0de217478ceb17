/**
 * Finds out what is in a data directory and what is damaged, for `concord fsck` and `concord recover`. Opening the
 * directory as a node does would change files, and would stop at the first fatal error. This file changes nothing, and
 * continues after an error, so that one run reports as much of the damage as possible.
 *
 * `readDirectory` reads the identity (the record of which node owns the directory), the snapshots and the Raft log. It
 * also checks the format of the change log, which is the history that watches read. If the Raft log cannot be read as a
 * whole, each of its files, called segments, is read separately to show how much of it is still usable.
 */
import { join } from 'node:path'

import type { ConcordError } from '../../../core/errors.ts'
import type { Index, SnapshotMeta } from '../../../core/raft/index.ts'
import { checkChangeFormat } from './change-file.ts'
import { type Disk, nodeDisk } from './disk.ts'
import { cannotOpen, corrupted } from './errors.ts'
import { readIdentity } from './identity-files.ts'
import type { IdentityFile } from './identity.ts'
import {
  identityPath,
  isTemporary,
  logDir,
  parseSegmentName,
  parseSnapshotName,
  snapshotDir,
} from './layout.ts'
import { type Expected, LogImage, type ReadLog, readLog } from './log/recovery.ts'
import { listSegments, scanSegment } from './log/segment-reading.ts'
import { openSnapshotFile, verifySnapshot } from './snapshots/snapshot-file.ts'

export interface DirectoryContents {
  /** The contents of the identity file. Undefined if that file is missing or damaged. The log is then not read. */
  readonly content: IdentityFile | undefined
  /** The undamaged snapshots, in the order of their indexes. */
  readonly snapshots: readonly ValidSnapshot[]
  /** The Raft log. Undefined if it or the identity could not be read. */
  readonly log: ReadLog | undefined
  /**
   * If the log is damaged, this says how far each segment can be read, and so how much a repair could still use.
   * Otherwise it is empty.
   */
  readonly readable: readonly ReadableSegment[]
  /** Incomplete files; a node deletes them when it starts. */
  readonly halfWritten: readonly string[]
  /** The errors that were found, in the order of reading. For damage, `details` has the file and the offset. */
  readonly problems: readonly ConcordError[]
}

export interface ValidSnapshot {
  readonly path: string
  readonly meta: SnapshotMeta
  readonly bytes: number
}

export interface ReadableSegment {
  readonly path: string
  /** The index of the last log entry that could be read. */
  readonly lastIndex: Index
  /** The offset at which the readable part of the file ends. */
  readonly offset: number
  /** Why reading has stopped. */
  readonly problem: string
}

/** Runs one step of reading. If the step fails, records its error in `problems` and returns undefined. */
type Attempt = <R>(read: () => Promise<R>) => Promise<R | undefined>

/** Reads everything. Never rejects: errors are added to `problems`. */
export async function readDirectory(dir: string, disk: Disk = nodeDisk): Promise<DirectoryContents> {
  const problems: ConcordError[] = []
  const attempt: Attempt = async (read) => {
    try {
      return await read()
    } catch (error) {
      const problem = await cannotOpen(dir, error)
      // Skip an error that is already listed. A damaged segment can be found twice: first as part of the whole log, and
      // again when it is read by itself.
      if (problems.every(({ message }) => message !== problem.message)) problems.push(problem)
      return undefined
    }
  }
  const content = await attempt(() => identityOf(disk, dir))
  const snapshots = await validSnapshots(disk, dir, attempt)
  const newest = snapshots.at(-1)?.meta.index ?? 0
  const log = content && (await attempt(() => logOf(disk, dir, content, newest)))
  const readable =
    content === undefined || log !== undefined ? [] : await readSegmentsSeparately(disk, dir, attempt)
  await attempt(() => checkChangeFormat(disk, dir))
  const halfWritten = (await attempt(() => temporaries(disk, dir))) ?? []
  return { content, snapshots, log, readable, halfWritten, problems }
}

async function identityOf(disk: Disk, dir: string): Promise<IdentityFile> {
  const content = await readIdentity(disk, dir)
  if (content !== undefined) return content
  throw corrupted({ file: identityPath(dir), offset: 0, problem: 'the file is missing' })
}

async function validSnapshots(disk: Disk, dir: string, attempt: Attempt): Promise<ValidSnapshot[]> {
  const snapshots: ValidSnapshot[] = []
  const names = (await attempt(() => disk.list(snapshotDir(dir)))) ?? []
  for (const name of names.filter((fileName) => parseSnapshotName(fileName) !== undefined)) {
    const path = join(snapshotDir(dir), name)
    const whole = await attempt(async () => {
      const snapshot = await openSnapshotFile(disk, path)
      try {
        await verifySnapshot(snapshot)
        return { path, meta: snapshot.meta, bytes: snapshot.payloadBytes }
      } finally {
        await snapshot.file.close()
      }
    })
    if (whole !== undefined) snapshots.push(whole)
  }
  return snapshots
}

/** Reads the log that belongs to this identity. Rejects like `readLog`. */
export function logOf(
  disk: Disk,
  dir: string,
  { identity, hasLog, run }: IdentityFile,
  snapshotIndex: Index,
  options: Pick<Expected, 'dropsCoveredData' | 'mostLoadedBytes'> = {},
): Promise<ReadLog> {
  const { clusterId, incarnation } = identity
  // `run` describes the last start of the node. If the node then stopped cleanly, the end of the log must show that.
  const closedBy = run?.closed === true ? run.id : null
  return readLog(disk, logDir(dir), { clusterId, incarnation, hasLog, closedBy, snapshotIndex, ...options })
}

/** Reads each segment by itself. This is needed because reading the whole log stops at the first damage. */
async function readSegmentsSeparately(disk: Disk, dir: string, attempt: Attempt): Promise<ReadableSegment[]> {
  const segments: ReadableSegment[] = []
  for (const name of (await attempt(() => disk.list(logDir(dir)))) ?? []) {
    if (parseSegmentName(name) === undefined) continue
    const segment = await attempt(() => readOne(disk, logDir(dir), name))
    if (segment !== undefined) segments.push(segment)
  }
  return segments
}

async function readOne(disk: Disk, dir: string, name: string): Promise<ReadableSegment> {
  const [segment] = await listSegments(disk, dir, name)
  const { path, header } = segment!
  const file = await disk.open(path, 'read')
  try {
    const image = new LogImage(header.firstIndex)
    const { end, problem } = await scanSegment(file, segment!, image)
    return { path, lastIndex: image.next - 1, offset: end, problem }
  } finally {
    await file.close()
  }
}

async function temporaries(disk: Disk, dir: string): Promise<string[]> {
  const paths: string[] = []
  for (const part of [dir, logDir(dir), snapshotDir(dir)]) {
    const names = (await disk.list(part)) ?? []
    paths.push(...names.filter(isTemporary).map((name) => join(part, name)))
  }
  return paths
}
