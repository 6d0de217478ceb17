/**
 * Handles the trace that a restore from a backup leaves in the change log. The change log is the history of changes to
 * users' keys, which watches read. It is stored in blocks, each of which holds the changes after the revision `after`,
 * up to and including `revision`.
 *
 * A restore can replace all keys under a prefix, which may be more changes than the log could hold. So the log gets
 * only a restore mark with that prefix, at the start of a block. A reader that needs keys under the prefix ends at the
 * mark with an error. All other readers pass the mark. A restore of all keys leaves no mark, but drops the whole log.
 *
 * Earlier versions would skip the mark without noticing it, and so miss the restore. To stop them, a block with a mark
 * claims to begin after the restore whenever it is written to disk or PostgreSQL, or sent to another member. For
 * example, a block with `after` 100 and a restore at revision 101 is stored with `after` 101. An earlier version finds
 * revision 101 missing, and ends all of its readers there. This version gets the true `after` back from the mark.
 * COMPAT(data, a02cb9ec)
 */
import { restoreMarkIn } from '../../core/machine/index.ts'
import type { ChangeBlock } from '../ports.ts'

/** Describes a block for storing or sending. If `bytes` begin with a restore mark, `after` moves past the restore. */
export function storedBlock(block: ChangeBlock, bytes: Uint8Array): ChangeBlock {
  const { revision, index, term, clusterTime, sizeBytes } = block
  const after = Math.max(block.after, restoreMarkIn(bytes)?.revision ?? 0)
  return { after, revision, index, term, clusterTime, sizeBytes }
}

/** Reverses `storedBlock`: takes the true `after` of a loaded or received block from its restore mark. */
export function loadedBlock(block: ChangeBlock, bytes: Uint8Array): ChangeBlock {
  const mark = restoreMarkIn(bytes)
  return mark?.revision === block.after ? { ...block, after: mark.after } : block
}

/** Whether a key can start with both prefixes. */
export const prefixesOverlap = (a: string, b: string): boolean => a.startsWith(b) || b.startsWith(a)
