/**
 * Decides after a restart which saved blocks of the change log can still be trusted.
 *
 * The change log is the history of changes to keys, which watches read. Each write has a rising number, its revision. A
 * block holds the changes of a range of revisions: with `after` 100 and `revision` 150, it covers 101 to 150. The
 * node's data is recovered separately, from a snapshot and the Raft log of the commands ("entries") that follow it. The
 * blocks may not match that data. For example, they may come from a Raft log that has since been lost.
 *
 * So each block records the `index` (position) and `term` (election number) of its last entry. In Raft, these two
 * numbers identify an entry and all entries before it. If the newest block ends at the snapshot or at a later entry of
 * the recovered log, it describes this node's data. So do the blocks that lead up to it.
 *
 * A "chain" is a sequence of blocks in which each begins where the previous one ends. Recovery keeps the newest chain
 * and at most one older chain. For example, blocks with the revisions 1-50, 101-200, 301-400 and 401-450 form three
 * chains. Recovery drops 1-50, and keeps 101-200 and 301-450. The node can later fetch the missing changes 201-300 from
 * elsewhere.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Machine } from '../../core/machine/index.ts'
import type { ChangeBlock, ChangeStore } from '../ports.ts'
import type { Entry, SnapshotMeta } from '../../core/raft/types.ts'
import { loadedBlock } from './restores.ts'

/** What the node has recovered apart from the change log: its data (`machine`), its snapshot and its Raft log. */
export interface Recovered {
  readonly machine: Machine
  readonly snapshot: Pick<SnapshotMeta, 'index' | 'term'>
  /** The entries after the snapshot. The list may also begin with entries that the snapshot already includes. */
  readonly entries: readonly Entry[]
}

export interface RecoveredBlocks {
  /** The blocks that are kept, in order of revision. There is at least one. */
  readonly blocks: readonly ChangeBlock[]
  /** The position in `blocks` at which the newest chain begins. It is 0 if there is no older chain. */
  readonly joined: number
}

/** Returns the blocks to keep, and drops all others from `store`. Returns undefined if no block is kept. */
export async function recoverBlocks(
  store: ChangeStore,
  { snapshot, entries }: Recovered,
): Promise<RecoveredBlocks | undefined> {
  const first = entries[0]?.index ?? 0
  const lastIndex = entries.at(-1)?.index ?? snapshot.index
  const termOf = (index: number): number | undefined =>
    index === snapshot.index ? snapshot.term : entries[index - first]?.term
  // A block is wrong if it ends beyond the Raft log, or if the log has another term at the block's index. A block that
  // ends before the log begins cannot be compared, and passes this test.
  const isWrong = ({ index, term }: ChangeBlock): boolean =>
    index > lastIndex || (termOf(index) ?? term) !== term
  // The store lists the blocks in the order of their writing. `cut` drops a block and all that were written later.
  let storedBlocks = await store.recover()
  const wrong = storedBlocks.findIndex(isWrong)
  if (wrong >= 0) {
    await store.cut(storedBlocks[wrong]!)
    storedBlocks = storedBlocks.slice(0, wrong)
  }
  const ordered = storedBlocks.toSorted((a, b) => a.revision - b.revision || a.index - b.index)
  const last = ordered.at(-1)
  // Drop all blocks unless the newest one ends at the snapshot or later. The node replays only the entries after the
  // snapshot. So if the blocks end at entry 400 and the snapshot is at 500, the changes of the entries 401 to 500 are
  // never recorded, even if the Raft log still has those entries.
  if (last === undefined || last.index < snapshot.index || termOf(last.index) === undefined) {
    if (storedBlocks.length > 0) await store.cut(storedBlocks[0]!)
    return undefined
  }
  // A gap before a block may not be real, if the block begins with the restore of a backup. Correct such blocks first.
  for (const [at, block] of ordered.entries())
    if (block.after !== (ordered[at - 1]?.revision ?? 0)) ordered[at] = await withRestore(store, block)
  const chain = chainTo(ordered)
  const older = ordered.filter(({ revision }) => revision < chain[0]!.after)
  const keptBlocks = new Set([...(older.length === 0 ? [] : chainTo(older)), ...chain])
  await store.drop(ordered.filter((block) => !keptBlocks.has(block)))
  return { blocks: [...keptBlocks], joined: keptBlocks.size - chain.length }
}

/** Returns the block with its true `after`, which it reads from the start of the block's bytes (see `loadedBlock`). */
async function withRestore(store: ChangeStore, block: ChangeBlock): Promise<ChangeBlock> {
  try {
    return loadedBlock(block, await store.read(block))
  } catch (error) {
    // Leave a damaged block as it is. It is dropped when a reader first tries to load it.
    if (ConcordError.is(error) && error.code === 'CORRUPTED') return block
    throw error
  }
}

/** Returns the chain that ends with the last of these blocks, which must be sorted by revision. */
function chainTo(ordered: readonly ChangeBlock[]): ChangeBlock[] {
  const chain = [ordered.at(-1)!]
  for (const block of ordered.slice(0, -1).reverse()) {
    const { after } = chain.at(-1)!
    if (block.revision < after) break
    // A block with `revision > after` overlaps the chain, and is skipped. It is a leftover: it was dropped before the
    // restart, but the store still had its bytes. Its changes have since been recorded or fetched again.
    if (block.revision === after) chain.push(block)
  }
  return chain.reverse()
}
