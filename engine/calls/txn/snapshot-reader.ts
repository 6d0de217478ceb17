/**
 * Reads the keys that one run of a transaction function needs, and records them in the run's `ReadSet`, which decides
 * whether they fit one snapshot. A key that does not fit is read again, as it was at the snapshot.
 *
 * It saves requests in two ways. It reads the keys of all calls that are waiting in one request. And if the run has
 * read many keys, it first tries a read that does not compare their revisions.
 */
import type { Key } from '../../../core/api/types.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { LockOwner } from '../order/key-locks.ts'
import { type OptimisticStore, type RunStore, checkTime } from './optimistic-store.ts'
import type { ReadSet } from './read-set.ts'

/** Up to this many earlier keys are compared with every read. That costs less than the risk of a second request. */
const ALWAYS_COMPARED = 32

/** Whether the store has refused a call for good, so that the same call would fail again. */
export const isRefusal = (error: unknown): boolean => ConcordError.is(error) && !error.retryable

export class SnapshotReader {
  readonly #store: OptimisticStore
  readonly #run: RunStore
  readonly #owner: LockOwner
  readonly #reads: ReadSet
  /** The keys that queued calls will need. */
  readonly #announced = new Set<Key>()

  constructor(store: OptimisticStore, run: RunStore, owner: LockOwner, reads: ReadSet) {
    this.#store = store
    this.#run = run
    this.#owner = owner
    this.#reads = reads
  }

  /** Notes the keys of a call that has been queued, so that the next `read` reads them too. */
  announce(keys: readonly Key[]): void {
    for (const key of keys) this.#announced.add(key)
  }

  /** Reads the keys of one call, together with those of all calls that wait behind it. */
  async read(keys: readonly Key[]): Promise<void> {
    const announced = [...this.#announced]
    this.#announced.clear()
    if (announced.length > keys.length) {
      // Ignore a refusal of the combined read. An error such as `FORBIDDEN` may concern only another call's key, so
      // each call then reads its own keys.
      await this.#readKeys(announced).catch((error: unknown) => {
        if (!isRefusal(error)) throw error
      })
    }
    await this.#readKeys(keys)
  }

  async #readKeys(keys: readonly Key[]): Promise<void> {
    const distinctKeys = [...new Set(keys)]
    await this.#readNewKeys(distinctKeys)
    const newerKeys = this.#reads.keysToRewind(distinctKeys)
    if (newerKeys.length === 0) return
    const oldEntries = await this.#await(this.#run.readAtSnapshot(newerKeys))
    if (oldEntries !== undefined) this.#reads.rewind(newerKeys, oldEntries)
  }

  /** Reads those keys that the run has not read yet, and checks that the earlier ones are unchanged. */
  async #readNewKeys(keys: readonly Key[]): Promise<void> {
    const unread = keys.filter((key) => !this.#reads.has(key))
    if (unread.length === 0) return

    // Wait for the caller's earlier writes before taking locks, because those writes may need the same locks.
    const earlierWrites = this.#store.waitToRead?.(unread)
    if (earlierWrites !== undefined) await earlierWrites

    // The first run takes no locks before its commit.
    const lock = this.#owner.isLocking ? this.#owner.acquire(unread, []) : undefined
    if (lock !== undefined) {
      await lock
      checkTime(this.#store, this.#owner)
    }

    // The earlier keys are compared to find out whether the snapshot can move forward to this read. The snapshot of a
    // stale run no longer moves, so a stale run compares nothing.
    const { isStale, revisions: earlier } = this.#reads
    if (isStale || this.#maySkipComparing(earlier.length)) {
      const uncomparedRead = await this.#await(this.#store.read(unread, [], this.#owner))
      if (this.#reads.isStale) return this.#reads.add(unread, uncomparedRead)
      if (this.#reads.addUnchecked(unread, uncomparedRead)) return
    }
    const comparedRead = await this.#await(this.#run.readAndMove(unread, earlier, this.#owner))
    if (comparedRead.changed !== undefined) this.#owner.conflicted(comparedRead.changed)
    this.#reads.add(unread, comparedRead)
  }

  /**
   * Beyond `maxCompared` the node refuses the comparison. It is not skipped there, because a transaction that is too
   * large would then fail only when keys happen to change, instead of every time.
   */
  #maySkipComparing(keyCount: number): boolean {
    if (keyCount <= ALWAYS_COMPARED) return false
    const { maxCompared } = this.#store
    return maxCompared === undefined || keyCount <= maxCompared
  }

  async #await<R>(request: Promise<R>): Promise<R> {
    const result = await this.#owner.during(request)
    this.#reads.noteConnection(this.#store.connection?.())
    return result
  }
}
