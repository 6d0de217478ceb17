/** Prepares the values of a mirror: estimates their memory, validates them, and freezes them. */
import type { SchemaResult, StandardSchema } from './types.ts'

/** What an object, a property or a number takes in V8's heap, roughly. */
const ITEM_BYTES = 16

/** For values of the store, which have no cycles and a bounded depth. */
export function bytesOf(value: unknown): number {
  if (typeof value === 'string') return ITEM_BYTES + value.length
  if (typeof value === 'bigint') return ITEM_BYTES + value.toString(16).length / 2
  if (typeof value !== 'object' || value === null) return ITEM_BYTES
  if (ArrayBuffer.isView(value)) return ITEM_BYTES + value.byteLength
  const items = Symbol.iterator in value ? (value as Iterable<unknown>) : Object.entries(value)
  let bytes = ITEM_BYTES
  for (const item of items) bytes += bytesOf(item)
  return bytes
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
    return await schema['~standard'].validate(value)
  } catch (error) {
    return { issues: [{ message: error instanceof Error ? error.message : String(error) }] }
  }
}
