/**
 * Sessions with a TTL that follows their cookie: what the adapters for express-session and @fastify/session share.
 *
 * A deletion leaves a tombstone, so that the repeated save of a new session can tell a lost request from a logout:
 *
 *     PREFIX#destroyed/ID   by `destroy`
 *     PREFIX#               the common tombstone, for any id: by `clear`, by an ended cookie, and by `destroy` at the quota.
 *                           It is smaller than a session, so the deletion makes room for it.
 */
import type { Store } from '../../core/api/store.ts'
import type { TxnResult } from '../../core/api/types.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { systemPorts } from '../system/system-ports.ts'
import { type StoreSource, checkOptions, checkPrefix, checkSeconds, checkStore } from './arguments.ts'
import { Collection, mapInWindows } from './collection.ts'
import { type LostAttempt, callRepeatedly, writeRepeatedly } from './repeated-call.ts'
import { type Put, noteRevision, putRepeatedly } from './repeated-write.ts'

/** Options of a session store. */
export interface SessionStoreOptions {
  /** The beginning of its keys: at most 256 bytes, ending in `/` or `:`. Default `sessions/`. */
  readonly prefix?: string | undefined
  /** Seconds that a session lives after its last use, if its cookie has no end. More than 0; default 86400. */
  readonly ttl?: number | undefined
  /**
   * For this many seconds after a session was destroyed, no request can create a session with its id. Default 300. Pass 0 if
   * your generator of ids can return the id of a destroyed session. A session that was loaded or saved before is never
   * created again, whatever this option says.
   */
  readonly tombstoneTtl?: number | undefined
}

/** A session of either library, or its JSON form. */
export interface SessionLike {
  readonly cookie?: {
    readonly maxAge?: unknown
    readonly originalMaxAge?: number | null
    readonly expires?: Date | string | null
  }
  readonly save?: unknown
}

/** A callback of a store, as the libraries pass it. */
export type Callback<T = undefined> = (error?: unknown, result?: T) => void

/** Both libraries' sessions and cookies are class instances, which the store refuses. */
export const toJson = <T>(value: T): T => JSON.parse(JSON.stringify(value)) as T

/**
 * Reports the outcome to `callback`, once. Without one, a failure becomes a warning: a logout must not fail silently. So does an
 * error of the callback, which would otherwise end the process.
 */
export function settle<T>(work: Promise<T>, callback: Callback<T> | undefined): void {
  work
    .then(
      (result) => callback?.(null, result),
      (error: Error) => (callback === undefined ? warn(error) : callback(error)),
    )
    .catch(warn)
}

const warn = (error: unknown): void => process.emitWarning(error instanceof Error ? error : String(error))

/** Whether `session` belongs to a request. The application may also pass plain data to a store. */
export const isOfRequest = (session: SessionLike): boolean => typeof session.save === 'function'

const absent = (key: string): { readonly key: string; readonly revision: 0 } => ({ key, revision: 0 })

export class Sessions {
  readonly live: Collection<SessionLike>
  readonly #tombstones: Collection<true>
  readonly #commonTombstone: string
  readonly #db: StoreSource
  readonly #defaultTtl: number
  readonly #tombstoneTtl: number
  /** The id under which an object was loaded or saved. */
  readonly #storedIds = new WeakMap<object, string>()

  /** @param otherOptions the options that the adapter handles itself. */
  constructor(db: StoreSource, options: SessionStoreOptions, otherOptions: readonly string[] = []) {
    checkStore(db)
    checkOptions(options, ['prefix', 'ttl', 'tombstoneTtl', ...otherOptions])
    const { prefix = 'sessions/', ttl = 86_400, tombstoneTtl = 300 } = options
    this.#db = db
    this.live = new Collection(db, checkPrefix(prefix))
    this.#tombstones = new Collection(db, `${prefix}#destroyed/`)
    this.#commonTombstone = `${prefix}#`
    this.#defaultTtl = checkSeconds('ttl', ttl)
    this.#tombstoneTtl = checkSeconds('tombstoneTtl', tombstoneTtl, { allowZero: true })
  }

  async get(id: string): Promise<SessionLike | undefined> {
    const data = await this.live.get(id)
    if (data !== undefined) this.markStored(id, data)
    return data
  }

  /** From now on, a save of `session` under `id` only updates. */
  markStored(id: string, session: SessionLike): void {
    if (typeof session === 'object' && session !== null) this.#storedIds.set(session, id)
  }

  /** The id under which `session` was loaded or saved; undefined for a new one. */
  storedIdOf(session: SessionLike): string | undefined {
    return this.#storedIds.get(session)
  }

