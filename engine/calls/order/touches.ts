/** Works out what a call reads or writes, and on which keys it has to follow its caller's earlier calls. */
import type { Touched } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import { type Machine, listGuards } from '../../../core/machine/index.ts'
import type { Call } from '../options/call-options.ts'
import type { Admission } from '../access/admission.ts'
import type { Touches } from './overlaps.ts'

/** A key that a call uses. Where a call both reads and writes, a plain string is a key that it writes. */
export type UsedKey = Key | { readonly key: Key; readonly isRead: true }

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
 * Adds the prefix of each unique index that covers a written key. An earlier write to any key of that index may take
 * or free the value that this call writes, or may depend on the value that this call frees. Returns `touches` itself if
 * no unique index covers a written key.
 */
export function withUniquePrefixes(touches: Touches, { indexes }: Machine): Touches {
  if (touches === undefined || indexes.size === 0) return touches
  const prefixes: Touched[] = []
  for (const { unique, definition } of indexes.values()) {
    const { prefix } = definition
    if (unique !== undefined && touches.some((touched) => writesBelow(touched, prefix)))
      prefixes.push({ prefix, isRead: true })
  }
  return prefixes.length === 0 ? touches : [...touches, ...prefixes]
}

function writesBelow(touched: Key | Touched, indexPrefix: string): boolean {
  if (typeof touched === 'string') return touched.startsWith(indexPrefix)
  const { key, prefix, space = '', isRead } = touched
  if (isRead === true || space !== '') return false
  if (key !== undefined) return key.startsWith(indexPrefix)
  return prefix!.startsWith(indexPrefix) || indexPrefix.startsWith(prefix!)
}

/**
 * Whether deleting this key releases a plugin's record, such as the ticket of a lock or the run of a schedule. Another
 * process then takes over, and must find all that the caller has written before. So such a delete follows all keys.
 */
export const releasesRecord = ({ admission }: { readonly admission: Admission }, key: Key): boolean =>
  admission.values.records.hidesWrite({ op: 'delete', key })

/** Returns the keys that a `TxnRequest` reads and writes. It is not validated yet, so this ignores what is malformed. */
export const keysOfTxn = (request: unknown): readonly UsedKey[] =>
  itemsOfTxn(request).map(({ op, key }) => (op === undefined || op === 'get' ? { key, isRead: true } : key))

export const deletedKeysOfTxn = (request: unknown): readonly Key[] =>
  itemsOfTxn(request).flatMap(({ op, key }) => (op === 'delete' ? key : []))

/** Returns the comparisons, which have no `op`, and the operations of both branches. */
function itemsOfTxn(request: unknown): { readonly op?: unknown; readonly key: Key }[] {
  const { compare, success, failure } = Object(request) as Record<string, unknown>
  const items = []
  for (const list of [compare, success, failure])
    for (const item of Array.isArray(list) ? list : []) if (typeof item?.key === 'string') items.push(item)
  return items
}
