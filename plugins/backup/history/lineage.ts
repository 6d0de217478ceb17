/**
 * Which state has the writes of which other. A cluster that restores a backup at founding branches off there:
 *
 *   A ── a1 ── a2 ── a3      A wrote on after a2, so a3 and b1 are a fork: neither has the writes of the other
 *              └── B ── b1   unless B has written nothing: then b1 holds what a2 holds, and a3 has all of it
 *
 * If A was killed while it uploaded a3, that file may appear after B has restored a2. Such a late upload is no fork: B has gone
 * on without it, as without the writes that no backup had.
 */
import type { Ancestry, Header, Point } from '../format/header.ts'

/** Bounds the lists of an `Ancestry`. */
export const MAX_LISTED = 100
/** Maximum time from the start of a late upload to the restore. An older backup was missing for another reason. */
const LATE_UPLOAD_MS = 300_000
/**
 * Maximum number of late uploads: a cluster uploads one scheduled and one recent backup at a time. More show that it kept
 * running, or that files were hidden.
 */
const MAX_LATE_UPLOADS = 2

/** A cluster, as one of its backups or disks describes it. */
export interface Descent extends Pick<Header, 'formerClusters' | 'ancestry'> {
  readonly cluster: string
  /** A time at which it had its first state, in ms since 1970 UTC; Infinity if none is known. */
  readonly createdMs: number
}

/** Without the other fields of a header. */
export function pointOf({ cluster, createdMs, revision, clusterTime, isUnchanged, endTerm }: Point): Point {
  return { cluster, createdMs, revision, clusterTime, isUnchanged, endTerm }
}

/** Within one cluster. Its clock decides first: one that was continued from an older disk uses revisions again. */
const isAtOrBefore = (point: Point, other: Point): boolean =>
  point.revision === other.revision ||
  point.clusterTime < other.clusterTime ||
  (point.clusterTime === other.clusterTime && point.revision < other.revision)

export class Lineage {
  readonly #clusters = new Map<string, Descent>()
  readonly #unasked: Set<string>
  readonly #descents: readonly Descent[]

