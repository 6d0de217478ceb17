/**
 * Creates, updates and deletes the keys of web sessions, so that no write undoes a logout.
 *
 * A write is repeated after a "lost attempt", whose answer never came. If the key of a new session is absent then,
 * either the attempt did not arrive, or it did and a logout has followed. To tell these apart, a deletion leaves a
 * tombstone, a key that lives for `tombstoneTtl`. A creation is not repeated while a tombstone covers its id.
 *
 *   PREFIX + ID           A session.
 *   PREFIX#destroyed/ID   The tombstone of one session, written by `destroy`.
 *   PREFIX#               The common tombstone, which covers every id. It is written by all other deletions, and by
 *                         `destroy` if the store is full. It is smaller than a session, so the deletion makes room.
 */
import type { Store } from '../../engine/api/store.ts'
import type { TxnResult } from '../../core/api/types.ts'
import { ConcordError } from '../../core/errors.ts'
import type { StoreSource } from './arguments.ts'
import { Collection, mapInWindows } from './collection.ts'
import { trackWrite } from './pending-writes.ts'
import { type LostAttempt, type RepeatableCall, callRepeatedly, writeRepeatedly } from './repeated-call.ts'
import { type Put, type PutRules, putRepeatedly } from './repeated-write.ts'
import type { Save, SessionLike } from './session-data.ts'

/** A condition for a transaction: the key does not exist. */
const absent = (key: string): { readonly key: string; readonly revision: 0 } => ({ key, revision: 0 })

export class SessionTable {
  readonly db: StoreSource
  /** The sessions themselves, as opposed to their tombstones. */
  readonly live: Collection<SessionLike>
  readonly #tombstones: Collection<true>
  readonly #commonTombstone: string
  /** In seconds. With 0, no tombstone is written. */
  readonly #tombstoneTtl: number

  constructor(db: StoreSource, prefix: string, tombstoneTtl: number) {
    this.db = db
    this.live = new Collection(db, prefix)
    this.#tombstones = new Collection(db, `${prefix}#destroyed/`)
    this.#commonTombstone = `${prefix}#`
    this.#tombstoneTtl = tombstoneTtl
  }

  /** Writes a session only if its key exists. If the key is absent after a lost attempt, the session has ended. */
  update({ id, data, ttl }: Save): Promise<undefined> {
    const put: Put = { op: 'put', ...this.live.itemOf(id, data), ttl }
    // A transaction can test that a key is absent, but not that it exists. So the put is in the `failure` branch.
    const first = (store: Store): Promise<TxnResult> =>
      store.txn({ compare: [absent(put.key)], success: [], failure: [put] })
    return this.track(put.key, this.#put(put, { first, whenAbsent: async () => undefined }))
  }

  /** Writes a new session. `ifDestroyed` says what to do if its id has a tombstone of its own. */
  create({ id, data, ttl }: Save, { ifDestroyed }: { ifDestroyed: 'skip' | 'write' }): Promise<undefined> {
    const put: Put = { op: 'put', ...this.live.itemOf(id, data), ttl }
    const tombstone = this.#tombstones.keyOf(id)
    const first = (store: Store): Promise<TxnResult> =>
      store.txn({ compare: ifDestroyed === 'skip' ? [absent(tombstone)] : [], success: [put] })
    const whenAbsent = async (store: Store, lost: LostAttempt): Promise<TxnResult> => {
      // With a TTL this short, the session or its tombstone may have expired since the lost attempt. Their absence then
      // proves nothing, so give up.
      if (Math.min(ttl, this.#tombstoneTtl) * 1000 <= lost.timeoutMs) throw lost.error
      const compare = [put.key, tombstone, this.#commonTombstone].map(absent)
      const result = await store.txn({ compare, success: [put] })
      if (result.succeeded) return result
      if (ifDestroyed === 'skip' && (await store.get(tombstone)) !== undefined) return result
      throw lost.error
    }
    return this.track(put.key, this.#put(put, { first, whenAbsent }))
  }

  async #put(put: Put, rules: PutRules): Promise<undefined> {
    await putRepeatedly(await this.db, put, { ...rules, awaitsNode: true })
  }

  async destroy(id: string): Promise<undefined> {
    return this.delete(this.live.keyOf(id), [this.#tombstones.keyOf(id), this.#commonTombstone])
  }

  /** Deletes the sessions that exist at the call. Not atomic. */
  async clear(): Promise<void> {
    await mapInWindows(await this.live.keys(), (key) => this.delete(key))
  }

  /** Deletes a session. Unless `tombstoneTtl` is 0, it also writes the first of `tombstones` that the store accepts. */
  async delete(key: string, tombstones = [this.#commonTombstone]): Promise<undefined> {
    const attempt = async (store: Store): Promise<void> => {
      for (const tombstone of this.#tombstoneTtl > 0 ? tombstones : [])
        if (await this.#tryReplace(store, key, tombstone)) return
      await store.delete(key)
    }
    // A lost write is normally not repeated once a later write to its key has begun. `isFinal` repeats the deletion
    // anyway. Otherwise a save by a parallel request would keep the session alive.
    const write = async (): Promise<unknown> =>
      writeRepeatedly(await this.db, { key, attempt, isFinal: true, awaitsNode: true })
    await this.track(key, write())
  }

  /** Replaces a session by a tombstone. Resolves with false, and changes nothing, if the tombstone cannot be written. */
  async #tryReplace(store: Store, key: string, tombstone: string): Promise<boolean> {
    const put: Put = { op: 'put', key: tombstone, value: true, ttl: this.#tombstoneTtl }
    try {
      await store.txn({ success: [{ op: 'delete', key }, put] })
      return true
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      // If the store's access token may delete but not write, `clear` must still work, so do without the tombstone.
      const mayOnlyDelete = error.code === 'FORBIDDEN' && tombstone === this.#commonTombstone
      if (error.code === 'MEMORY_FULL' || mayOnlyDelete) return false
      throw error
    }
  }

  /** Makes a call, and repeats it while the store is unreachable, until the store's timeout has passed. */
  async repeat<R>(attempt: RepeatableCall<R>['attempt']): Promise<R> {
    return callRepeatedly(await this.db, { attempt, awaitsNode: true })
  }

  /** Makes later reads of the key wait for `write`, and returns `write`. */
  track<R>(key: string, write: Promise<R>): Promise<R> {
    return trackWrite(this.db, key, write)
  }
}
