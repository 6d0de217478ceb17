/**
 * The revision up to which the history is compacted. It is an ordinary key, in a space that no plugin can have: so it
 * reaches members that are down by the log or by a snapshot.
 */
import { type CommandResult, type RecordView, refusal } from './commands/result.ts'
import { find, revisionAt, valueAt } from './keyspace/keyspace.ts'
import { type Machine, pluginSpace } from './machine.ts'

export const HISTORY_SPACE = '$history'
export const COMPACTED_KEY = 'compacted'

/** No caller may get the changes up to this revision, nor the values that they replaced. 0: never compacted. */
export function compactedRevision(machine: Machine): number {
  const space = pluginSpace(machine, HISTORY_SPACE)
  const slot = space === undefined ? -1 : find(space, COMPACTED_KEY)
  return slot < 0 ? 0 : (valueAt(space!, slot) as number)
}

/**
 * The stored result of a request on the users' keys, or a refusal if it has a value that was read before the compaction
 * and has been replaced. The table keeps the request, which must not be applied again.
 */
export function unlessCompacted(machine: Machine, result: CommandResult): CommandResult {
  if (!('results' in result)) return result
  const { users } = machine
  const oldest = compactedRevision(machine)
  const isReplaced = (record: RecordView | undefined): boolean => {
    if (record === undefined || record.revision > oldest) return false
    const slot = find(users, record.key)
    return slot < 0 || revisionAt(users, slot) !== record.revision
  }
  const { revision, results } = result
  const hasReplaced =
    revision <= oldest &&
    (results.some((opResult) => 'entry' in opResult && isReplaced(opResult.entry)) ||
      ('conflict' in result && isReplaced(result.conflict?.current)))
  return hasReplaced ? refusal('COMPACTED', { revision, oldest }) : result
}
