/**
 * Compares two values by their content. A value that is read from the store is a decoded copy, so `===` cannot tell
 * whether it is the object that a caller expects, as in the option `expected` of a conditional write.
 *
 * Comparing the encoded bytes would not do either, because the encoding keeps the order of fields. For example, the two
 * objects `{ a: 1, b: 2 }` and `{ b: 2, a: 1 }` have different bytes, but are equal here.
 */
import { assertNever } from '../base/assert.ts'
import { MAX_DEPTH } from './format.ts'
import { kindOf } from './kinds.ts'

/**
 * Returns whether two values have the same content.
 *
 * Compares numbers with `Object.is` (NaN equals itself, 0 and -0 differ), and containers by their content. The order
 * of an object's fields, and of the items of a map or a set, does not matter. A value that cannot be stored equals
 * only itself.
 */
export function deepEqualValues(a: unknown, b: unknown): boolean {
  return equal(a, b, 0)
}

function equal(a: unknown, b: unknown, depth: number): boolean {
  if (Object.is(a, b)) return true
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return false
  const kind = kindOf(a)
  // `kindOf` gives undefined for an object that cannot be stored. The limit on depth also ends the walk of a cycle.
  if (kind === undefined || kind !== kindOf(b) || depth >= MAX_DEPTH) return false
  switch (kind) {
    case 'date':
      return Object.is((a as Date).getTime(), (b as Date).getTime())
    case 'bytes':
      return Buffer.compare(a as Uint8Array, b as Uint8Array) === 0
    case 'array':
      return equalArrays(a as unknown[], b as unknown[], depth + 1)
    case 'object':
      return equalObjects(a as Record<string, unknown>, b as Record<string, unknown>, depth + 1)
    case 'map':
      return equalMaps(a as Map<unknown, unknown>, b as Map<unknown, unknown>, depth + 1)
    case 'set':
      return equalSets(a as Set<unknown>, b as Set<unknown>, depth + 1)
    default:
      return assertNever(kind)
  }
}

function equalArrays(a: readonly unknown[], b: readonly unknown[], depth: number): boolean {
  return a.length === b.length && a.every((item, i) => equal(item, b[i], depth))
}

function equalObjects(a: Record<string, unknown>, b: Record<string, unknown>, depth: number): boolean {
  const names = Object.keys(a)
  if (names.length !== Object.keys(b).length) return false
  return names.every((name) => Object.hasOwn(b, name) && equal(a[name], b[name], depth))
}

/**
 * Compares two maps in two steps. A primitive key is simply looked up in `b`. A key that is an object cannot be looked
 * up, because a `Map` finds objects by identity, so entries with such keys are paired by their content.
 */
function equalMaps(
  a: ReadonlyMap<unknown, unknown>,
  b: ReadonlyMap<unknown, unknown>,
  depth: number,
): boolean {
  if (a.size !== b.size) return false
  const hasSamePrimitives = [...a].every(
    ([key, item]) => isObject(key) || (b.has(key) && equal(item, b.get(key), depth)),
  )
  return (
    hasSamePrimitives &&
    equalItems(
      [...a].filter(([key]) => isObject(key)),
      [...b].filter(([key]) => isObject(key)),
      ([x, xItem], [y, yItem]) => equal(x, y, depth) && equal(xItem, yItem, depth),
    )
  )
}

/** Compares two sets as `equalMaps` compares keys: primitives are looked up, and objects are paired by content. */
function equalSets(a: ReadonlySet<unknown>, b: ReadonlySet<unknown>, depth: number): boolean {
  if (a.size !== b.size || ![...a].every((item) => isObject(item) || b.has(item))) return false
  return equalItems([...a].filter(isObject), [...b].filter(isObject), (x, y) => equal(x, y, depth))
}

/**
 * Whether two lists have the same items, in any order. Each item of `b` can be matched only once, so `[x, x]` does not
 * equal `[x, y]`. The search is quadratic at worst, but usually the first candidate matches.
 */
function equalItems<T>(a: readonly T[], b: readonly T[], same: (x: T, y: T) => boolean): boolean {
  if (a.length !== b.length) return false
  const left = [...b]
  return a.every((item) => {
    const at = left.findIndex((candidate) => same(item, candidate))
    if (at >= 0) left.splice(at, 1)
    return at >= 0
  })
}

function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null
}
