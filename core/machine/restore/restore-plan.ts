/** The instructions for a restore, as its command contains them. */

/** What to restore, and how. Part of the log's format. */
export interface RestorePlan {
  /**
   * The parts are the keys `STAGED0`, `STAGED1` … of the command's space: bytes that together are the frames of a
   * snapshot.
   */
  readonly staged: string
  /** Number of parts. */
  readonly parts: number
  /** Only users' keys that start with this are replaced; `''` is all. Undefined: none. */
  readonly prefix?: string | undefined
  /**
   * Plugins whose keys are replaced: name -> the id of its space in the records. A negative id empties the space, because no
   * record has one.
   */
  readonly spaces: Readonly<Record<string, number>>
  /**
   * Those of `spaces` whose slice observes changes, and whose keys are replaced nevertheless; any other such slice keeps
   * its keys, and sees the restore as changes. Only with `prefix` `''`. Needs `applyVersion` 5.
   */
  readonly observers?: readonly string[] | undefined
  /** The clusterTime of the records, in ms. */
  readonly clusterTime: number
  /** How much of the times to live has elapsed since, in ms. */
  readonly elapsedMs: number
  /**
   * The restored keys get a higher revision than this, at most `MAX_REVISION`. For a backup of another cluster,
   * whose fencing tokens are still in use. Undefined: the revisions of this cluster continue. Needs `applyVersion` 3.
   */
  readonly revision?: number | undefined
}

/** The keys of staged parts begin with this. */
export const STAGED_PREFIX = 'restore/'

/** Leaves more revisions than a cluster can use up, whatever revision a backup claims to have. */
export const MAX_REVISION = 2 ** 52

/** A cluster that continues another one skips so many revisions: more than the other can have added since. */
export const LATER_REVISIONS = 1_000_000_000

/** Checks a plan from the log before it is used. */
export function isPlan(plan: unknown): plan is RestorePlan {
  const {
    staged,
    parts,
    prefix,
    spaces,
    observers = [],
    clusterTime,
    elapsedMs,
    revision = 0,
  } = Object(plan) as Partial<RestorePlan>
  return (
    typeof staged === 'string' &&
    Number.isSafeInteger(parts) &&
    (prefix === undefined || typeof prefix === 'string') &&
    Object.values(Object(spaces) as object).every(Number.isSafeInteger) &&
    Array.isArray(observers) &&
    Number.isFinite(clusterTime) &&
    Number.isFinite(elapsedMs) &&
    Number.isSafeInteger(revision)
  )
}
