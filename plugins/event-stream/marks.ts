/**
 * Marks tell histories apart. A node that starts on an older copy of its data repeats revisions, so a revision alone does not
 * show that a reader may continue. The mark of a position names the last change of any key up to it, with the times of its
 * commit: these are the same on every node and after every restart, and differ in another history.
 */
import { ConcordError, describe, type LastBatch, type Revision } from '../../engine/plugin.ts'
import { invalidInput } from './errors.ts'
import type { WatchBatch } from './methods.ts'
import type { Watching } from './watching.ts'

/** Revision, cluster time and wall time of the last batch. Without the wall time, the node did not have that batch. */
const MARK = /^(\d{1,16})_([\d.e+-]{1,32})(?:_([\d.e+-]{1,32}))?$/

const markOf = ({ revision, clusterTime, wallTime, isKept }: LastBatch): string =>
  isKept ? `${revision}_${clusterTime}_${wallTime}` : `${revision}_${clusterTime}`

/** The mark of a batch from the change log. */
export const markOfChanges = ({ revision, clusterTime, wallTime }: WatchBatch): string =>
  markOf({ revision, clusterTime, wallTime: wallTime!, isKept: true })

/** The mark of any position that this node has reached. */
export const markAt = async (changes: Watching['changes'], revision: Revision): Promise<string> =>
  markOf(await changes.lastBatch(revision))

/** @throws `REVISION_UNKNOWN` - the mark is from another history. `INVALID_ARGUMENT` - it is not a mark of this position. */
export async function checkMark(changes: Watching['changes'], after: Revision, mark: string): Promise<void> {
  const markedBatch = parseMark(mark, after)
  if (mayBeSame(markedBatch, await changes.lastBatch(after))) return
  throw new ConcordError(
    'REVISION_UNKNOWN',
    `watch: after: revision ${after} is from another history: the store has lost writes since, as when it starts on an older copy of its data. Watch with snapshot: true, and without after`,
    { details: { field: 'after', newest: changes.range.newest, reason: 'other-history' } },
  )
}

function parseMark(mark: string, after: Revision): LastBatch {
  const [, revision, clusterTime, wallTime] = MARK.exec(mark) ?? []
  const parsed = {
    revision: Number(revision),
    clusterTime: Number(clusterTime),
    wallTime: Number(wallTime ?? 0),
  }
  if (parsed.revision <= after && Number.isFinite(parsed.clusterTime + parsed.wallTime))
    return { ...parsed, isKept: wallTime !== undefined }
  throw invalidInput('afterMark', describe(mark), `the mark of the batch with the revision ${after}`)
}

/** Whether both can describe the same position of one history. */
function mayBeSame(batchA: LastBatch, batchB: LastBatch): boolean {
  if (batchA.isKept && batchB.isKept) return markOf(batchA) === markOf(batchB)
  if (!batchA.isKept && !batchB.isKept) return true
  const [batch, bound] = batchA.isKept ? [batchA, batchB] : [batchB, batchA]
  return batch.revision <= bound.revision && batch.clusterTime <= bound.clusterTime
}
