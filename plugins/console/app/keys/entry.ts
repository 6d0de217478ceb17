/** Reads and writes one key. Every write is conditional on the revision that the user has seen. */
import { call, hasCode } from '../shared/api.ts'
import { duration } from '../shared/format.ts'

export interface Entry {
  /** Undefined if the key is absent. */
  readonly value: unknown
  /** 0 if the key is absent. */
  readonly revision: number
  /** In the time of `Date.now()`. */
  readonly expiresAt: number | undefined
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

/** In the order of the keys. */
export async function readEntries(keys: readonly string[], signal: AbortSignal): Promise<Entry[]> {
  const body = { keys, with_ttl: true }
  const found = await call<Record<string, Found>>('POST', 'kv/bulk/get', { body, signal })
  return keys.map((key) => {
    const { value, revision = 0, ttl } = found[key]!
    return { value, revision, expiresAt: expiryOf(ttl) }
  })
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
