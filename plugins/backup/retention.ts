/** Selects the old backups that may be deleted, and deletes them. */
import { type Clock, ConcordError } from '../../engine/plugin.ts'
import { type Catalogue, type Listed, nameOf, recentNameOf } from './catalogue.ts'
import type { BackupReport } from './methods.ts'
import type { BackupPlace, KeptFile } from './targets/place.ts'
import { isTimeout } from './targets/timeouts.ts'
import { VERIFIED_MS } from './verdicts.ts'

/** A valid backup, as far as its header and trailer show. */
export interface DatedBackup {
  readonly name: string
  /** In ms since 1970 UTC. */
  readonly createdMs: number
  /** Of the store in the backup. */
  readonly revision: number
}

export interface Retention {
  /** Number of newest backups to keep. Undefined: no such rule. */
  readonly keepCount?: number | undefined
  /** Backups younger than this many days are kept. Undefined: no such rule. */
  readonly keepDays?: number | undefined
}

const DAY_MS = 86_400_000
const MIN_READS = 4
const OVERDUE_PER_READ = 10
/** A run ends when its failed deletions have taken this long together. */
const FAILING_MS = 30_000

/**
 * The orders in which `keepCount` counts, that of the times and that of the revisions: after an error of a wall clock, the
 * times of some backups are wrong.
 */
const ordersOf = <T extends DatedBackup>(backups: readonly T[]): T[][] => [
  backups.toSorted((a, b) => b.createdMs - a.createdMs),
  backups.toSorted((a, b) => b.revision - a.revision),
]

/** Names of the backups that neither rule keeps, the newest first. The newest of all is always kept. */
export function expendable(backups: readonly DatedBackup[], rules: Retention, nowMs: number): string[] {
  const { keepCount, keepDays } = rules
  if (keepCount === undefined && keepDays === undefined) return []
  const kept = new Set(ordersOf(backups).flatMap((order) => order.slice(0, keepCount ?? 1)))
  const isYoung = ({ createdMs }: DatedBackup): boolean =>
    keepDays !== undefined && nowMs - createdMs < keepDays * DAY_MS
  return backups
    .filter((one) => !kept.has(one) && !isYoung(one))
    .toSorted((a, b) => b.createdMs - a.createdMs)
    .map(({ name }) => name)
}

/**
 * Whether retention applies to the backup: this cluster created it under this name, and it is neither known to be damaged
 * nor in an archive. A copy under another name was put there to be kept, and so was a recent backup that was uploaded again.
 */
export const isManagedBy = (cluster: string, { file, info, header, isUploaded }: Listed): boolean =>
  info.cluster === cluster &&
  info.name === (header?.isRecent === true ? recentNameOf : nameOf)(Date.parse(info.createdAt), cluster) &&
  !(header?.isRecent === true && isUploaded === true) &&
  info.problem === null &&
  file.isArchived !== true

export interface Selection {
  /** Names of the backups to delete. */
  readonly names: readonly string[]
  /** Of the backups that were read whole for this selection. */
  readonly reports: readonly BackupReport[]
}

/**
 * How many backups a scheduled run may read whole: enough to verify the kept ones twice before a verdict expires. Runs may be
 * rarer than scheduled, and verdicts may be lost, so the number also grows with the backups that wait for their deletion.
 */
const readsPerRun = (keepCount: number, intervalMs: number, overdue: number): number =>
  MIN_READS + Math.floor((2 * keepCount * intervalMs) / VERIFIED_MS + overdue / OVERDUE_PER_READ)

interface Run {
  readonly nowMs: number
  readonly signal: AbortSignal
  /** The time until the next scheduled run, which continues the work of this one. Default: this one reads all it needs. */
  readonly intervalMs?: number | undefined
}

/**
 * Applies the rules, and counts only backups that are verified. Reads nothing if there is nothing to delete. Otherwise
 * reads each backup that `keepCount` keeps and that has no recent verification, and always at least one. One that a
 * scheduled run has no read left for is neither counted nor deleted.
 *
 * Recent backups are not counted. Those that their writer has left are deleted together with a later backup.
 *
 * @throws the error of a read: no backup is deleted while the place fails.
 */
export async function selectOld(
  catalogue: Pick<Catalogue, 'verify' | 'isVerified'>,
  backups: readonly Listed[],
  rules: Retention,
  { nowMs, signal, intervalMs = Infinity }: Run,
): Promise<Selection> {
  const { keepCount = 1 } = rules
  const all = backups.map(({ file, header, info: { name, createdAt, revision } }) => {
    return {
      file,
      name,
      createdMs: Date.parse(createdAt),
      revision: revision ?? 0,
      isRecent: header?.isRecent === true,
    }
  })
  const candidates = all.filter(({ isRecent }) => !isRecent)
  const names = new Set(expendable(candidates, rules, nowMs))
  const maxReads = readsPerRun(keepCount, intervalMs, names.size)
  const reports: BackupReport[] = []
  const isIntact = async (file: KeptFile): Promise<boolean> => {
    if (reports.some(({ isValid }) => isValid) && catalogue.isVerified(file)) return true
    if (reports.length >= maxReads) return false
    signal.throwIfAborted()
    try {
      reports.push(await catalogue.verify(file, signal))
      return reports.at(-1)!.isValid
    } catch (error) {
      // The file was moved to an archive after its header was read.
      if (ConcordError.is(error) && error.code === 'NOT_READY') return false
      throw error
    }
  }
  const unusable = new Set<DatedBackup>()
  for (const order of ordersOf(candidates)) {
    let counted = 0
    for (const one of order) {
      if (counted === keepCount || names.size === 0) break
      names.delete(one.name)
      if (!unusable.has(one) && (await isIntact(one.file))) counted++
      else unusable.add(one)
    }
  }
  const deleted = candidates.filter(({ name }) => names.has(name))
  for (const { name, createdMs, revision } of all.filter(({ isRecent }) => isRecent))
    if (deleted.some((one) => one.createdMs > createdMs && one.revision >= revision)) names.add(name)
  return { names: [...names], reports }
}

interface Removal {
  /** In the order of the given names. */
  readonly removed: readonly string[]
  readonly errors: readonly unknown[]
}

/**
 * Deletes the oldest backup first, and goes on after a refusal, as by Object Lock. Ends early if the place does not answer.
 *
 * @param names the newest first.
 * @param failed the names that earlier runs could not delete, which this one updates. They come last, and take turns.
 */
export async function removeOld(
  place: BackupPlace,
  names: readonly string[],
  { clock, signal }: { readonly clock: Pick<Clock, 'monotonicMs'>; readonly signal: AbortSignal },
  failed = new Set<string>(),
): Promise<Removal> {
  const left = new Set(names)
  for (const name of failed) if (!left.has(name)) failed.delete(name)
  const errors: unknown[] = []
  let failingMs = 0
  for (const name of [...names.filter((one) => !failed.has(one)).toReversed(), ...failed]) {
    signal.throwIfAborted()
    const startedMs = clock.monotonicMs()
    failed.delete(name)
    try {
      await place.remove(name)
      left.delete(name)
    } catch (error) {
      failed.add(name)
      errors.push(error)
      failingMs += clock.monotonicMs() - startedMs
      if (isTimeout(error) || failingMs >= FAILING_MS) break
    }
  }
  return { removed: names.filter((name) => !left.has(name)), errors }
}
