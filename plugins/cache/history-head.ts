/**
 * The summary record of the tag history (see tag-history.ts): how far the copying has got, and the floor of each cache.
 *
 * A floor stands in for invalidations that may have been lost. It is a revision and a time, and every tag of the cache
 * counts as invalidated then. That may cause a needless reload, but does not hide an invalidation.
 */
import { WAS_RESTORED } from '../../engine/private-interfaces/restored-state.ts'
import type { Revision } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import { STATE, type State } from './records.ts'
import { type Moment, NEVER, later } from './tag-buckets.ts'

export const HEAD_KEY = 'history'
/**
 * This key is present if a cache has asked for a history, but the slice did not apply that invalidation. It is then
 * recorded nowhere, so a history that begins later must begin with a floor.
 */
export const MISSED_KEY = 'missed'

export interface Head {
  /**
   * The slice's epoch at the last copy. An epoch is a period of the slice's life, named by the wall time at which it
   * began. A new one begins when the slice starts without a state, and when budget.ts clears all caches as outdated.
   * If the slice now has another epoch, the history may have missed invalidations.
   */
  readonly epoch: number
  /** The slice's latest serial number at the last copy. The invalidations up to it have been copied. */
  readonly serial: number
  /** The store's revision at the last copy. */
  readonly revision: Revision
  /** The floor of each cache that keeps a history, by name. The oldest history comes first. */
  readonly floors: ReadonlyMap<string, Moment>
}

/** What the history knows of one cache. */
interface Coverage {
  readonly floor: Moment
  /** The revision up to which the cache's invalidations have been copied. */
  readonly copiedThrough: Revision
  /** Whether invalidations from before the current epoch may have been lost without a trace. */
  readonly hasLostPast: boolean
}

export const wallMsOf = ({ clock }: CacheContext): number => Math.ceil(clock.wallMs())

/** Returns the stored floor of a cache, raised if invalidations may have been lost since it was stored. */
export function floorOf(ctx: CacheContext, state: State, head: Head | undefined, name: string): Moment {
  const coverage = coverageOf(ctx, state, head, name)
  let { floor } = coverage
  const epochStartMs = state[STATE.epoch]
  if (coverage.hasLostPast) floor = later(floor, [0, epochStartMs])
  // The slice may have forgotten invalidations before they were copied. Their time is unknown, so use the current time.
  const forgottenThrough = state[STATE.tagFloor]
  if (forgottenThrough > coverage.copiedThrough) floor = later(floor, [forgottenThrough, wallMsOf(ctx)])
  return floor
}

function coverageOf({ space }: CacheContext, state: State, head: Head | undefined, name: string): Coverage {
  const floor = head?.floors.get(name)
  if (head !== undefined && floor !== undefined)
    return { floor, copiedThrough: head.revision, hasLostPast: head.epoch !== state[STATE.epoch] }
  // The cache has no history. It may have had one before a backup was restored, which empties the plugin's keys.
  const wasRestored = Reflect.get(space, WAS_RESTORED) === true
  return { floor: NEVER, copiedThrough: 0, hasLostPast: wasRestored || space.local.revision(MISSED_KEY) > 0 }
}
