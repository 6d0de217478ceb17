/**
 * Selects the old backups that may be deleted, and deletes them from the backup destination (the "place").
 *
 * Two rules say what to keep: the newest `keepCount` backups, and those that are younger than `keepDays`. A backup
 * stays if either rule keeps it. But the newest backups may be damaged, and deleting the older ones could then leave
 * nothing to restore. So a backup counts towards `keepCount` only if it is verified, which means that the whole file
 * was read and found intact. For example, if `keepCount` is 2 and the newest of five backups is damaged, the newest
 * three stay. A successful verification is remembered for a week (`VERIFIED_MS`).
 *
 * A wrong date must not make backups look old. So the rules use the dates that the catalogue has corrected, and a jump
 * of the date adds nothing to an age (see `provenAges`).
 *
 * A "run" applies the rules once. A scheduled run is the one that follows a scheduled backup.
 *
 * The rules do not count "recent" backups, which the option `afterChangeMs` makes after keys have changed. The node
 * that makes those normally deletes them too.
 */
import { provenAges } from '../../engine/helpers/ages.ts'
import { type Clock, ConcordError } from '../../engine/plugin.ts'
import { type Catalogue, type Dated, type Listed, nameOf, recentNameOf } from './catalogue.ts'
import type { BackupReport } from './methods.ts'
import { DEFAULT_RETENTION } from './options.ts'
import type { BackupPlace, KeptFile } from './targets/place.ts'
import { isTimeout } from './targets/timeouts.ts'
import { VERIFIED_MS } from './verdicts.ts'

/** A backup that looks valid from its first and last lines. The rest of the file may not have been read. */
export interface DatedBackup {
  readonly name: string
  /** In ms since 1970 UTC. */
  readonly createdMs: number
  /** The revision that the store had when the backup was made. */
  readonly revision: number
}

/** The rules that a caller or a config states. */
export interface Retention {
  /** Number of newest backups to keep. */
  readonly keepCount?: number | undefined
  /** Backups younger than this many days are kept. */
  readonly keepDays?: number | undefined
}

/** The rules of a run, which always has both. */
type Rules = Readonly<Record<keyof Retention, number>>

/** A requested rule replaces only itself, so that the other rule still protects its backups. */
export const rulesOf = (requested: Retention, configured: Retention = {}): Rules => ({
  keepCount: requested.keepCount ?? configured.keepCount ?? DEFAULT_RETENTION.keepCount,
  keepDays: requested.keepDays ?? configured.keepDays ?? DEFAULT_RETENTION.keepDays,
})

const DAY_MS = 86_400_000
/** A scheduled run may verify at least this many backups. */
const MIN_READS = 4
/** A scheduled run may verify one more backup for every this many backups that wait to be deleted. */
const OVERDUE_PER_READ = 10
/** `removeOld` gives up when its failed deletions have taken this long in total. */
const FAILING_MS = 30_000

/**
 * Sorts the backups twice, the newest first: by time, and by revision. `keepCount` keeps the newest in both orders,
 * because some backups have a wrong time if a wall clock was wrong.
 */
const ordersOf = <T extends DatedBackup>(backups: readonly T[]): T[][] => [
  backups.toSorted((a, b) => b.createdMs - a.createdMs),
  backups.toSorted((a, b) => b.revision - a.revision),
]

/**
 * Names of the backups that neither rule keeps, the newest first. The newest of all is always kept.
 *
 * @param runningMs see `provenAges`.
 */
export function expendable(
  backups: readonly DatedBackup[],
  rules: Rules,
  nowMs: number,
  runningMs = 0,
): string[] {
  const { keepCount, keepDays } = rules
  const keptBackups = new Set(ordersOf(backups).flatMap((order) => order.slice(0, keepCount)))
  const ages = provenAges(
    backups.map(({ createdMs }) => createdMs),
    nowMs,
    runningMs,
    (keepDays * DAY_MS) / 2,
  )
  const isYoung = ({ createdMs }: DatedBackup): boolean => ages.get(createdMs)! < keepDays * DAY_MS
  return backups
    .filter((backup) => !keptBackups.has(backup) && !isYoung(backup))
    .toSorted((a, b) => b.createdMs - a.createdMs)
    .map(({ name }) => name)
}

/**
 * Whether the rules may delete the backup. All of these must hold:
 * - The cluster with the id `cluster` created it.
 * - It still has its original name. Someone who made a copy under another name wants to keep that copy.
 * - It is not a recent backup that someone has uploaded again, which also shows the wish to keep it.
 * - It is not known to be damaged, and has not been moved to archive storage (such as S3 Glacier).
 */
