/** The errors with which the change log refuses a revision. */
import { ConcordError } from '../../core/errors.ts'

export function checkRevision(field: string, revision: number): void {
  if (Number.isSafeInteger(revision) && revision >= 0) return
  throw new ConcordError('INVALID_ARGUMENT', `${field}: found ${String(revision)}, expected a revision`)
}

export const notYet = (revision: number): ConcordError =>
  new ConcordError('NOT_READY', `this node does not have revision ${revision} yet`)

export const lostInFailover = (after: number, newest: number): ConcordError =>
  new ConcordError(
    'REVISION_UNKNOWN',
    `after: found ${after}, a revision that the store has lost in a failover: read the current state, then continue from its revision`,
    { details: { field: 'after', newest } },
  )

export const compacted = (after: number, oldest: number): ConcordError =>
  new ConcordError(
    'COMPACTED',
    `the changes after revision ${after} have been compacted: read the current state, then continue from its revision, ${oldest} or later`,
    { details: { after, oldest } },
  )
