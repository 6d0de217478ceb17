/**
 * The state of a writer whose thread has ended, so that the next one can write the entries that are missing in the log.
 */
import { type Batch, type Entry, entriesIn } from './batch.ts'
import type { Head } from '../chain/chain.ts'

export interface Resumption {
  /**
   * Sequence number of the newest entry when the writer last confirmed that everything was written; undefined if it
   * never did.
   */
  readonly after: number | undefined
  /** Maximum number of entries about the log itself that the writer may have added since. */
  readonly ownEntries: number
  /** Batches that were sent since, in order. */
  readonly batches: readonly Batch[]
}

/** Returns the entries that are not in the log yet. @param head of the log when the next writer opens it. */
export function unwritten({ after, ownEntries, batches }: Resumption, { seq }: Head): Entry[] {
  // If in doubt, an entry is written twice rather than lost.
  const written = after === undefined ? 0 : Math.max(0, seq - after - ownEntries)
  return batches.flatMap(entriesIn).slice(written)
}
