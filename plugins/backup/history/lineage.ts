/**
 * Works out whether one state of the data has all the writes of another, even if they belong to different clusters.
 * Concord needs this to pick the backup to restore, and to notice when that would lose writes.
 *
 * When a cluster is lost, a new cluster with a new id is created ("founded"), and restores a backup. The new cluster
 * then "continues" the old one, and the restored backup is its "branch". A cluster together with the former clusters
 * that it continues is its "line". Here, cluster A made the backups a1 to a3, and cluster B restored a2 and made b1:
 *
 *   A ── a1 ── a2 ── a3
 *              └── B ── b1
 *
 * B's line is [B, A], and its branch is a2. If both clusters wrote after a2, then a3 and b1 are a fork: each has writes
 * that the other lacks. There is no fork if B has written nothing, because b1 then holds the same data as a2.
 *
 * A "late upload" is no fork either. If A was killed while it uploaded a3, that file may appear only after B has
 * restored a2. The writes in a3 then count as lost, like any writes of A that were in no backup.
 *
 * Writes are "given up" if their loss is accepted, for example because their backup was damaged. A backup whose writes
 * are given up does not stop a cluster from going on without them (`supersedes`).
 *
 * A `Point` identifies one state, such as a backup, by its cluster, its times and its revision (the store's write
 * counter). A `Descent` has a cluster's line (`formerClusters`) and the branches of that line (`ancestry`), as recorded
 * in a backup's header or on a node's disk. `Lineage` is built from the known descents, and then compares points.
 */
import type { Ancestry, Header, Point } from '../format/header.ts'

/** Maximum length of the lists of former clusters, branches and damaged backups. The oldest entries drop out. */
export const MAX_LISTED = 100
/**
 * A backup counts as a late upload only if it was started at most this long before the restore. An older backup must
 * have been missing for another reason.
 */
const LATE_UPLOAD_MS = 300_000
/**
 * Maximum number of late uploads of one cluster. A cluster uploads at most two backups at a time: a scheduled one, and
 * one after a change. If more appear, the cluster has kept running, or files were hidden.
 */
const MAX_LATE_UPLOADS = 2

/** Where a cluster comes from, according to one of its backups or to the disk of one of its nodes. */
export interface Descent extends Pick<Header, 'formerClusters' | 'ancestry'> {
  readonly cluster: string
  /** A time by which the cluster had received its first data, in ms since 1970 UTC; Infinity if none is known. */
  readonly createdMs: number
}

/** Where the cluster on a node's disk comes from. */
export type DiskDescent = Omit<Descent, 'createdMs'>

/** A disk does not tell when its cluster received its first data. */
export const descentOfDisk = (disk: DiskDescent): Descent => ({ ...disk, createdMs: Infinity })

/** The state of a cluster at `clusterTime`, for comparisons. Default: a state that none of the cluster comes after. */
export function stateOf(cluster: string, clusterTime = Infinity): Point {
  return { cluster, createdMs: Infinity, revision: Infinity, clusterTime }
}

/** Copies only the fields of a `Point`, for example from the whole header of a backup. */
export function pointOf({ cluster, createdMs, revision, clusterTime, isUnchanged, endTerm }: Point): Point {
  return { cluster, createdMs, revision, clusterTime, isUnchanged, endTerm }
}

/**
 * Compares two points of the same cluster. Points with the same revision count as equal. Other points are ordered by
 * the cluster's clock, and the revision only breaks a tie. The revision alone could mislead: a cluster that went on
 * from an outdated disk issues some revisions a second time.
 */
const isAtOrBefore = (point: Point, otherPoint: Point): boolean =>
  point.revision === otherPoint.revision ||
  point.clusterTime < otherPoint.clusterTime ||
  (point.clusterTime === otherPoint.clusterTime && point.revision < otherPoint.revision)

export class Lineage {
  /** Maps a cluster's id to its `Descent`, which is merged from all descents of that cluster. */
  readonly #clusters = new Map<string, Descent>()
  readonly #unasked: Set<string>
  readonly #descents: readonly Descent[]

