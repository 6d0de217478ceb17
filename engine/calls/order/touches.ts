/** Works out what a call reads or writes, and on which keys it has to follow its caller's earlier calls. */
import type { Key } from '../../../core/api/types.ts'
import { type Machine, listGuards, uniqueValuesOf } from '../../../core/machine/index.ts'
import type { Call } from '../options/call-options.ts'
import type { Admission } from '../access/admission.ts'
import type { Touches } from './overlaps.ts'

/** A key that a call uses. Where a call both reads and writes, a plain string is a key that it writes. */
export type UsedKey = Key | { readonly key: Key; readonly isRead: true }

/** A write, or a part of a transaction, that may not be validated yet. */
export type KeyItem = { readonly op?: unknown; readonly key: Key; readonly value?: unknown }

/**
 * Adds what every call reads. It reads the keys of its guards, so that the release of a lock does not pass it. And it
 * reads its token, so that it follows a call that changes the token's permissions.
 */
export function touchesOfCall(touches: Touches, { guard, options: { token } }: Call): Touches {
  if (touches === undefined || (guard === undefined && token === undefined)) return touches
  const all = [...touches]
  if (typeof token === 'string') all.push({ space: 'tokens', key: token, isRead: true })
  if (guard !== undefined) for (const { key } of listGuards(guard)) all.push({ key, isRead: true })
  return all
}

/**
 * Adds the values that a call's puts take in unique indexes, and the keys that have these values now. So a put that
 * gives Ada's email address to Bob follows the deletion of Ada, but no call on other users.
 */
export function withUniqueValues(touches: Touches, machine: Machine, items: readonly KeyItem[]): Touches {
  if (touches === undefined || machine.indexes.size === 0) return touches
  try {
    const puts = items.filter(({ op }) => op === 'put')
    const values = puts.flatMap(({ key, value }) => uniqueValuesOf(machine, key, value))
    const owners = values.flatMap(({ owner }) => (owner === undefined ? [] : { key: owner, isRead: true }))
    return [...touches, ...owners, ...values.map(({ id }) => ({ space: 'unique values', key: id }))]
  } catch {
    // A value is invalid, which the call itself reports.
    return touches
  }
}

/**
 * Whether a call deletes a plugin's record, such as the ticket of a lock or the run of a schedule. Such a call is a
 * hand-over (call-order.ts), because another process then takes over.
 */
export const releasesRecord = (admission: Admission, items: readonly KeyItem[]): boolean =>
  items.some(({ op, key }) => op === 'delete' && admission.values.records.hidesWrite({ op, key }))

/** Returns the keys that a `TxnRequest` reads and writes. It is not validated yet, so this ignores what is malformed. */
export const keysOfTxn = (request: unknown): readonly UsedKey[] =>
  itemsOfTxn(request).map(({ op, key }) => (op === undefined || op === 'get' ? { key, isRead: true } : key))

/** Returns the comparisons, which have no `op`, and the operations of both branches. */
export function itemsOfTxn(request: unknown): KeyItem[] {
  const { compare, success, failure } = Object(request) as Record<string, unknown>
  const items = []
  for (const list of [compare, success, failure])
    for (const item of Array.isArray(list) ? list : []) if (typeof item?.key === 'string') items.push(item)
  return items
}