export const isRemovableBy = (cluster: string, { file, info, header, isUploaded }: Listed): boolean =>
  info.cluster === cluster &&
  info.name === (header?.isRecent === true ? recentNameOf : nameOf)(Date.parse(info.createdAt), cluster) &&
  !(header?.isRecent === true && isUploaded === true) &&
  info.problem === null &&
  file.isArchived !== true

export interface Selection {
  /** Names of the backups to delete. */
  readonly names: readonly string[]
  /** The results of the verifications that were made for this selection. */
  readonly reports: readonly BackupReport[]
}

/**
 * Returns how many backups one scheduled run may verify. Each verification downloads a whole file, so the limit spreads
 * this work over the runs.
 *
 * The limit is high enough to verify each kept backup twice within `VERIFIED_MS`. That may still be too little, because
 * runs can be missed and results can be lost. Old backups then pile up, so the limit also grows with `overdue`, the
 * number of backups that wait to be deleted.
 */
const readsPerRun = (keepCount: number, intervalMs: number, overdue: number): number =>
  MIN_READS + Math.floor((2 * keepCount * intervalMs) / VERIFIED_MS + overdue / OVERDUE_PER_READ)

interface Run {
  readonly nowMs: number
  /** See `provenAges`. Absent without a node. */
  readonly runningMs?: number | undefined
  readonly signal: AbortSignal
  /**
   * The time between scheduled runs. If it is given, this run verifies a limited number of backups, and leaves the rest
   * to later runs. By default, this run verifies as many as it needs.
   */
  readonly intervalMs?: number | undefined
}

/**
 * Selects the backups to delete, and counts only verified backups towards `keepCount`.
 *
 * If the rules leave nothing to delete, no file is read. Otherwise the backups that `keepCount` keeps are verified:
 * - The run reads them, the newest first, until it has found one intact.
 * - After that, it trusts the verifications of the last `VERIFIED_MS`, and reads only the backups that lack one.
 * - If a scheduled run reaches its limit of reads, an unverified backup is kept, but does not count.
 *
 * @param backups the newest first.
 * @throws the error of a read, so that no backup is deleted while the place fails.
 */
export async function selectOld(
  catalogue: Pick<Catalogue, 'verify' | 'isVerified'>,
  backups: readonly Dated[],
  rules: Rules,
  { nowMs, runningMs, signal, intervalMs = Infinity }: Run,
): Promise<Selection> {
  const { keepCount } = rules
  const all = backups.map(({ file, header, plausibleMs, info: { name, revision } }) => {
    return {
      file,
      name,
      createdMs: plausibleMs,
      revision: revision ?? 0,
      isRecent: header?.isRecent === true,
    }
  })
  const candidates = all.filter(({ isRecent }) => !isRecent)
  const names = new Set(expendable(candidates, rules, nowMs, runningMs))
  const maxReads = readsPerRun(keepCount, intervalMs, names.size)
  const reports: BackupReport[] = []
  const isIntact = async (file: KeptFile): Promise<boolean> => {
    // Rely on earlier verifications only after this run has itself found one backup intact.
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
  // In each order, walk from the newest backup on until `keepCount` intact ones are found. Every backup on the way is
  // taken off the list of names to delete, whether it is intact or not.
  const unusable = new Set<DatedBackup>()
  for (const order of ordersOf(candidates)) {
    let counted = 0
    for (const backup of order) {
      if (counted === keepCount || names.size === 0) break
      names.delete(backup.name)
      if (!unusable.has(backup) && (await isIntact(backup.file))) counted++
      else unusable.add(backup)
    }
  }
  // Also delete a recent backup if it is older than a backup that is being deleted. The node that made it has evidently
  // left it behind.
  const deleted = candidates.filter(({ name }) => names.has(name))
  for (const { name, createdMs, revision } of all.filter(({ isRecent }) => isRecent))
    if (deleted.some((backup) => backup.createdMs > createdMs && backup.revision >= revision)) names.add(name)
  return { names: [...names], reports }
}

interface Removal {
  /** In the order of the given names. */
  readonly removed: readonly string[]
  readonly errors: readonly unknown[]
}

/**
 * Deletes the named backups, the oldest first. If a deletion is refused, for example by S3 Object Lock, it goes on with
 * the next backup. It stops early after a timeout, or when the failures have taken `FAILING_MS`.
 *
 * @param names the newest first.
 * @param failed the names that earlier calls could not delete. This call updates the set. These names are tried last,
 *   so that they do not hold up the others. A name that fails again moves to the end, so that each gets tried.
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
  for (const name of [...names.filter((fileName) => !failed.has(fileName)).toReversed(), ...failed]) {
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
