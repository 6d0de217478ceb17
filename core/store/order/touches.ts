/** What a call reads or writes, as far as its order depends on it. */
import type { Touched } from '../../api/operations.ts'
import type { Key } from '../../api/types.ts'
import { type Guards, listGuards } from '../../machine/index.ts'
import { txn } from '../key-operations.ts'
import type { StoreOperation } from '../operation.ts'
import type { Touches } from './overlaps.ts'

/** A guarded call reads the keys of its guards, so the release of a lock does not pass it. */
export const withGuards = (touches: Touches, guard: Guards | undefined): Touches =>
  touches === undefined || guard === undefined
    ? touches
    : [...touches, ...listGuards(guard).map(({ key }) => ({ key, isRead: true }))]

/** What a write of the store touches. Its argument is not validated yet; an invalid one writes nothing. */
export function touchesOf(operation: StoreOperation, first: unknown): Touches {
  if (operation === txn) {
    const { compare, success, failure } = Object(first) as Record<string, unknown>
    const touches: (Key | Touched)[] = []
    for (const list of [compare, success, failure]) {
      for (const item of Array.isArray(list) ? list : []) {
        const { op = 'get', key } = Object(item) as Record<string, unknown>
        if (typeof key === 'string') touches.push(op === 'get' ? { key, isRead: true } : key)
      }
    }
    return touches
  }
  if (operation.keys === undefined) return undefined
  const keys = operation.keys(first as never) ?? []
  return typeof keys === 'string' ? [keys] : keys
}
