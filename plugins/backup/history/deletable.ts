/**
 * Says which files at the backup destination a running cluster may delete, and which it must keep. Old files must go,
 * or the destination would fill up. But if all instances are lost, the leader of a new cluster (the "founder") decides
 * from these files which backup to restore. If the wrong file were missing, it would lose writes, or wait for an operator.
 *
 * Retention, which deletes old backups, asks `inheritedBy` and `fallbackOf`. keeper.ts asks `spentRecords`.
 * founder-rules.ts has the founder's rules, and decide.ts defines the terms "line", "fork", "mark" and "record".
 */
import { markedBy, withoutUploads } from './history.ts'
import type { Backup, Evidence, StoredRecord } from './questions.ts'
import { type DiskDescent, Lineage, descentOfDisk, stateOf } from './lineage.ts'
import { NO_BACKUP } from './marks.ts'

/**
 * Returns the names of the backups that the cluster `heir` inherits from its former clusters. Its retention counts
 * these backups, and may delete them. Backups at or before a fork are not inherited.
 */
export function inheritedBy(heir: DiskDescent, evidence: Evidence): Set<string> {
  const { backups, choices, marks } = withoutUploads(evidence)
  const lineage = new Lineage([...backups, descentOfDisk(heir)])
  const isPast = (backup: Backup): boolean => lineage.isAfter(stateOf(heir.cluster), backup)
  const names = new Set<string>()
  // `saved` is a backup of the latest cluster in the line that has any. A founder would go by that cluster.
  const [saved] = lineage
    .lineOf(heir.cluster)
    .flatMap((id) => backups.find((backup) => backup.cluster === id) ?? [])
  const isOurs = (id: string): boolean => id === heir.cluster || id === saved?.cluster
  const choice = choices.findLast(({ chosen, givenUp }) => [chosen, ...givenUp].some(isOurs))
  // Inherit nothing if an operator has given up this cluster, or that of `saved`, and has not chosen `heir`. A founder
  // then ignores the backups that were given up, and may have to restore a backup of a former cluster.
  if (choice?.givenUp.some(isOurs) === true && choice.chosen !== heir.cluster) return names
  // A former cluster may have run and stopped again, without a write, after `heir` branched off. Keep the last backup
  // of that stop. A mark names it, so a founder would wait if it were missing: see `lostEndsAfter`.
  const isAwaited = (backup: Backup): boolean =>
    backup.createdMs > (saved?.ancestry?.restoredMs ?? NO_BACKUP) &&
    backup.createdMs > (lineage.branchFrom(backup.cluster, heir.cluster)?.createdMs ?? Infinity) &&
    marks.some((mark) => markedBy(mark, [backup]) !== undefined)
  for (const cluster of heir.formerClusters ?? []) {
    const all = backups.filter((backup) => backup.cluster === cluster)
    if (all.some((backup) => !isPast(backup) && !lineage.hasPassedOver(heir.cluster, backup))) return names
    for (const backup of all) if (isPast(backup) && !isAwaited(backup)) names.add(backup.name)
  }
  const givenUp = new Set(choices.flatMap((anyChoice) => anyChoice.givenUp))
  for (const backup of backups)
    if (!givenUp.has(backup.cluster) && lineage.isDistantPast(heir.cluster, backup)) names.add(backup.name)
  return names
}

/**
 * For a cluster that an operator has given up, returns `createdMs` of the backup that retention must keep: the backup
 * that the chosen history has restored, if there is one. A founder ignores the cluster's later backups, and falls back
 * on this backup.
 */
export function fallbackOf(cluster: string, { backups, choices }: Evidence): number | undefined {
  const choice = choices.findLast(({ chosen, givenUp }) => [chosen, ...givenUp].includes(cluster))
  if (choice === undefined || choice.chosen === cluster) return undefined
  const lineage = new Lineage(backups)
  const passed = backups.filter(
    (backup) => backup.cluster === cluster && lineage.isAfter(stateOf(choice.chosen), backup),
  )
  return passed.toSorted((a, b) => b.createdMs - a.createdMs)[0]?.createdMs
}

/** The records of other clusters that can be deleted, because the record of the `running` one supersedes them. */
export function spentRecords({ records, backups }: Evidence, running: string): StoredRecord[] {
  const ours = records.find(({ cluster }) => cluster === running)
  // Keep an `empty` record while a backup of its cluster fails to say that the cluster started empty for lack of a
  // backup. COMPAT(data, 37fcb066): backups that were made by that build lack it.
  const explains = ({ kind, cluster }: StoredRecord): boolean =>
    kind === 'empty' &&
    backups.some((backup) => backup.cluster === cluster && backup.ancestry?.isUnasked !== true)
  return records.filter(
    (record) =>
      record.tag === ours?.tag &&
      record.cluster !== running &&
      record.revision <= ours.revision &&
      !explains(record),
  )
}