  /**
   * A session that has been in the store is saved only while it is still there: a logout, an expiry or `clear()` is final.
   * A new session of a request is not saved over a tombstone; new plain data is. A skipped save also resolves.
   */
  async set(id: string, session: SessionLike): Promise<undefined> {
    const ttl = this.#ttlOf(session)
    if (ttl <= 0) return this.#delete(this.live.keyOf(id))
    const put: Put = { op: 'put', ...this.live.itemOf(id, toJson(session)), ttl }
    const wasStored = this.storedIdOf(session) === id
    const isNewOfRequest = !wasStored && isOfRequest(session)
    const tombstone = this.#tombstones.keyOf(id)
    // A compare can only ask for absence, so an update is the other branch.
    const request = wasStored
      ? { compare: [absent(put.key)], success: [], failure: [put] }
      : { compare: isNewOfRequest ? [absent(tombstone)] : [], success: [put] }

    const whenAbsent = async (store: Store, lost: LostAttempt): Promise<TxnResult | undefined> => {
      if (wasStored) return undefined
      // The session, or its tombstone, may have expired since the lost attempt.
      if (Math.min(ttl, this.#tombstoneTtl) * 1000 <= lost.timeoutMs) throw lost.error
      const compare = [put.key, tombstone, this.#commonTombstone].map(absent)
      const result = await store.txn({ compare, success: [put] })
      if (result.succeeded || (isNewOfRequest && (await store.get(tombstone)) !== undefined)) return result
      throw lost.error
    }
    await putRepeatedly(await this.#db, put, {
      first: (store) => store.txn(request),
      whenAbsent,
      awaitsNode: true,
    })
    if (isNewOfRequest) this.markStored(id, session)
  }

  /**
   * Stores the cookie of `session`, and nothing else of it, if the session still exists.
   *
   * @param loadedMaxAge the `originalMaxAge` of the cookie when the request began; undefined if that is not known.
   */
  async touch(id: string, session: SessionLike, loadedMaxAge: number | null | undefined): Promise<undefined> {
    const isUnchanged = loadedMaxAge !== undefined && hasMaxAge(session, loadedMaxAge)
    const renewed = toJson({ cookie: session.cookie })
    const ttl = this.#ttlOf(session)
    const db = await this.#db
    const attempt = async (store: Store): Promise<void> => {
      // A round fails only if another request has written meanwhile, which has renewed the session too.
      for (let rounds = isUnchanged ? 1 : 10; rounds > 0; rounds--) {
        const entry = await this.live.getEntry(id, store)
        if (entry === undefined) return
        // A parallel request has given the cookie another lifetime.
        if (isUnchanged && !hasMaxAge(entry.value, loadedMaxAge)) return
        if (ttl <= 0) return this.#delete(entry.key)
        const value = { ...entry.value, ...renewed } as SessionLike
        const result = await store.txn({
          compare: [{ key: entry.key, revision: entry.revision }],
          success: [{ op: 'put', ...this.live.itemOf(id, value), ttl }],
        })
        if (noteRevision(db, result).succeeded) return
      }
    }
    await callRepeatedly(db, { attempt, awaitsNode: true })
  }

  async destroy(id: string): Promise<undefined> {
    return this.#delete(this.live.keyOf(id), [this.#tombstones.keyOf(id), this.#commonTombstone])
  }

  /** Deletes the sessions that exist at the call. Not atomic. */
  async clear(): Promise<void> {
    await mapInWindows(await this.live.keys(), (key) => this.#delete(key))
  }

  /** Deletes a session, and writes the first of `tombstones` for which the store has room. */
  async #delete(key: string, tombstones = [this.#commonTombstone]): Promise<undefined> {
    const ttl = this.#tombstoneTtl
    const attempt = async (store: Store): Promise<unknown> => {
      for (const tombstone of ttl > 0 ? tombstones : []) {
        try {
          return await store.txn({
            success: [
              { op: 'delete', key },
              { op: 'put', key: tombstone, value: true, ttl },
            ],
          })
        } catch (error) {
          if (!ConcordError.is(error)) throw error
          // A token that may only delete can still clear the sessions.
          const mayOnlyDelete = error.code === 'FORBIDDEN' && tombstone === this.#commonTombstone
          if (error.code !== 'MEMORY_FULL' && !mayOnlyDelete) throw error
        }
      }
      return store.delete(key)
    }
    // Without `isFinal`, a later save of a parallel request would keep the session alive.
    await writeRepeatedly(await this.#db, { key, attempt, isFinal: true, awaitsNode: true })
  }

  /** Seconds until the cookie ends; 0 or less if it has ended. */
  #ttlOf({ cookie }: SessionLike): number {
    // `maxAge` comes first: the library computes it with the clock that set `expires`, which a test may have replaced.
    const leftMs =
      typeof cookie?.maxAge === 'number'
        ? cookie.maxAge
        : new Date(cookie?.expires ?? Number.NaN).getTime() - systemPorts.clock.wallMs()
    return Number.isNaN(leftMs) ? this.#defaultTtl : Math.min(leftMs / 1000, MAX_TTL_SECONDS)
  }
}

/** express-session derives `originalMaxAge` from two readings of the clock on every request, so it drifts a little. */
function hasMaxAge({ cookie }: SessionLike, maxAge: number | null): boolean {
  const found = cookie?.originalMaxAge ?? null
  return found === null || maxAge === null ? found === maxAge : Math.abs(found - maxAge) < 500
}
