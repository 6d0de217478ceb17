/** What both logs have in common when their nodes compare the hashes of their states, to detect divergence (H46). */
import type { HashTable } from '../../core/machine/index.ts'
import type { Index } from '../../core/raft/index.ts'

/** Entries between two comparisons. */
export const COMPARE_EVERY = 128

/** The hashes of the voters at one index, and that of the node that has applied the table. */
export interface Comparison {
  readonly index: Index
  readonly hashes: HashTable['hashes']
  /** This node's hash at that index. */
  readonly own: string
}

export interface DivergenceCheck {
  /**
   * Called for each applied entry.
   *
   * @param table the hashes that the entry contains, if any.
   * @param isRequested the entry requests a comparison.
   * @throws an error that must stop this node.
   */
  applied(index: Index, table: HashTable | undefined, replay: boolean, isRequested?: boolean): void
}