  /**
   * @param unasked the clusters that are known to have started empty because they found no backup, and not because an
   *   operator asked for it.
   */
  constructor(descents: readonly Descent[], unasked: readonly string[] = []) {
    this.#descents = descents
    this.#unasked = new Set(unasked)
    for (const descent of descents) {
      if (descent.ancestry?.isUnasked === true) this.#unasked.add(descent.cluster)
      const summary = this.#clusters.get(descent.cluster) ?? descent
      this.#clusters.set(descent.cluster, {
        cluster: descent.cluster,
        createdMs: Math.min(summary.createdMs, descent.createdMs),
        formerClusters: summary.formerClusters ?? descent.formerClusters,
        // Prefer an ancestry that has `restoredMs`. The descent from a node's disk may lack it, because the node has
        // not yet applied the restore from its Raft log. The cluster's backups know more in that case.
        ancestry:
          summary.ancestry?.restoredMs === undefined
            ? (descent.ancestry ?? summary.ancestry)
            : summary.ancestry,
      })
    }
  }

  /** The cluster and those that it continues, the latest first. */
  lineOf(cluster: string): readonly string[] {
    return [cluster, ...(this.#clusters.get(cluster)?.formerClusters ?? [])]
  }

  /**
   * Whether the history of `state` has passed through `point`. In the example above, b1 is after a1 and a2, but not
   * after a3.
   */
  isAfter(state: Point, point: Point): boolean {
    if (state.cluster === point.cluster) return isAtOrBefore(point, state)
    const later = this.#successors(state.cluster, point.cluster)
    const branch = this.branchFrom(point.cluster, state.cluster)
    if (branch !== undefined) return isAtOrBefore(point, branch)
    // COMPAT(data, e3792eb9): a cluster that was founded by that build has not recorded which backup it restored. So
    // compare times instead: assume that `point` is included if it was made before each later cluster got its first
    // data.
    return (
      later.length > 0 &&
      later.every(({ ancestry, createdMs }) => point.createdMs <= (ancestry?.restoredMs ?? createdMs))
    )
  }

  /** The backup of `former` that was restored in the line of `cluster`; undefined if none is recorded. */
  branchFrom(former: string, cluster: string): Point | undefined {
    const branches = this.#successors(cluster, former).flatMap(({ ancestry }) => ancestry?.branches ?? [])
    return branches.find((branch) => branch.cluster === former)
  }

  /**
   * The known clusters in the line of `cluster` that came after `former`. For the line [C, B, A] and the former cluster
   * A, these are C and B. The result is empty if `former` is not in the line.
   */
  #successors(cluster: string, former: string): Descent[] {
    const line = this.lineOf(cluster)
    return line.slice(0, Math.max(0, line.indexOf(former))).flatMap((id) => this.#clusters.get(id) ?? [])
  }

  /** Whether `state` has every write that `point` has. */
  contains(state: Point, point: Point): boolean {
    return this.#holdsForSameWrites(point, (same) => this.isAfter(state, same))
  }

  /**
   * Whether `test` holds for the point, or for an earlier backup with the same data. A point with `isUnchanged` has the
   * same data as the backup that its cluster restored. That backup may itself be unchanged, and so on.
   */
  #holdsForSameWrites(point: Point, test: (same: Point) => boolean): boolean {
    const branches = this.#clusters.get(point.cluster)?.ancestry?.branches ?? []
    for (const same of [point, ...branches]) {
      if (test(same)) return true
      if (same.isUnchanged !== true) break
    }
    return false
  }

  /**
   * Whether a cluster may go on from `state` although `backup` exists. That is so if `state` has the writes of the
   * backup, or if those writes count as given up.
   */
  supersedes(state: Point, backup: Point): boolean {
    if (this.contains(state, backup) || this.hasPassedOver(state.cluster, backup)) return true
    if (this.isDistantPast(state.cluster, backup)) return true
    // The remaining case is an unrelated line that began after the backup was made. If an operator asked for that fresh
    // start, with the option `atFounding: 'empty'` or the command `recover`, the backup is given up. If the cluster
    // started empty merely because it found no backup, the backup still counts.
    return this.#isBeforeLine(state.cluster, backup) && !this.#isUnasked(state.cluster)
  }

  /**
   * Whether the backup belongs to the history of `cluster`, but is so old that its cluster has dropped out of the line
   * (see `MAX_LISTED`).
   *
   * Such a backup cannot be a fork that still needs attention. Each cluster founded since then has checked for a fork,
   * and would have waited if it saw one. So the backup's writes were either kept, or given up by an operator.
   */
  isDistantPast(cluster: string, backup: Point): boolean {
    return this.#isBeforeLine(cluster, backup) && this.#rootOf(cluster) === this.#rootOf(backup.cluster)
  }

  /** Whether the two lines have no cluster in common, and the backup was made before the line of `cluster` began. */
  #isBeforeLine(cluster: string, backup: Point): boolean {
    const line = new Set(this.lineOf(cluster))
    return (
      !this.lineOf(backup.cluster).some((id) => line.has(id)) && backup.createdMs <= this.#beganMs(cluster)
    )
  }

  /** Whether a cluster in the line started empty because it found no backup. */
  #isUnasked(cluster: string): boolean {
    return this.lineOf(cluster).some((id) => this.#unasked.has(id))
  }

  /**
   * The id of the first cluster of the history. COMPAT(data, 37fcb066): the backups of that build do not record this
   * id, so follow the lists of former clusters as far back as they go.
   */
  #rootOf(cluster: string): string {
    const line = new Set([cluster])
    for (const id of line) {
      const { ancestry, formerClusters = [] } = this.#clusters.get(id) ?? {}
      if (ancestry?.root !== undefined) return ancestry.root
      for (const former of formerClusters) line.add(former)
    }
    return [...line].at(-1)!
  }

  /** Whether the history of `cluster` has gone on without a backup that was damaged, or still being uploaded. */
  hasPassedOver(cluster: string, backup: Point): boolean {
    return (
      // `passedOver` identifies the damaged backups by their `createdMs`.
      this.lineOf(cluster).some((id) =>
        this.#clusters.get(id)?.ancestry?.passedOver.includes(backup.createdMs),
      ) || this.#holdsForSameWrites(backup, (same) => this.#isLateUpload(cluster, same))
    )
  }

  #isLateUpload(cluster: string, backup: Point): boolean {
    // `endTerm` shows that this is the last backup of an orderly stop. Such a stop promises to lose nothing, so only an
    // operator may give up the backup.
    if (backup.endTerm !== undefined) return false
    const branch = this.#branchesOf(cluster).find((point) => point.cluster === backup.cluster)
    if (branch?.restoredMs === undefined) return false
    const ageMs = branch.restoredMs - backup.createdMs
    if (ageMs < 0 || ageMs > LATE_UPLOAD_MS) return false
    // Count the old cluster's backups that are newer than the restored one. A descent whose `createdMs` is Infinity
    // describes a node's disk and not a backup, so it does not count.
    const later = this.#descents.filter(
      (descent) =>
        descent.cluster === backup.cluster &&
        descent.createdMs > branch.createdMs &&
        descent.createdMs < Infinity,
    )
    return later.length <= MAX_LATE_UPLOADS
  }

  /**
   * Returns the branches of a cluster's line, the latest first. Each has `restoredMs` if that time is known. The latest
   * branch is stored without it, so it gets the time from `Ancestry.restoredMs`.
   */
  #branchesOf(cluster: string): Ancestry['branches'] {
    const { branches = [], restoredMs } = this.#clusters.get(cluster)?.ancestry ?? {}
    return branches.map((branch, at) => (at === 0 ? { ...branch, restoredMs } : branch))
  }

  /**
   * Builds the ancestry of a new cluster that restores `backup`.
   *
   * @param damagedMs `createdMs` of the damaged backups that the new cluster passes over.
   */
  ancestryAfter(backup: Point, damagedMs: readonly number[]): Ancestry {
    const { cluster } = backup
    const { passedOver = [] } = this.#clusters.get(cluster)?.ancestry ?? {}
    const branches = [pointOf(backup), ...this.#branchesOf(cluster)].slice(0, MAX_LISTED)
    // If the line is too long, its oldest cluster drops out. `beganMs` then moves up to the oldest branch that is kept,
    // so that `isDistantPast` recognizes the backups of the dropped clusters by their time.
    const isCut = this.lineOf(cluster).length > MAX_LISTED
    return {
      beganMs: isCut ? branches.at(-1)!.createdMs : this.#beganMs(cluster),
      root: this.#rootOf(cluster),
      ...(this.#isUnasked(cluster) && { isUnasked: true }),
      branches,
      passedOver: [...new Set([...passedOver, ...damagedMs])].slice(-MAX_LISTED),
    }
  }

  /**
   * Returns when the line began, in ms since 1970 UTC. If that is not recorded, it returns the earliest `createdMs` of
   * the line's clusters.
   */
  #beganMs(cluster: string): number {
    const descents = this.lineOf(cluster).flatMap((id) => this.#clusters.get(id) ?? [])
    return descents[0]?.ancestry?.beganMs ?? Math.min(...descents.map(({ createdMs }) => createdMs))
  }
}
