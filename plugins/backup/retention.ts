/** Selects the old backups that may be deleted. */
import { ConcordError } from '../../core/plugin.ts'
import { type Catalogue, type Listed, nameOf } from './catalogue.ts'
import type { BackupReport } from './methods.ts'
import type { KeptFile } from './targets/place.ts'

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

/**
 * The backups that `keepCount` keeps, or the newest one without that rule.
 *
 * Both orders count, that of the times and that of the revisions: after an error of a wall clock, the times of some
 * backups are wrong.
 */
function keptByCount<T extends DatedBackup>(backups: readonly T[], { keepCount = 1 }: Retention): Set<T> {
  return new Set([
    ...backups.toSorted((a, b) => b.createdMs - a.createdMs).slice(0, keepCount),
    ...backups.toSorted((a, b) => b.revision - a.revision).slice(0, keepCount),
  ])
}

/** Names of the backups that neither rule keeps, the newest first. The newest of all is always kept. */
export function expendable(backups: readonly DatedBackup[], rules: Retention, nowMs: number): string[] {
  const { keepCount, keepDays } = rules
  if (keepCount === undefined && keepDays === undefined) return []
  const kept = keptByCount(backups, rules)
  const isYoung = ({ createdMs }: DatedBackup): boolean =>
    keepDays !== undefined && nowMs - createdMs < keepDays * DAY_MS
  return backups
    .filter((one) => !kept.has(one) && !isYoung(one))
    .toSorted((a, b) => b.createdMs - a.createdMs)
    .map(({ name }) => name)
}

/**
 * Whether retention applies to the backup: this cluster created it under this name, and it is neither known to be damaged
 * nor in an archive. A copy under another name was put there to be kept.
 */
export const isManagedBy = (cluster: string, { file, info }: Listed): boolean =>
  info.cluster === cluster &&
  info.name === nameOf(Date.parse(info.createdAt)) &&
  info.problem === null &&
  file.isArchived !== true

export interface Selection {
  /** Names of the backups to delete. */
  readonly names: readonly string[]
  /** Of the backups that were read whole for this selection. */
  readonly reports: readonly BackupReport[]
}

/**
 * Applies the rules, and counts only backups that are verified. Reads nothing if there is nothing to delete. Otherwise
 * reads each backup that `keepCount` keeps and that has no recent verification, and always at least one.
 *
 * @throws the error of a read: no backup is deleted while the place fails.
 */
export async function selectOld(
  catalogue: Pick<Catalogue, 'verify' | 'isVerified'>,
  backups: readonly Listed[],
  rules: Retention,
  { nowMs, signal }: { readonly nowMs: number; readonly signal: AbortSignal },
): Promise<Selection> {
  const reports: BackupReport[] = []
  const isIntact = async (file: KeptFile): Promise<boolean> => {
    if (reports.some(({ isValid }) => isValid) && catalogue.isVerified(file)) return true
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
  let candidates = backups.map(({ file, info: { name, createdAt, revision } }) => {
    return { file, name, createdMs: Date.parse(createdAt), revision: revision ?? 0 }
  })
  for (;;) {
    const names = expendable(candidates, rules, nowMs)
    if (names.length === 0) return { names, reports }
    const unusable = new Set<DatedBackup>()
    for (const one of keptByCount(candidates, rules)) if (!(await isIntact(one.file))) unusable.add(one)
    if (unusable.size === 0) return { names, reports }
    candidates = candidates.filter((one) => !unusable.has(one))
  }
}
