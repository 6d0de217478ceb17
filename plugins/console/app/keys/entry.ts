/**
 * Reads keys for the console, Concord's web page for operators. Each key has a revision, a number that rises when the
 * key is written.
 *
 * A plugin on the server can inspect values as they are read, and can refuse one by throwing. Such a key is returned
 * with the error in place of its value, so that the page can still show the other keys.
 */
import { ApiError, call } from '../shared/api.ts'
import { duration } from '../shared/format.ts'

/** A key's state, as the page last saw it. */
export interface Entry {
  /** Undefined if the key is absent, or has a `refusal`. */
  readonly value: unknown
  /** 0 if the key is absent. */
  readonly revision: number
  /** When the key expires, on the clock of `Date.now()`. Undefined if the key does not expire. */
  readonly expiresAt: number | undefined
  /** The error of the plugin that refuses to read the value. */
  readonly refusal?: Error
}

export const ABSENT: Entry = { value: undefined, revision: 0, expiresAt: undefined }

/** Converts the seconds that a key has left (its TTL) into a time on the browser's clock. */
export const expiryOf = (ttl: number | null | undefined): number | undefined =>
  ttl == null ? undefined : Date.now() + ttl * 1000

/** Formats the time until `expiresAt`. It shows at least one second, even if that time has passed. */
export const timeLeft = (expiresAt: number): string => duration(Math.max(1000, expiresAt - Date.now()))

/** Completes "The key …". */
export const expiryText = (expiresAt: number | undefined): string =>
  expiresAt === undefined ? 'does not expire' : `expires in ${timeLeft(expiresAt)}`

/** The server's answer about one key. `ttl` is in seconds. */
interface Found {
  readonly value?: unknown
  readonly revision?: number
  readonly ttl?: number | null
}

/**
 * Checks whether the error says that a plugin has refused to read a value. If so, returns the key and revision that the
 * error names. Returns undefined for other errors, including those that may go away on a retry.
 */
export function refusedValueOf(
  error: unknown,
): { readonly key: string; readonly revision: number; readonly refusal: Error } | undefined {
  if (!(error instanceof ApiError) || error.isTransient) return undefined
  const { hook, key, revision } = error.details
  const isNamed = hook === 'read' && typeof key === 'string' && typeof revision === 'number'
  return isNamed ? { key, revision, refusal: error } : undefined
}

/**
 * Reads the keys, and returns their entries in the same order. Normally that takes one request.
 *
 * If a plugin refuses one value, the whole request fails. The function then asks again without that key, and inserts an
 * entry with the `refusal` in the key's position. So each refused value costs one more request.
 */
export async function readEntries(keys: readonly string[], signal?: AbortSignal): Promise<Entry[]> {
  if (keys.length === 0) return []
  try {
    const body = { keys, with_ttl: true }
    const entries = await call<Record<string, Found>>('POST', 'kv/bulk/get', { body, signal })
    return keys.map((key) => {
      const { value, revision = 0, ttl } = entries[key]!
      return { value, revision, expiresAt: expiryOf(ttl) }
    })
  } catch (error) {
    const refused = refusedValueOf(error)
    if (refused === undefined || !keys.includes(refused.key)) throw error
    const at = keys.indexOf(refused.key)
    const others = await readEntries(keys.toSpliced(at, 1), signal)
    return others.toSpliced(at, 0, { ...ABSENT, revision: refused.revision, refusal: refused.refusal })
  }
}
