/** Turns the rows of the log table into entries for the state machine. */
import type { CommittedEntry } from '../../core/machine/index.ts'
import type { LogRow, Position } from './log-table.ts'

/** There are no elections. */
export const TERM = 1

/**
 * A new epoch begins after a crash or a promotion of the server, which may have lost entries. Epochs count seconds, and no
 * store uses this many revisions in a second: so after the skip, no revision or fencing token of a lost entry is issued again.
 */
export const REVISIONS_PER_EPOCH = 1_000_000

/** How the origins of a process's entries begin: with the random part of its id, which no other process ever has. */
export const originPrefixOf = (processId: string): string => `${processId.split('/').at(-1)}.`

/** @param previous the position of the row before it. */
export function entryOf(
  { index, epoch, clusterTime, wallTime, data }: LogRow,
  previous: Position,
): CommittedEntry {
  const kind = data.length === 0 ? 'noop' : 'commands'
  const skippedRevisions = (epoch - previous.epoch) * REVISIONS_PER_EPOCH
  return { index, term: TERM, kind, clusterTime, wallTime, data, skippedRevisions }
}