  /** @param unasked the clusters whose record says that they started empty because they found no backup. */
  constructor(descents: readonly Descent[], unasked: readonly string[] = []) {
    this.#descents = descents
    this.#unasked = new Set(unasked)
    for (const one of descents) {
      if (one.ancestry?.isUnasked === true) this.#unasked.add(one.cluster)
      const known = this.#clusters.get(one.cluster) ?? one
      this.#clusters.set(one.cluster, {
        cluster: one.cluster,
        createdMs: Math.min(known.createdMs, one.createdMs),
        formerClusters: known.formerClusters ?? one.formerClusters,
        // A disk that has not yet applied its restore knows less than the backups of its cluster.
        ancestry:
          known.ancestry?.restoredMs === undefined ? (one.ancestry ?? known.ancestry) : known.ancestry,
      })
    }
  }

  /** The cluster and those that it continues, the latest first. */
  lineOf(cluster: string): readonly string[] {
    return [cluster, ...(this.#clusters.get(cluster)?.formerClusters ?? [])]
  }

  /** Whether the history of `state` has passed through `point`. */
  isAfter(state: Point, point: Point): boolean {
    if (state.cluster === point.cluster) return isAtOrBefore(point, state)
    const later = this.#successors(state.cluster, point.cluster)
    const branch = this.branchFrom(point.cluster, state.cluster)
    if (branch !== undefined) return isAtOrBefore(point, branch)
    // COMPAT(data, e3792eb9): a cluster of that build has not recorded its branch, which lies before its first state.
    return (
      later.length > 0 &&
      later.every(({ ancestry, createdMs }) => point.createdMs <= (ancestry?.restoredMs ?? createdMs))
    )
  }

  /** The backup at which the history of `cluster` has left that of `former`; undefined if none is recorded. */
  branchFrom(former: string, cluster: string): Point | undefined {
    const branches = this.#successors(cluster, former).flatMap(({ ancestry }) => ancestry?.branches ?? [])
    return branches.find((branch) => branch.cluster === former)
  }

  /** The known clusters from `cluster` back to `former`, without that one; none unless it continues `former`. */
  #successors(cluster: string, former: string): Descent[] {
    const line = this.lineOf(cluster)
    return line.slice(0, Math.max(0, line.indexOf(former))).flatMap((id) => this.#clusters.get(id) ?? [])
  }

  /** Whether `state` has every write that `point` has. */
  contains(state: Point, point: Point): boolean {
    return this.#holdsForSameWrites(point, (same) => this.isAfter(state, same))
  }

  /** Whether `test` holds for the point, or for a backup of which it is an unchanged copy. */
  #holdsForSameWrites(point: Point, test: (same: Point) => boolean): boolean {
    const branches = this.#clusters.get(point.cluster)?.ancestry?.branches ?? []
    for (const same of [point, ...branches]) {
      if (test(same)) return true
      if (same.isUnchanged !== true) break
    }
    return false
  }

  /** Whether `state` has the writes of a backup, or its history has knowingly gone on without them. */
  supersedes(state: Point, backup: Point): boolean {
    if (this.contains(state, backup) || this.hasPassedOver(state.cluster, backup)) return true
    if (this.isDistantPast(state.cluster, backup)) return true
    // Only an operator's request gives up the histories that exist: `atFounding: 'empty'`, or `recover`.
    return this.#isBeforeLine(state.cluster, backup) && !this.#isUnasked(state.cluster)
  }

  /**
   * Whether the backup is of the same history, and older than all that its lists still name. A founder waits at a fork, so each
   * founding since then has either had its writes, or an operator's choice.
   */
  isDistantPast(cluster: string, backup: Point): boolean {
    return this.#isBeforeLine(cluster, backup) && this.#rootOf(cluster) === this.#rootOf(backup.cluster)
  }

  #isBeforeLine(cluster: string, backup: Point): boolean {
    const line = new Set(this.lineOf(cluster))
    return (
      !this.lineOf(backup.cluster).some((id) => line.has(id)) && backup.createdMs <= this.#beganMs(cluster)
    )
  }

  #isUnasked(cluster: string): boolean {
    return this.lineOf(cluster).some((id) => this.#unasked.has(id))
  }

  /** The first cluster of the history. COMPAT(data, 37fcb066): that build records none, so follow the lists as far as they go. */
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
      this.lineOf(cluster).some((id) =>
        this.#clusters.get(id)?.ancestry?.passedOver.includes(backup.createdMs),
      ) || this.#holdsForSameWrites(backup, (same) => this.#isLateUpload(cluster, same))
    )
  }

  #isLateUpload(cluster: string, backup: Point): boolean {
    // An orderly stop promises to lose nothing, so only an operator gives up its backup.
    if (backup.endTerm !== undefined) return false
    const branch = this.#branchesOf(cluster).find((one) => one.cluster === backup.cluster)
    if (branch?.restoredMs === undefined) return false
    const ageMs = branch.restoredMs - backup.createdMs
    if (ageMs < 0 || ageMs > LATE_UPLOAD_MS) return false
    const later = this.#descents.filter(
      (one) => one.cluster === backup.cluster && one.createdMs > branch.createdMs && one.createdMs < Infinity,
    )
    return later.length <= MAX_LATE_UPLOADS
  }

  /** The branches of a cluster, with the time of its own restore in the latest. */
  #branchesOf(cluster: string): Ancestry['branches'] {
    const { branches = [], restoredMs } = this.#clusters.get(cluster)?.ancestry ?? {}
    return branches.map((branch, at) => (at === 0 ? { ...branch, restoredMs } : branch))
  }

  /** For a new cluster that restores `backup`. @param damagedMs `createdMs` of the backups that it passes over. */
  ancestryAfter(backup: Point, damagedMs: readonly number[]): Ancestry {
    const { cluster } = backup
    const { passedOver = [] } = this.#clusters.get(cluster)?.ancestry ?? {}
    const kept = [pointOf(backup), ...this.#branchesOf(cluster)].slice(0, MAX_LISTED)
    // The clusters that drop out of the lists lie before `beganMs`: see `isDistantPast`.
    const isCut = this.lineOf(cluster).length > MAX_LISTED
    return {
      beganMs: isCut ? kept.at(-1)!.createdMs : this.#beganMs(cluster),
      root: this.#rootOf(cluster),
      ...(this.#isUnasked(cluster) && { isUnasked: true }),
      branches: kept,
      passedOver: [...new Set([...passedOver, ...damagedMs])].slice(-MAX_LISTED),
    }
  }

  #beganMs(cluster: string): number {
    const known = this.lineOf(cluster).flatMap((id) => this.#clusters.get(id) ?? [])
    return known[0]?.ancestry?.beganMs ?? Math.min(...known.map(({ createdMs }) => createdMs))
  }
}
