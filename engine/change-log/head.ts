/**
 * Tracks the newest end of the change log: the revision that the node has applied, the last change of a key, and the
 * revisions that were skipped recently. Only this class writes its fields.
 *
 * Not every revision changes one of the application's keys. If a key was put at revision 100, and two tokens were
 * created after that, `revision` is 102 and `lastChange` is 100.
 */
import { checkRevision, lostInFailover } from './errors.ts'
import type { LastBatch } from './types.ts'

/** How many skips are remembered. */
const MAX_SKIPS = 64

export class Head {
  /** The revision that this node has applied. */
  revision = 0
  /** No key has changed after this revision. It can be later than the real last change, as after a restart. */
  lastChange = 0
  /** A cache of the last batch up to `lastChange`. It is replaced or emptied whenever `lastChange` is set. */
  #cachedBatch: LastBatch | undefined
  #skips: readonly { readonly before: number; readonly after: number }[] = []

  /** Moves to `revision`, after an entry whose changes were recorded. `newest` is the last batch recorded so far. */
  advance(revision: number, newest: Pick<LastBatch, 'revision' | 'clusterTime'>, wallTime: number): void {
    this.revision = revision
    if (newest.revision <= this.lastChange) return
    this.lastChange = newest.revision
    this.#cachedBatch = { revision: newest.revision, clusterTime: newest.clusterTime, wallTime, isKept: true }
  }

  /** Moves to `revision`, without knowing which keys have changed on the way. */
  jumpTo(revision: number): void {
    this.revision = revision
    this.assumeChangeAt(revision)
  }

  assumeChangeAt(revision: number): void {
    this.lastChange = revision
    this.#cachedBatch = undefined
  }

  /** Returns the last batch up to the revision `through`, from the cache if possible, and otherwise by `search`. */
  async lastBatch(through: number, search: () => Promise<LastBatch>): Promise<LastBatch> {
    checkRevision('through', through)
    const { lastChange } = this
    // The cache applies if no key has changed after `through`, and the node has applied `through`. The second condition
    // matters while the node replays its Raft log after a restart, because the blocks then already hold later batches.
    const isNewest = through >= lastChange && through <= this.revision
    const cachedBatch = this.#cachedBatch
    if (isNewest && cachedBatch !== undefined && cachedBatch.revision <= through) return cachedBatch
    const batch = await search()
    if (isNewest && lastChange === this.lastChange) this.#cachedBatch = batch
    return batch
  }

  /** Remembers that the revisions strictly between `before` and `after` were skipped, as after a failover. */
  noteSkip(before: number, after: number): void {
    this.#skips = [...this.#skips, { before, after }].slice(-MAX_SKIPS)
  }

  /** A client that has a skipped revision got it from a write that the store has lost. */
  throwIfSkipped(revision: number): void {
    for (const { before, after } of this.#skips)
      if (before < revision && revision < after) throw lostInFailover(revision, this.revision)
  }
}
