/** Reads and writes one key. Every write is conditional on the revision that the user has seen. */
import { call, hasCode, type RequestOptions } from '../shared/api.ts'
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

export const expiryOf = (ttl: number | null | undefined): number | undefined =>
  ttl == null ? undefined : Date.now() + ttl * 1000

export const timeLeft = (expiresAt: number): string => duration(Math.max(1000, expiresAt - Date.now()))

interface Found {
  readonly value?: unknown
  readonly revision?: number
  readonly ttl?: number | null
}

export async function readEntry(key: string, signal?: AbortSignal): Promise<Entry> {
  const body = { keys: [key], with_ttl: true }
  const found = await call<Record<string, Found>>('POST', 'kv/bulk/get', { body, signal })
  const { value, revision = 0, ttl } = found[key]!
  return { value, revision, expiresAt: expiryOf(ttl) }
}

/** Resolves with the new revision; with undefined if the key does not have `revision`. */
async function change(
  method: 'PUT' | 'DELETE',
  key: string,
  revision: number,
  options?: RequestOptions,
): Promise<number | undefined> {
  const headers = revision === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${revision}"` }
  try {
    return (await call<{ revision: number }>(method, 'kv', { ...options, query: { key }, headers })).revision
  } catch (error) {
    if (hasCode(error, 'CONDITION_FAILED')) return undefined
    throw error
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
  const seconds = ttl !== 'keep' ? ttl : base.expiresAt === undefined ? null : await secondsLeft(key)
  const revision = await change('PUT', key, base.revision, { json: `{"value":${json},"ttl":${seconds}}` })
  return revision === undefined
    ? undefined
    : { value: JSON.parse(json), revision, expiresAt: expiryOf(seconds) }
}

/** Asks the node, because the browser's clock may have been adjusted since the key was read. */
async function secondsLeft(key: string): Promise<number> {
  const { expiresAt = 0 } = await readEntry(key)
  return Math.max(1, expiresAt - Date.now()) / 1000
}

/** Resolves with false if the key has changed since `base`. */
export const deleteEntry = async (key: string, base: Entry): Promise<boolean> =>
  (await change('DELETE', key, base.revision)) !== undefined
