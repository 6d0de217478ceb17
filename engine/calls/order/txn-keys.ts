/** Finds the keys of a transaction, so that it can be ordered among its caller's other calls before it is validated. */
import type { UsedKey } from '../operation.ts'

/** Returns the keys that a `TxnRequest` reads and writes. Ignores whatever is malformed. */
export function keysOfTxn(request: unknown): readonly UsedKey[] {
  const { compare, success, failure } = Object(request) as Record<string, unknown>
  const keys: UsedKey[] = []
  for (const list of [compare, success, failure]) {
    for (const item of Array.isArray(list) ? list : []) {
      // A comparison has no `op`, and counts as a read.
      const { op = 'get', key } = Object(item) as Record<string, unknown>
      if (typeof key === 'string') keys.push(op === 'get' ? { key, isRead: true } : key)
    }
  }
  return keys
}
