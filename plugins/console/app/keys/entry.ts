/**
 * Reads, writes and deletes keys for the console, Concord's web page for operators.
 *
 * Someone else may change a key while the user is editing it, and the user's save must not overwrite that change. Each
 * key has a revision, a number that rises when the key is written. So every write and deletion here sends the revision
 * that the user has seen, and the server carries it out only if the key still has that revision. Only a user
 * who insists after such a conflict writes without that condition.
 *
 * A plugin on the server can inspect values as they are read, and can refuse one by throwing. Such a key is returned
 * with the error in place of its value, so that the page can still show the other keys.
 */
import { ApiError, call, hasCode, mayBeApplied } from '../shared/api.ts'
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
const expiryOf = (ttl: number | null | undefined): number | undefined =>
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
export async function readEntries(keys: readonly string[], signal: AbortSignal): Promise<Entry[]> {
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

/** What a save writes. */
export interface Edit {
  /** The new value as JSON text, which is sent unchanged. */
  readonly json: string
  /** The seconds until the key expires. With null it does not expire, and with `keep` its expiry stays as it is. */
  readonly ttl: number | null | 'keep'
  /** The time of expiry that results from `ttl`. */
  readonly expiresAt: number | undefined
}

/** @param base the entry that the user has edited, or `ABSENT` for a new key. */
export const editOf = (base: Entry, json: string, ttl: Edit['ttl']): Edit => ({
  json,
  ttl,
  expiresAt: ttl === 'keep' ? base.expiresAt : expiryOf(ttl),
})

/** The page knows a time of expiry only roughly, because requests take time. */
const EXPIRY_TOLERANCE_MS = 3000
const READ_BACK_MS = 2000

/** Whether the entry has the value and the expiry that the edit writes. */
export const isResultOf = ({ json, expiresAt }: Edit, entry: Entry): boolean =>
  JSON.stringify(entry.value) === JSON.stringify(JSON.parse(json)) &&
  Math.abs((entry.expiresAt ?? 0) - (expiresAt ?? 0)) <= EXPIRY_TOLERANCE_MS

/**
 * Saves an edit, and resolves with the new entry. If the key does not have the revision `ifRevision`, it writes nothing
 * and resolves with undefined. With null, any revision will do.
 *
 * If the response is lost, the save may have been applied. A browser or a proxy may also repeat the request, which then
 * conflicts with its own first attempt. In both cases this function reads the key, and succeeds if it finds the edit.
 */
export async function writeEntry(
  key: string,
  edit: Edit,
  ifRevision: number | null,
): Promise<Entry | undefined> {
  const findEdit = async (): Promise<Entry | undefined> => {
    const [entry] = await readEntries([key], AbortSignal.timeout(READ_BACK_MS)).catch(() => [])
    return entry !== undefined && entry.revision !== ifRevision && isResultOf(edit, entry) ? entry : undefined
  }
  // The value is JSON text already, so the body is put together as text. `slice` drops the `{` of the other fields.
  const fields = JSON.stringify({ key, ifRevision, ttl: edit.ttl }).slice(1)
  try {
    const saved = await call<Found>('POST', 'console/save', { json: `{"value":${edit.json},${fields}` })
    if (saved.revision === undefined) return await findEdit()
    return { value: JSON.parse(edit.json), revision: saved.revision, expiresAt: expiryOf(saved.ttl) }
  } catch (error) {
    const entry = mayBeApplied(error) ? await findEdit() : undefined
    if (entry === undefined) throw error
    return entry
  }
}

/** Deletes the key. Resolves with false if it does not have the revision `ifRevision`. With null, any will do. */
export async function deleteEntry(key: string, ifRevision: number | null): Promise<boolean> {
  try {
    const headers: Record<string, string> = ifRevision === null ? {} : { 'if-match': `"${ifRevision}"` }
    await call('DELETE', 'kv', { query: { key }, headers })
    return true
  } catch (error) {
    if (hasCode(error, 'CONDITION_FAILED')) return false
    throw error
  }
}
