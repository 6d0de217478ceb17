/**
 * Handles the trace that a restore from a backup leaves in the change log. The change log is the history of changes to
 * users' keys, which watches read. It is stored in blocks, each of which holds the changes after the revision `after`,
 * up to and including `revision`.
 *
 * A restore can replace all keys under a prefix, which may be more changes than the log could hold. So the log gets
 * only a restore mark with that prefix, at the start of a block. A reader that needs keys under the prefix ends at the
 * mark with an error. All other readers pass the mark. A restore of all keys leaves no mark, but drops the whole log.
 */
import { restoreMarkIn } from '../../core/machine/index.ts'
import type { ChangeBlock } from '../ports.ts'

/**
 * Returns a loaded or received block with its true `after`. Earlier versions store and send a block with a mark as if it
 * began after the restore: with `after` 101 instead of 100 for a restore at revision 101. The mark has the true value.
 * COMPAT(data, 17513048)
 */
export function loadedBlock(block: ChangeBlock, bytes: Uint8Array): ChangeBlock {
  const mark = restoreMarkIn(bytes)
  return mark?.revision === block.after ? { ...block, after: mark.after } : block
}

/** Whether a key can start with both prefixes. */
export const prefixesOverlap = (a: string, b: string): boolean => a.startsWith(b) || b.startsWith(a)
