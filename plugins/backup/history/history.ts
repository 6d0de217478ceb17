/**
 * Sorts out the files at the backup destination for one cluster name, and finds the "head": the backup that a new
 * cluster of this name would restore.
 *
 * Not every file counts. Clusters of other names may share the destination, an uploaded file may come from another
 * deployment, and an operator may have given up one side of a fork. `Lineage` compares the backups that remain, in
 * three ways. Each includes the one before it:
 *
 *   isAfter(x, y)      The history of x has passed through y.
 *   contains(x, y)     x has every write of y. Also true if y's cluster wrote nothing after a restore that x is after.
 *   supersedes(x, y)   A cluster may go on from x. Also true if y's loss is accepted, as when y was damaged.
 *
 * So the rules use `contains` before a node gives up its disk, and `supersedes` to find out whether there is a fork.
 */
import { type DiskDescent, Lineage, MAX_LISTED, descentOfDisk, stateOf } from './lineage.ts'
import { type Mark, namesFile } from './marks.ts'
import type { Backup, Choice, Damaged, Evidence, Reached, StoredRecord } from './questions.ts'
import { tagOf } from './records.ts'

/** The evidence without uploads, and with only the `records` of one cluster name. */
export interface History extends Evidence {
  readonly lineage: Lineage
  /** The backups of this cluster name, the highest revision first. */
  readonly ownBackups: readonly Backup[]
  /** The entries of `ownBackups` that no operator has given up. */
  readonly countedBackups: readonly Backup[]
  /** The operator's choice that is in force. */
  readonly choice: Choice | undefined
  /** The uploaded backups of this cluster name, which the other fields leave out. */
  readonly uploads: readonly Backup[]
  /** The backup or record with the highest revision. */
  readonly highest: Reached | undefined
}

/** At a fork, each of the two heads has writes that the other lacks. */
export type Heads =
  | { readonly kind: 'none' }
  | { readonly kind: 'single'; readonly head: Backup }
  | { readonly kind: 'fork'; readonly head: Backup; readonly otherHead: Backup }

/** @param disk the data of the node that asks, if it has any. */
export function historyOf(listing: Evidence, clusterName: string | undefined, disk?: DiskDescent): History {
  const evidence = withoutUploads(listing)
  const hasName = (backup: Backup): boolean => backup.clusterName === clusterName
  const uploads = listing.backups.filter((backup) => hasName(backup) && !isEvidence(backup, listing))
  const tag = tagOf(clusterName)
  const records = listing.records.filter((record) => record.tag === tag)

  // Select the backups by cluster id, because those of an earlier version have no cluster name.
  // COMPAT(data, a02cb9ec)
  const clusters = new Set(evidence.backups.filter(hasName).map(({ cluster }) => cluster))
  if (disk !== undefined) clusters.add(disk.cluster)
  const ownBackups = evidence.backups
    .filter(({ cluster }) => clusters.has(cluster))
    .toSorted((a, b) => b.revision - a.revision || b.clusterTime - a.clusterTime || b.createdMs - a.createdMs)
  const [highest] = [...ownBackups, ...records].toSorted((a, b) => b.revision - a.revision)

  const descents = disk === undefined ? ownBackups : [...ownBackups, descentOfDisk(disk)]
  const lineage = new Lineage(descents, clustersThatFoundNoBackup(records))
  const choice = choiceInForce(evidence, clusters, lineage)
  // A backup of a cluster that is given up still counts if the chosen cluster comes after it.
  const isGivenUp = (backup: Backup): boolean =>
    choice?.givenUp.includes(backup.cluster) === true && !lineage.isAfter(stateOf(choice.chosen), backup)
  const countedBackups = ownBackups.filter((backup) => !isGivenUp(backup))
  return { ...evidence, records, lineage, ownBackups, countedBackups, choice, uploads, highest }
}

export const withoutUploads = (listing: Evidence): Evidence => ({
  ...listing,
  backups: listing.backups.filter((backup) => isEvidence(backup, listing)),
  damaged: listing.damaged.filter((backup) => isEvidence(backup, listing)),
  unreadable: listing.unreadable.filter((file) => isEvidence(file, listing)),
})

