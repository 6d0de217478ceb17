/** `concord-kv/adapters/better-auth`: the secondary storage of better-auth. */
import '../../engine/helpers/supported-node.cts'
import type { Store } from '../../engine/api/store.ts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { MAX_KEY_BYTES } from '../../core/codec/keys.ts'
import { ConcordError } from '../../core/errors.ts'
import { isTransformRefusal } from '../../core/hooks/tap-errors.ts'
import { type StoreSource, checkOptions, checkPrefix, checkSeconds, checkStore } from './arguments.ts'
import { keyPart } from './collection.ts'
import { countRepeatedly } from './repeated-call.ts'
import { deleteRepeatedly, noteRevision, putRepeatedly } from './repeated-write.ts'

/** Options of `secondaryStorage`. */
export interface SecondaryStorageOptions {
  /**
   * The prefix of the adapter's keys. It must end in `/` or `:`, and have at most 256 bytes. Default
   * `better-auth/`.
   */
  readonly prefix?: string
}

/** What better-auth takes as `secondaryStorage`. A key is any string. The functions need no `this`. */
export interface SecondaryStorage {
  /**
   * Resolves with the value, or with null if the key is absent or has expired. A counter is returned as a
   * string of digits.
   */
  readonly get: (key: string) => Promise<string | null>
  /** Like `get`, and deletes the key. Of all callers in all processes, only one gets the value. */
  readonly getAndDelete: (key: string) => Promise<string | null>
  /** Adds 1 atomically, and resolves with the sum. `ttl`, in seconds, applies only if the call creates the counter. */
  readonly increment: (key: string, ttl: number) => Promise<number>
  /**
   * Stores the value for `ttl` seconds, or for ever if you omit `ttl`. A `ttl` of 0 or less deletes the key.
   */
  readonly set: (key: string, value: string, ttl?: number) => Promise<void>
  /** Deletes the key. Also resolves if the key does not exist. */
  readonly delete: (key: string) => Promise<void>
}

/** The library's rate limiter counts under `ADDRESS|PATH`, and never reads these keys. */
const RATE_LIMIT_KEY = /^(?:[\d.]+|[\da-f]*:[\da-f:.]*|no-trusted-ip)\|\//i

/** Together with the prefix, it fits into the key of a limit. */
const MAX_LIMIT_KEY_BYTES = 256

const textOf = (value: unknown): string | null =>
  typeof value === 'number' ? String(value) : ((value as string | undefined) ?? null)

/**
 * Creates a secondary storage for better-auth, which you use as in
 * `betterAuth({ secondaryStorage: secondaryStorage(db), … })`. It stores sessions and verification values as
 * keys under the prefix. Errors of the store reach the library unchanged.
 *
 * If the plugin `coordination` is on, the library's rate limiter counts with `db.limit`. Its counters then
 * cannot use up the memory that sessions need.
 *
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option.
 */
export function secondaryStorage(db: StoreSource, options: SecondaryStorageOptions = {}): SecondaryStorage {
  checkStore(db)
  checkOptions(options, ['prefix'])
  const prefix = checkPrefix(options.prefix ?? 'better-auth/')
  const maxNameBytes = MAX_KEY_BYTES - Buffer.byteLength(prefix)
  const keyOf = (name: string): string => prefix + keyPart(name, maxNameBytes)

  return {
    async get(name) {
      const store = await db
      return textOf(noteRevision(store, await store.getEntry(keyOf(name)))?.value)
    },
    getAndDelete: async (name) => textOf(await takeValue(await db, keyOf(name))),
    async increment(name, ttl) {
      checkSeconds('ttl', ttl)
      // Other counters stay keys, and are not repeated: the library detects replays with them, and passes a different `ttl` each time.
      if (!RATE_LIMIT_KEY.test(name)) return incrementKey(await db, keyOf(name), ttl)
      const limitKey = prefix + keyPart(name, MAX_LIMIT_KEY_BYTES)
      return countRepeatedly(
        await db,
        async (store) => (await countRequest(store, limitKey, ttl)) ?? incrementKey(store, keyOf(name), ttl),
      )
    },
    async set(name, value, ttl) {
      const store = await db
      const key = keyOf(name)
      if (typeof ttl === 'number' && ttl <= 0) await deleteRepeatedly(store, key)
      else
        await putRepeatedly(store, {
          op: 'put',
          key,
          value,
          ttl: (ttl ?? 0) > MAX_TTL_SECONDS ? undefined : ttl,
        })
    },
    delete: async (name) => void (await deleteRepeatedly(await db, keyOf(name), { awaitsNode: true })),
  }
}

/** Reads first, so that a token that does not exist costs no write. */
async function takeValue(store: Store, key: string): Promise<unknown> {
  for (;;) {
    const entry = await store.getEntry(key)
    if (entry === undefined) return undefined
    if ((await store.deleteIf(key, { ifRevision: entry.revision })).ok) return entry.value
  }
}

/** The requests in the current window, or undefined without the plugin `coordination`. */
async function countRequest(store: Store, key: string, window: number): Promise<number | undefined> {
  try {
    // The library compares the count with its limit, which the storage is not told.
    const { ok, used } = await store.limit(key, { limit: Number.MAX_SAFE_INTEGER, window })
    return ok ? Math.max(1, used) : Number.MAX_SAFE_INTEGER
  } catch (error) {
    if (ConcordError.is(error) && error.code === 'PLUGIN_NOT_ENABLED') return undefined
    throw error
  }
}

async function incrementKey(store: Store, key: string, ttl: number): Promise<number> {
  try {
    return (await store.increment(key, { ttl })).value
  } catch (error) {
    const isNoNumber = ConcordError.is(error) && error.code === 'INVALID_VALUE'
    if (!isNoNumber && !isTransformRefusal(error)) throw error
  }
  // The key holds digits that `set` has stored, or a plugin transforms its value.
  for (;;) {
    const entry = await store.getEntry(key)
    const text = textOf(entry?.value) ?? '0'
    const sum = /^-?\d+$/.test(text) ? Number(text) + 1 : Number.NaN
    // The value may be a session, so the error does not show it.
    if (!Number.isSafeInteger(sum))
      throw invalidArgument('increment: key', 'a key with another value', 'a counter', { described: true })
    const condition = { ifRevision: entry?.revision ?? 0, ttl: entry === undefined ? ttl : entry.ttl }
    if ((await store.putIf(key, sum, condition)).ok) return sum
  }
}
