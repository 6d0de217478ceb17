/** Reads and writes one key. Every write is conditional on the revision that the user has seen. */
import { ApiError, call, hasCode } from '../shared/api.ts'
import { duration } from '../shared/format.ts'

export interface Entry {
  /** Undefined if the key is absent, or has a `refusal`. */
  readonly value: unknown
  /** 0 if the key is absent. */
  readonly revision: number
  /** In the time of `Date.now()`. */
  readonly expiresAt: number | undefined
  /** The error of the plugin that refuses to read the value. */
  readonly refusal?: Error
}

export const ABSENT: Entry = { value: undefined, revision: 0, expiresAt: undefined }

const expiryOf = (ttl: number | null | undefined): number | undefined =>
  ttl == null ? undefined : Date.now() + ttl * 1000

export const timeLeft = (expiresAt: number): string => duration(Math.max(1000, expiresAt - Date.now()))

interface Found {
  readonly value?: unknown
  readonly revision?: number
  readonly ttl?: number | null
}

/** Names the value, if the error is that a plugin refuses to read one. */
export function refusedValueOf(
  error: unknown,
): { readonly key: string; readonly revision: number; readonly refusal: Error } | undefined {
  if (!(error instanceof ApiError) || error.isTransient) return undefined
  const { hook, key, revision } = error.details
  const isNamed = hook === 'read' && typeof key === 'string' && typeof revision === 'number'
  return isNamed ? { key, revision, refusal: error } : undefined
}

/** In the order of the keys. Each value that a plugin refuses takes one more request. */
export async function readEntries(keys: readonly string[], signal: AbortSignal): Promise<Entry[]> {
  if (keys.length === 0) return []
  try {
    const body = { keys, with_ttl: true }
    const found = await call<Record<string, Found>>('POST', 'kv/bulk/get', { body, signal })
    return keys.map((key) => {
      const { value, revision = 0, ttl } = found[key]!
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

/**
 * Resolves with undefined if the key has changed since `base`.
 *
 * @param ttl in seconds; null: none; `keep`: the key expires when it would have.
 */
export async function writeEntry(
  key: string,
  base: Entry,
  json: string,
  ttl: number | null | 'keep',
): Promise<Entry | undefined> {
  const fields = JSON.stringify({ key, ifRevision: base.revision, ttl }).slice(1)
  const saved = await call<Found>('POST', 'console/save', { json: `{"value":${json},${fields}` })
  if (saved.revision === undefined) return undefined
  return { value: JSON.parse(json), revision: saved.revision, expiresAt: expiryOf(saved.ttl) }
}

/** Resolves with false if the key has changed since `base`. */
export async function deleteEntry(key: string, base: Entry): Promise<boolean> {
  try {
    await call('DELETE', 'kv', { query: { key }, headers: { 'if-match': `"${base.revision}"` } })
    return true
  } catch (error) {
    if (hasCode(error, 'CONDITION_FAILED')) return false
    throw error
  }
}
