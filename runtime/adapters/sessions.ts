/** Sessions with a TTL that follows their cookie: what the adapters for express-session and @fastify/session share. */
import type { Store } from '../../core/api/store.ts'
import type { TxnOperation } from '../../core/api/types.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { systemPorts } from '../system/system-ports.ts'
import { type StoreSource, checkOptions, checkPrefix, checkSeconds, checkStore } from './arguments.ts'
import { Collection } from './collection.ts'
import { type Failure, type Put, replaceOnly, writeRepeatedly } from './repeated-write.ts'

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

export class Sessions {
  readonly live: Collection<SessionLike>
  readonly #tombstones: Collection<true>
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
    const write = this.#write(id, toJson(session), this.#ttlOf(session))
    const wasStored = this.storedIdOf(session) === id
    const isNewOfRequest = !wasStored && isOfRequest(session)
    const attempt = (store: Store, failure: Failure | undefined): Promise<unknown> => {
      // A compare can only ask for absence, so the write is the other branch.
      if (wasStored)
        return store.txn({ compare: [{ key: write.key, revision: 0 }], success: [], failure: [write] })
      if (failure !== undefined && write.op === 'put')
        return this.#createAgain(store, id, write, isNewOfRequest, failure)
      return store.txn({ compare: isNewOfRequest ? this.#notDestroyed(id) : [], success: [write] })
    }
    await writeRepeatedly(await this.#db, { key: write.key, attempt, awaitsNode: true })
    if (isNewOfRequest && write.op === 'put') this.markStored(id, session)
  }

  /** Repeats the save of a session that was not loaded. A logout may have destroyed it since the first attempt. */
  async #createAgain(
    store: Store,
    id: string,
    put: Put,
    isNewOfRequest: boolean,
    failure: Failure,
  ): Promise<void> {
    if (this.#tombstoneTtl * 1000 > failure.timeoutMs) {
      const { succeeded } = await store.txn({ compare: this.#notDestroyed(id), success: [put] })
      // Plain data may be saved over a tombstone, but only over one that is older than the call.
      if (!succeeded && !isNewOfRequest) throw failure.error
    } else {
      await replaceOnly(store, put, failure)
    }
  }

  #notDestroyed(id: string): { readonly key: string; readonly revision: number }[] {
    return [{ key: this.#tombstones.keyOf(id), revision: 0 }]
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
    const attempt = async (store: Store): Promise<void> => {
      // A round fails only if another request has written meanwhile, which has renewed the session too.
      for (let rounds = isUnchanged ? 1 : 10; rounds > 0; rounds--) {
        const entry = await this.live.getEntry(id, store)
        if (entry === undefined) return
        // A parallel request has given the cookie another lifetime.
        if (isUnchanged && !hasMaxAge(entry.value, loadedMaxAge)) return
        const value = { ...entry.value, ...renewed } as SessionLike
        const { succeeded } = await store.txn({
          compare: [{ key: entry.key, revision: entry.revision }],
          success: [this.#write(id, value, ttl)],
        })
        if (succeeded) return
      }
    }
    await writeRepeatedly(await this.#db, { key: undefined, attempt, awaitsNode: true })
  }

  async destroy(id: string): Promise<undefined> {
    const success: TxnOperation[] = [{ op: 'delete', key: this.live.keyOf(id) }]
    if (this.#tombstoneTtl > 0) {
      success.push({ op: 'put', key: this.#tombstones.keyOf(id), value: true, ttl: this.#tombstoneTtl })
    }
    await writeRepeatedly(await this.#db, {
      key: this.live.keyOf(id),
      attempt: (store) => store.txn({ success }),
      // A later save of a parallel request would otherwise keep the session alive.
      isFinal: true,
      awaitsNode: true,
    })
  }

  #write(id: string, value: SessionLike, ttl: number): TxnOperation {
    return ttl > 0
      ? { op: 'put', ...this.live.itemOf(id, value), ttl }
      : { op: 'delete', key: this.live.keyOf(id) }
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