/**
 * An uploaded file counts only if a mark names it, or a record names its cluster. In that case an operator has put back
 * a backup that belongs here.
 */
const isEvidence = (file: Backup | Damaged, { marks, records }: Evidence): boolean =>
  file.isUploaded !== true ||
  marks.some((mark) => namesFile(mark, file)) ||
  ('cluster' in file && records.some(({ cluster }) => cluster === file.cluster))

/**
 * The clusters that started empty only because they found no backup. All records of a cluster must say so. It has
 * several if a leader failed after writing a record, and the next leader decided otherwise.
 */
function clustersThatFoundNoBackup(records: readonly StoredRecord[]): string[] {
  return [...Map.groupBy(records, ({ cluster }) => cluster)]
    .filter(([, clusterRecords]) => clusterRecords.every(({ kind }) => kind === 'empty'))
    .map(([cluster]) => cluster)
}

/**
 * Returns the last choice that concerns one of these cluster `ids`. That choice applies only if something is left of the
 * chosen cluster: a backup, the disk, or a cluster that continues it.
 */
function choiceInForce({ choices }: Evidence, ids: Set<string>, lineage: Lineage): Choice | undefined {
  const choice = choices.findLast(({ chosen, givenUp }) => [chosen, ...givenUp].some((id) => ids.has(id)))
  if (choice === undefined) return undefined
  const lines = [...ids].map((cluster) => lineage.lineOf(cluster))
  if (lines.some((line) => line.includes(choice.chosen))) return choice
  // A line lists only `MAX_LISTED` former clusters. After that many foundings, the chosen line names neither side of
  // the choice any more, but the choice still applies.
  const isOutlived = lines.some((line) => line.length > MAX_LISTED && !line.some((id) => givesUp(choice, id)))
  return isOutlived ? choice : undefined
}

export const givesUp = (choice: Choice | undefined, cluster: string): boolean =>
  choice !== undefined && choice.givenUp.includes(cluster)

/** Finds the last backup that a mark names. */
export const markedBy = (mark: Mark, backups: readonly Backup[]): Backup | undefined =>
  backups.find((backup) => backup.cluster === mark.clusterId && namesFile(mark, backup))

/** Finds the heads among the "tips". A tip is the newest usable backup of one cluster. */
export function headsOf({ lineage, countedBackups, damaged }: History): Heads {
  const usable = countedBackups.filter(({ name }) => !damaged.some((backup) => backup.name === name))
  const tips = [...Map.groupBy(usable, ({ cluster }) => cluster).values()].map(newestBackupOf)

  // Prefer a tip that really has all writes. `supersedes` also accepts a tip whose line has passed over a damaged
  // backup, but that backup may have been repaired since.
  const containsAll = (tip: Backup): boolean => usable.every((backup) => lineage.contains(tip, backup))
  const supersedesAll = (tip: Backup): boolean => usable.every((backup) => lineage.supersedes(tip, backup))
  const winner = tips.find(containsAll) ?? tips.find(supersedesAll)
  if (winner !== undefined) return { kind: 'single', head: winner }

  const head = leadingTip(tips, lineage)
  if (head === undefined) return { kind: 'none' }
  const lacked = usable.filter((backup) => !lineage.supersedes(head, backup))
  const rivals = tips.filter((tip) => tip !== head && lacked.some(({ cluster }) => cluster === tip.cluster))
  const otherHead = leadingTip(rivals, lineage)
  return otherHead === undefined ? { kind: 'single', head } : { kind: 'fork', head, otherHead }
}

const newestBackupOf = (backups: readonly Backup[]): Backup =>
  backups.reduce((newest, backup) => (backup.clusterTime > newest.clusterTime ? backup : newest))

/** Returns the first tip that no other tip beats. If all are beaten, returns the first tip. */
function leadingTip(tips: readonly Backup[], lineage: Lineage): Backup | undefined {
  const beats = (rival: Backup, tip: Backup): boolean => {
    if (rival === tip || !lineage.supersedes(rival, tip)) return false
    const isTie = lineage.supersedes(tip, rival)
    return !isTie || tips.indexOf(rival) < tips.indexOf(tip)
  }
  return tips.find((tip) => !tips.some((rival) => beats(rival, tip))) ?? tips[0]
}
