/** Finds the blocks in the store that belong to the state of the node after a restart. */
import { ConcordError } from '../../core/errors.ts'
import type { Machine } from '../../core/machine/index.ts'
import type { ChangeBlock, ChangeStore } from '../ports.ts'
import type { Entry, SnapshotMeta } from '../../core/raft/types.ts'
import { loadedBlock } from './restores.ts'

/** The state and the log that the node has recovered. */
export interface Recovered {
  readonly machine: Machine
  readonly snapshot: Pick<SnapshotMeta, 'index' | 'term'>
  /** The entries after the snapshot. */
  readonly entries: readonly Entry[]
}

export interface RecoveredBlocks {
  /** In order of revision; at least one. */
  readonly blocks: readonly ChangeBlock[]
  /** Index of the first block of the sequence without a gap that ends with the last block. */
  readonly joined: number
}

/**
 * Index and term identify an entry and all entries before it. So if the last block ends at an entry of the log, or at
 * that of the snapshot, it belongs to this state, and so do the blocks that it continues. All other blocks are from a
 * log that was lost, or end before the snapshot; they are dropped from the store. Undefined when none is left.
 */
export async function recoverBlocks(
  store: ChangeStore,
  { snapshot, entries }: Recovered,
): Promise<RecoveredBlocks | undefined> {
  const first = entries[0]?.index ?? 0
  const lastIndex = entries.at(-1)?.index ?? snapshot.index
  const termOf = (index: number): number | undefined =>
    index === snapshot.index ? snapshot.term : entries[index - first]?.term
  const isWrong = ({ index, term }: ChangeBlock): boolean =>
    index > lastIndex || (termOf(index) ?? term) !== term
  let found = await store.recover()
  const wrong = found.findIndex(isWrong)
  if (wrong >= 0) {
    await store.cut(found[wrong]!)
    found = found.slice(0, wrong)
  }
  const ordered = found.toSorted((a, b) => a.revision - b.revision || a.index - b.index)
  const last = ordered.at(-1)
  // The log may still have entries from before the snapshot, but none of those is replayed.
  if (last === undefined || last.index < snapshot.index || termOf(last.index) === undefined) {
    if (found.length > 0) await store.cut(found[0]!)
    return undefined
  }
  for (const [at, block] of ordered.entries())
    if (block.after !== (ordered[at - 1]?.revision ?? 0)) ordered[at] = await withRestore(store, block)
  const chain = chainTo(ordered)
  const older = ordered.filter(({ revision }) => revision < chain[0]!.after)
  const kept = new Set([...(older.length === 0 ? [] : chainTo(older)), ...chain])
  await store.drop(ordered.filter((block) => !kept.has(block)))
  return { blocks: [...kept], joined: kept.size - chain.length }
}

/** What seems to be missing before a block may be a restore, whose mark is in the block. */
async function withRestore(store: ChangeStore, block: ChangeBlock): Promise<ChangeBlock> {
  try {
    return loadedBlock(block, await store.read(block))
  } catch (error) {
    // The first reader of the block drops it.
    if (ConcordError.is(error) && error.code === 'CORRUPTED') return block
    throw error
  }
}

/** From blocks in order, the sequence without a gap that ends with the last one. */
function chainTo(ordered: readonly ChangeBlock[]): ChangeBlock[] {
  const chain = [ordered.at(-1)!]
  for (const block of ordered.slice(0, -1).reverse()) {
    const { after } = chain.at(-1)!
    if (block.revision < after) break
    // A block that reaches further was dropped earlier; its changes have been recorded or fetched again.
    if (block.revision === after) chain.push(block)
  }
  return chain.reverse()
}
