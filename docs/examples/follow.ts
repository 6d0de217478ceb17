/**
 * A watch that continues after restarts of the node, lost connections and deleted history. capture.ts uses it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ConcordError, type Store, type WatchBatch, type WatchOptions } from 'concord-kv'

/** A closing node returns STOPPED for a few seconds; a store that this process has closed returns it for ever. */
const MOST_STOPS = 15

export interface FollowOptions extends WatchOptions {
  readonly signal: AbortSignal
  /**
   * Average delay between two attempts. It is random, so that clients which have lost the same node do not all return
   * at the same moment. Default 1000.
   */
  readonly retryMs?: number
}

/**
 * The batches of `db.watch` with `snapshot` and `marks`, starting after `after`. A snapshot can arrive at any time. An
 * interrupted one is followed by another.
 *
 * Ends when `signal` aborts, or you close the store. Rejects like `db.watch` if it cannot start, and
 * later with errors that a retry cannot fix, such as a revoked token.
 */
export async function* follow(
  db: Store,
  { retryMs = 1000, ...options }: FollowOptions,
): AsyncGenerator<WatchBatch, void, undefined> {
  const { signal } = options
  let { after, afterMark } = options
  let hasBegun = false
  let stops = 0
  while (!signal.aborted) {
    try {
      for await (const batch of db.watch({ ...options, after, afterMark, marks: true, snapshot: true })) {
        hasBegun = true
        stops = 0
        yield batch
        // The caller has processed this batch.
        after = batch.revision
        afterMark = batch.mark
      }
      return
    } catch (error) {
      if (signal.aborted) return
      if (!ConcordError.is(error)) throw error
      const { code, retryable } = error
      // This is another store, or its data was replaced: start with a snapshot.
      if (code === 'REVISION_UNKNOWN') after = afterMark = undefined
      else if (!hasBegun) throw error
      else if (code === 'STOPPED' && ++stops > MOST_STOPS) throw error
      // After COMPACTED, the next snapshot contains the changes that a slow reader has missed.
      else if (!retryable && code !== 'STOPPED' && code !== 'COMPACTED') throw error
    }
    await sleep(retryMs * (0.5 + Math.random()), undefined, { signal }).catch(() => undefined)
  }
}
