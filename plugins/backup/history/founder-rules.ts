/**
 * Decides what the leader of a new cluster (the "founder") begins with. It restores the head, which is the backup that
 * has all known writes. If there is no backup, it starts empty. It waits whenever the files show that either could lose
 * writes. decide.ts explains the terms.
 */
import { inShell } from '../../../core/base/hints.ts'
import { nameOf } from '../catalogue.ts'
import type { Point } from '../format/header.ts'
import { wait } from './decisions.ts'
import { emptyChoiceText, forkText } from './fork-advice.ts'
import { type Heads, type History, givesUp, headsOf, markedBy } from './history.ts'
import { type Mark, type StoredMark, hasLastBackup, namesFile } from './marks.ts'
import type { Answer, Backup, StoredRecord, Unreadable } from './questions.ts'

export function forFounder(history: History): Answer {
  const heads = headsOf(history)
  const unreadable = history.unreadable.find((file) => mayBeHead(file, heads, history))
  if (unreadable !== undefined) return wait(`${unreadable.name}: ${unreadable.problem}`)
  if (heads.kind === 'fork') return wait(forkText(heads))
  if (heads.kind === 'single') return restoreOrWait(history, heads.head)
  const obstacle = obstacleToEmptyStart(history)
  return obstacle === undefined ? { action: 'startEmpty', highest: history.highest } : wait(obstacle)
}

/**
 * Whether an unreadable file may be the backup to restore. A file that is older than a head does not count: it is normal
 * that buckets archive old files, and that keys are retired. If there is a head, a file without a time in its name does
 * not count either, because it is a renamed copy.
 */
function mayBeHead({ createdMs, hasFailed }: Unreadable, heads: Heads, { backups }: History): boolean {
  if (Number.isNaN(createdMs)) return heads.kind === 'none'
  if (heads.kind === 'none') return hasFailed || !backups.some((backup) => backup.createdMs > createdMs)
  if (heads.kind === 'single') return createdMs >= heads.head.createdMs
  return createdMs >= heads.head.createdMs && createdMs >= heads.otherHead.createdMs
}

function restoreOrWait(history: History, head: Backup): Answer {
  const loss = lossText(lostEndsAfter(head, history), [])
  if (loss !== undefined) return wait(loss)
  const { lineage, damaged, highest = head } = history
  const damagedMs = damaged.map(({ createdMs }) => createdMs).filter(Number.isFinite)
  const formerClusters = lineage.lineOf(head.cluster)
  const ancestry = lineage.ancestryAfter(head, damagedMs)
  return { action: 'restore', backup: head, formerClusters, ancestry, highest }
}

/** Returns why the cluster must not start empty: there is a trace of a backup that may belong to this cluster name. */
function obstacleToEmptyStart(history: History): string | undefined {
  const choiceText = emptyChoiceText(history)
  if (choiceText !== undefined) return choiceText

  const [damaged] = history.damaged
  if (damaged !== undefined) return `it has only damaged backups, such as ${damaged.name}: ${damaged.problem}`

  const unnamed = history.backups.find(({ clusterName }) => clusterName === undefined)
  if (unnamed !== undefined)
    return `${unnamed.name} is of an earlier version, and does not name its cluster. If it is of this one, start empty, and run \`npx --no-install concord-kv backup restore ${inShell(unnamed.name)}\``

  const [upload] = history.uploads.toSorted((a, b) => b.createdMs - a.createdMs)
  if (upload !== undefined)
    return `${upload.name} was uploaded, and no cluster of this name has made a backup here. To use it, start empty, and run \`npx --no-install concord-kv backup restore ${inShell(upload.name)}\``

  return lossText(lostEnds(history).filter(hasLastBackup), recordsOfLostBackup(history))
}

/** Describes the loss of a last backup, given the files that show the loss. Returns undefined if there are none. */
function lossText(marks: readonly StoredMark[], records: readonly StoredRecord[]): string | undefined {
  const fileNames = [...marks, ...records].map(({ name }) => name)
  if (fileNames.length === 0) return undefined
  const [mark] = marks
  const lostBackup = mark === undefined ? 'a backup' : `a later backup, ${nameOf(mark.backupMs)},`
  return `the former cluster ended with ${lostBackup} which is now damaged or missing. Its instances keep their data, perhaps in the folder before-rejoin. Put that backup back, or delete ${fileNames.join(', ')} to accept the loss`
}

/**
 * For a cluster name that has no usable backup, returns its `restored` records if a backup seems to have been lost.
 * Otherwise returns none.
 *
 * A mark that names a missing backup shows a loss. But the mark has only a cluster id, and the record that linked this
 * id to a cluster name is deleted by the next cluster. So the loss is attributed to this name if the name's highest
 * revision is in a `restored` record, which proves that the name once had a backup.
 */
function recordsOfLostBackup({ records, marks, backups, highest }: History): StoredRecord[] {
  const restored = records.filter(({ kind }) => kind === 'restored')
  const isLost = (mark: Mark): boolean => hasLastBackup(mark) && markedBy(mark, backups) === undefined
  return restored.some((record) => record === highest) && marks.some(isLost) ? restored : []
}

/** Returns the marks of the ends whose last backup is damaged or missing, and is not made up for by another backup. */
function lostEnds(history: History): StoredMark[] {
  const { lineage, ownBackups, records, marks, choice } = history
  const ownClusters = new Set([...ownBackups, ...records].flatMap(({ cluster }) => lineage.lineOf(cluster)))
  const points = ownBackups.flatMap((backup) => [backup, ...(backup.ancestry?.branches ?? [])])
  return marks.filter((mark) => {
    // A damaged backup is normally passed over. But `replaced` means that instances gave up their disks for it.
    if (isDamaged(mark, history)) return mark.kind === 'replaced'
    if (!ownClusters.has(mark.clusterId) || givesUp(choice, mark.clusterId)) return false
    return !points.some((point) => point.cluster === mark.clusterId && hasWritesOfEnd(point, mark))
  })
}

/** Returns the `lostEnds` that may have writes that `head` lacks. */
function lostEndsAfter(head: Backup, history: History): StoredMark[] {
  const foundedMs = head.ancestry?.restoredMs ?? head.ancestry?.beganMs ?? head.createdMs
  return lostEnds(history).filter((end) => {
    if (isDamaged(end, history)) return end.backupMs > head.createdMs
    if (end.clusterId === head.cluster) return hasLastBackup(end)
    // If another cluster ended before the head's cluster was founded, that founding has dealt with the loss.
    return end.backupMs > foundedMs
  })
}

const isDamaged = (end: Mark, { damaged }: History): boolean => damaged.some((file) => namesFile(end, file))

/**
 * A missing last backup is no loss if another backup of its cluster has its writes. That can be a later backup, which
 * lets retention delete the last backup, or a second attempt at the same last backup.
 */
const hasWritesOfEnd = ({ createdMs, endTerm }: Point, end: Mark): boolean =>
  createdMs >= end.backupMs || (endTerm !== undefined && endTerm >= end.term)
