/** What a call reads or writes, as far as its order depends on it. */
import type { Access, Write } from '../../api/hook-events.ts'
import type { Touched } from '../../api/operations.ts'
import type { Key } from '../../api/types.ts'
import { listGuards } from '../../machine/index.ts'
import type { Call } from '../call-options.ts'
import { txn } from '../key-operations.ts'
import type { StoreOperation } from '../operation.ts'
import type { Touches } from './overlaps.ts'

/**
 * Adds what every call reads: the keys of its guards, so that the release of a lock does not pass it, and its token, so that it
 * follows a call that gives the token rights.
 */
export function touchesOfCall(touches: Touches, { guard, options: { token } }: Call): Touches {
  if (touches === undefined || (guard === undefined && token === undefined)) return touches
  const all = [...touches]
  if (typeof token === 'string') all.push({ space: 'tokens', key: token, isRead: true })
  if (guard !== undefined) for (const { key } of listGuards(guard)) all.push({ key, isRead: true })
  return all
}

/** What a validated command touches. `reads` are the keys that it compares or returns. */
export function touchesOfCommand(writes: readonly Write[], reads: readonly Access[]): Touches {
  return [...writes.map(({ key }) => key), ...reads.map(({ key }) => ({ key: key!, isRead: true }))]
}

/** What a call of the store touches. Its argument is not validated yet; an invalid one touches nothing. */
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
