/**
 * The marks of an orderly stop: small files in the place, whose names say everything. They settle who goes on, the last voter
 * with its disk or a new cluster with the last backup.
 *
 *   ended      the last voter has stored its last backup, and accepts no write before it has written `resumed`
 *   resumed    the last voter wants to go on
 *   claimed    another instance wants to found a new cluster
 *   replaced   the claim has won, for good
 *
 * Each side writes its mark and then lists the place, so at least one sees the other. If both do, the last voter gives way.
 * No decision needs a delete or an overwrite, so a write that arrives late undoes none.
 */

export type MarkKind = 'ended' | 'resumed' | 'claimed' | 'replaced'

export interface Mark {
  readonly kind: MarkKind
  readonly clusterId: string
  readonly term: number
  /** `createdMs` of the last backup; `NO_BACKUP` if the cluster had not received its first state. */
  readonly backupMs: number
}

export interface StoredMark extends Mark {
  readonly name: string
}

export const NO_BACKUP = 0
const NAME = /^concord_end_([\w-]+)\.(\d+)\.(\d+)\.[0-9a-z]+\.(ended|resumed|claimed|replaced)$/

/** @param unique digits and lower-case letters that keep two writers from using the same name. */
export const markName = ({ clusterId, term, backupMs, kind }: Mark, unique: string): string =>
  `concord_end_${[clusterId, term, backupMs, unique, kind].join('.')}`

/** Undefined unless this is the name of a mark. */
export function markNamed(name: string): StoredMark | undefined {
  const [, clusterId, term, backupMs, kind] = NAME.exec(name) ?? []
  if (clusterId === undefined) return undefined
  return { name, clusterId, term: Number(term), backupMs: Number(backupMs), kind: kind as MarkKind }
}

export const find = <T extends Mark>(marks: readonly T[], kind: MarkKind): T | undefined =>
  marks.find((mark) => mark.kind === kind)

/** Whether one of the marks says the same of the same stop. */
export const includes = (marks: readonly Mark[], { clusterId, term, kind }: Mark): boolean =>
  marks.some((mark) => mark.clusterId === clusterId && mark.term === term && mark.kind === kind)

/** False if the cluster ended before it had received its first state, and so stored no last backup. */
export const hasLastBackup = ({ backupMs }: Mark): boolean => backupMs !== NO_BACKUP

/** Whether the file has the time of the mark's last backup. A mark has that time in whole ms, and has no file name. */
export const namesFile = (mark: Mark, file: { readonly createdMs: number }): boolean =>
  mark.backupMs === Math.trunc(file.createdMs)

/** The marks of the cluster's last stop. */
export function newestOf<T extends Mark>(all: readonly T[], clusterId: string): T[] {
  const ownMarks = all.filter((mark) => mark.clusterId === clusterId)
  const newestTerm = ownMarks.reduce((highest, { term }) => Math.max(highest, term), 0)
  return ownMarks.filter(({ term }) => term === newestTerm)
}

/** The mark of an end that the last voter has not taken back. */
export const openEnd = <T extends Mark>(marks: readonly T[]): T | undefined =>
  find(marks, 'resumed') === undefined ? find(marks, 'ended') : undefined

/**
 * The marks that decide nothing any more, once the running cluster has taken back its earlier ends. `replaced` of a former
 * cluster stays, because one of its disks may return at any time.
 */
export function spentMarks(
  all: readonly StoredMark[],
  clusterId: string,
  formerClusters: readonly string[],
): StoredMark[] {
  return [clusterId, ...formerClusters].flatMap((id) => {
    const newest = newestOf(all, id)
    const keptMark = find(newest, id === clusterId ? 'resumed' : 'replaced')
    const isSpent = (mark: StoredMark): boolean =>
      keptMark === undefined
        ? !newest.includes(mark)
        : mark.kind !== keptMark.kind || mark.term < keptMark.term
    return all.filter((mark) => mark.clusterId === id && isSpent(mark))
  })
}
