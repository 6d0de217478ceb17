/** Prepares the values of a mirror: estimates their memory, compares, validates and freezes them. */
import { retraced } from '../../../engine/helpers/untraced.ts'
import { deepEqualValues } from '../../../engine/plugin.ts'
import type { SchemaResult, StandardSchema } from './types.ts'

/** What an object, a property or a number takes in V8's heap, roughly. */
const ITEM_BYTES = 16

/** For values of the store, which have no cycles and a bounded depth. */
export function bytesOf(value: unknown): number {
  if (typeof value === 'string') return ITEM_BYTES + value.length
  if (typeof value === 'bigint') return ITEM_BYTES + value.toString(16).length / 2
  if (typeof value !== 'object' || value === null) return ITEM_BYTES
  if (ArrayBuffer.isView(value)) return ITEM_BYTES + value.byteLength
  let bytes = ITEM_BYTES
  for (const item of itemsOf(value)) bytes += bytesOf(item)
  return bytes
}

/** The items of an array or a set, or the entries of a map or an object. Other values have none. */
function itemsOf(value: unknown): Iterable<unknown> {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return []
  return Symbol.iterator in value ? (value as Iterable<unknown>) : Object.entries(value)
}

/** Unlike `deepEqualValues` alone, this also compares the order of fields and items, because the store keeps it. */
export const isSameValue = (a: unknown, b: unknown): boolean => deepEqualValues(a, b) && hasSameOrder(a, b)

function hasSameOrder(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true
  const [items, others] = [[...itemsOf(a)], [...itemsOf(b)]]
  if (items.length === 0) return deepEqualValues(a, b)
  return items.every((item, at) => hasSameOrder(item, others[at]))
}

/** Instances of other classes, which a schema may return, are left alone: freezing would break them. */
export function deepFreeze<T>(value: T): T {
  if (typeof value !== 'object' || value === null || Object.isFrozen(value)) return value
  const isCollection = Array.isArray(value) || value instanceof Map || value instanceof Set
  const prototype: unknown = Object.getPrototypeOf(value)
  if (!isCollection && prototype !== null && prototype !== Object.prototype) return value
  Object.freeze(value)
  for (const item of isCollection ? (value as Iterable<unknown>) : Object.values(value)) deepFreeze(item)
  return value
}

/** A schema that throws has refused the value: one odd value must not end a mirror. */
export async function validate<T>(schema: StandardSchema<T>, value: unknown): Promise<SchemaResult<T>> {
  try {
    return await retraced(() => schema['~standard'].validate(value))
  } catch (error) {
    return { issues: [{ message: error instanceof Error ? error.message : String(error) }] }
  }
}
