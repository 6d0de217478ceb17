/**
 * Finds the revision at which to continue after a restore, so that fencing tokens of the source cluster stay lower
 * than new ones.
 */
import { ConcordError } from '../../errors.ts'
import { MAX_REVISION, type Machine } from '../../machine/index.ts'
import type { CheckOptions } from './whole-state-types.ts'

/** More revisions than the source cluster can have added since the state was read. */
const LATER_REVISIONS = 1_000_000_000
const MOST = MAX_REVISION - LATER_REVISIONS

/**
 * Undefined: the revisions of this cluster are higher already.
 *
 * @param clusterId of this cluster.
 * @throws `INVALID_ARGUMENT` - no cluster can have reached this revision: too few would remain.
 */
export function revisionToContinue(
  { cluster, revision }: CheckOptions,
  machine: Pick<Machine, 'revision'>,
  clusterId: string | undefined,
): number | undefined {
  if (revision === undefined || (cluster !== undefined && cluster === clusterId)) return undefined
  // A state that does not name its cluster is most likely from this one, unless its revision is higher.
  if (cluster === undefined && revision <= machine.revision) return undefined
  if (revision > MOST) {
    const text = `revision: found ${revision}, expected at most ${MOST}: no cluster can have reached this revision`
    throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'revision', most: MOST } })
  }
  const after = revision + LATER_REVISIONS
  return after > machine.revision ? after : undefined
}
