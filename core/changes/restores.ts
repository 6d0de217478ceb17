/**
 * The restore of a prefix in the change log. Its changes could exceed any limit, so the log has only a mark with the
 * prefix, at the start of a block. Readers of these keys end there, and all others pass it.
 *
 * Earlier versions skip the mark without noticing it. So on disk, between members and in PostgreSQL, its block claims
 * to begin after the restore: for those versions the restore is missing, and all of their readers end there.
 * COMPAT(data, a02cb9ec)
 */
import { restoreMarkIn } from '../machine/index.ts'
import type { ChangeBlock } from '../ports.ts'

/** The block as it is stored and sent. */
export function storedBlock(block: ChangeBlock, bytes: Uint8Array): ChangeBlock {
  const { revision, index, term, clusterTime, sizeBytes } = block
  const after = Math.max(block.after, restoreMarkIn(bytes)?.revision ?? 0)
  return { after, revision, index, term, clusterTime, sizeBytes }
}

/** Reverses `storedBlock`. */
export function loadedBlock(block: ChangeBlock, bytes: Uint8Array): ChangeBlock {
  const mark = restoreMarkIn(bytes)
  return mark?.revision === block.after ? { ...block, after: mark.after } : block
}

/** Whether a key can start with both prefixes. */
export const prefixesOverlap = (a: string, b: string): boolean => a.startsWith(b) || b.startsWith(a)
