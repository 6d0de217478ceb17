/**
 * Changes keys for the console: saves, reverts and deletes them.
 *
 * Someone else may change a key while the user is looking at it, and the user must not overwrite that change unawares.
 * So each write sends the revision that the user has seen, and the node carries it out only if the key still has that
 * revision. Only a user who insists after such a conflict writes without that condition.
 *
 * The response does not always tell whether a write was applied. It may be lost. A browser or a proxy may also repeat
 * the request, which then conflicts with its own first attempt. In both cases `perform` reads the key, and looks for the
 * write's result. If it cannot tell either, the write is unconfirmed, and `useLateResult` keeps looking.
 */
import { useEffect, useState } from 'preact/hooks'
import { dismiss } from '../shared/action.tsx'
import { call, hasCode, mayBeApplied } from '../shared/api.ts'
import { ABSENT, type Entry, expiryOf, readEntries } from './entry.ts'

/** The page knows a time of expiry only roughly, because requests take time. */
const EXPIRY_TOLERANCE_MS = 3000
const READ_BACK_MS = 2000

/** The seconds until the key expires. With null it does not expire, and with `keep` its expiry stays as it is. */
export type Ttl = number | null | 'keep'

/** What a write begins with. */
export interface Target {
  readonly key: string
  /** The entry that the user has seen. */
  readonly base: Entry
  /** Write even if the key has changed since. */
  readonly isForced?: boolean
}

export interface Write extends Target {
  /** The new value. Undefined for a deletion. */
  readonly value: unknown
  readonly ttl: Ttl
  /** When the user has asked for the write, on the clock of `Date.now()`. */
  readonly startMs: number
  /** Sends the request. Resolves with the new entry, or with undefined if the key does not have the revision. */
  readonly send: (ifRevision: number | undefined) => Promise<Entry | undefined>
}

/** @param json the new value as JSON text, which is sent unchanged. */
export function saveOf(target: Target, json: string, ttl: Ttl): Write {
  const value: unknown = JSON.parse(json)
  const send: Write['send'] = async (ifRevision) => {
    // The value is JSON text already, so the body is put together as text. `slice` drops the `{` of the other fields.
    const fields = JSON.stringify({ key: target.key, ifRevision: ifRevision ?? null, ttl }).slice(1)
    const saved = await call<{ revision?: number; ttl?: number | null }>('POST', 'console/save', {
      json: `{"value":${json},${fields}`,
    })
    if (saved.revision === undefined) return undefined
    return { value, revision: saved.revision, expiresAt: expiryOf(saved.ttl) }
  }
  return { ...target, value, ttl, startMs: Date.now(), send }
}

/** A value from the history of a key, with the TTL that it had. */
export interface Version {
  readonly revision: number
  readonly value?: unknown
  readonly ttl?: number | null
}

export function revertOf(target: Target, { revision, value, ttl = null }: Version): Write {
  const send: Write['send'] = async (ifRevision) => {
    const body = { key: target.key, revision, ifRevision }
    const result = await call<{ ok: boolean; revision: number }>('POST', 'revert', { body })
    return result.ok ? { value, revision: result.revision, expiresAt: expiryOf(ttl) } : undefined
  }
  return { ...target, value, ttl, startMs: Date.now(), send }
}

export function deletionOf(target: Target): Write {
  const send: Write['send'] = async (ifRevision) => {
    const headers: Record<string, string> = ifRevision === undefined ? {} : { 'if-match': `"${ifRevision}"` }
    try {
      await call('DELETE', 'kv', { query: { key: target.key }, headers })
      return ABSENT
    } catch (error) {
      if (hasCode(error, 'CONDITION_FAILED')) return undefined
      throw error
    }
  }
  return { ...target, value: undefined, ttl: null, startMs: Date.now(), send }
}

function hasExpiryOf({ base, ttl, startMs }: Write, { expiresAt }: Entry): boolean {
  const isBetween = (earliest: number, latest: number): boolean =>
    expiresAt !== undefined &&
    expiresAt >= earliest - EXPIRY_TOLERANCE_MS &&
    expiresAt <= latest + EXPIRY_TOLERANCE_MS
  // A TTL counts from the moment at which the node has applied the write, which may be any time since its start.
  if (typeof ttl === 'number') return isBetween(startMs + ttl * 1000, Date.now() + ttl * 1000)
  if (ttl === null || base.expiresAt === undefined) return expiresAt === undefined
  return isBetween(base.expiresAt, base.expiresAt)
}

/** Whether the key has changed since the user saw it, and now has the value and the expiry that the write gives it. */
export const isResultOf = (write: Write, entry: Entry): boolean =>
  entry.revision !== write.base.revision &&
  entry.refusal === undefined &&
  JSON.stringify(entry.value) === JSON.stringify(write.value) &&
  hasExpiryOf(write, entry)

/**
 * Makes the write, and resolves with the new entry. Resolves with undefined if another change has come first.
 *
 * @param onUnconfirmed called before the rejection, if the write may or may not have been applied.
 */
export async function perform(write: Write, onUnconfirmed: () => void): Promise<Entry | undefined> {
  const findResult = async (): Promise<Entry | undefined> => {
    const [entry] = await readEntries([write.key], AbortSignal.timeout(READ_BACK_MS)).catch(() => [])
    return entry !== undefined && isResultOf(write, entry) ? entry : undefined
  }
  try {
    return (await write.send(write.isForced ? undefined : write.base.revision)) ?? (await findResult())
  } catch (error) {
    if (!mayBeApplied(error)) throw error
    const entry = await findResult()
    if (entry !== undefined) return entry
    onUnconfirmed()
    throw error
  }
}

/**
 * Calls `onResult` when `entry` turns out to be the result of an unconfirmed write, for example when the node is back
 * after an outage. Also removes the failure that the page has reported for that write.
 *
 * @param title the title of the action that has made the write.
 */
export function useLateResult(
  title: string,
  unconfirmed: Write | undefined,
  entry: Entry,
  onResult: () => void,
): void {
  // Not a layout effect, which could run before the failure is reported.
  useEffect(() => {
    if (unconfirmed === undefined || !isResultOf(unconfirmed, entry)) return
    dismiss(title)
    onResult()
  }, [unconfirmed, entry.revision])
}

type OnApplied = (result: Entry) => void

/**
 * Returns a function that makes a write, and resolves with false if another change has come first. It calls `onApplied`
 * as soon as the write is known to be applied, which may be long after it has rejected.
 *
 * @param title the title of the action that makes the write.
 * @param entry the key's entry, which the caller keeps up to date.
 */
export function useWrite(
  title: string,
  entry: Entry,
): (write: Write, onApplied: OnApplied) => Promise<boolean> {
  const [unconfirmed, setUnconfirmed] = useState<{ readonly write: Write; readonly onApplied: OnApplied }>()
  useLateResult(title, unconfirmed?.write, entry, () => {
    setUnconfirmed(undefined)
    unconfirmed!.onApplied(entry)
  })
  // After any other change of the key, a matching entry would be someone else's work.
  useEffect(() => setUnconfirmed(undefined), [entry.revision])
  return async (write, onApplied) => {
    setUnconfirmed(undefined)
    const result = await perform(write, () => setUnconfirmed({ write, onApplied }))
    if (result !== undefined) onApplied(result)
    return result !== undefined
  }
}
