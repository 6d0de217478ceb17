/**
 * Decides whether an object can be stored, and as which "kind": array, plain object, map, set, date or bytes.
 *
 * The decision is made by the object's prototype. An instance of a class such as `User` is refused, because it would
 * come back from the store as a plain object, without its methods.
 *
 * A "realm" is a set of JavaScript globals. Each `vm` context has its own, and some test runners run tests in such a
 * context. A `Map` from another realm has a different `Map.prototype`, but must still count as a map. So `kindOf` first
 * compares with the prototypes of this realm, and then falls back on checks that work in any realm.
 */
import { inspect, types } from 'node:util'
import { isThenable } from '../base/guards.ts'

/**
 * Whether the value is a `Uint8Array` of any realm. `instanceof` would not do: under jsdom, a Node.js `Buffer` is not
 * an instance of the global `Uint8Array`.
 */
export const isBytes = types.isUint8Array

/** Unlike `instanceof`, these checks also recognize values of other realms. */
export const { isDate, isMap, isSet } = types

export type Kind = 'array' | 'object' | 'map' | 'set' | 'date' | 'bytes'

/** Returns the kind of an object, or undefined if it is of no kind that can be stored. Its content is not checked. */
export function kindOf(value: object): Kind | undefined {
  const prototype: unknown = Object.getPrototypeOf(value)
  if (Array.isArray(value)) return prototype === Array.prototype || isDirect(value) ? 'array' : undefined
  switch (prototype) {
    case Object.prototype:
    case null:
      return 'object'
    case Uint8Array.prototype:
    case Buffer.prototype:
      return types.isUint8Array(value) ? 'bytes' : undefined
    case Map.prototype:
      return types.isMap(value) ? 'map' : undefined
    case Set.prototype:
      return types.isSet(value) ? 'set' : undefined
    case Date.prototype:
      return types.isDate(value) ? 'date' : undefined
    default:
      return kindOfForeign(value)
  }
}

/** Finds the kind of an object whose prototype `kindOf` does not know, such as an object from another realm. */
function kindOfForeign(value: object): Kind | undefined {
  if (types.isUint8Array(value)) return 'bytes'
  if (inheritsNothing(value)) return 'object'
  if (!isDirect(value)) return isOfFakeClock(value) ? 'date' : undefined
  if (types.isMap(value)) return 'map'
  if (types.isSet(value)) return 'set'
  return types.isDate(value) ? 'date' : undefined
}

/** How many empty prototypes `inheritsNothing` follows. Without a limit, a proxy could make the chain endless. */
const MAX_EMPTY_PROTOTYPES = 4

/**
 * Whether all prototypes in the object's chain are empty, apart from a final `Object.prototype`. Such an object counts
 * as plain. Some parsers, such as the one behind fastify's `request.query`, create objects with an empty prototype,
 * because these are faster than objects without a prototype.
 */
function inheritsNothing(value: object): boolean {
  let prototype = Object.getPrototypeOf(value) as object | null
  for (let empty = 0; empty <= MAX_EMPTY_PROTOTYPES; empty++) {
    if (prototype === null || isRoot(prototype)) return true
    // Test for `constructor` first, which rules out a class without the slow listing of its methods. Speed matters,
    // because this check also runs on the `AbortSignal` that is passed to an operation.
    if (Object.hasOwn(prototype, 'constructor') || Reflect.ownKeys(prototype).length > 0) return false
    prototype = Object.getPrototypeOf(prototype) as object | null
  }
  return false
}

/**
 * Returns the first of `symbols` under which `value` holds data, or undefined. Symbol keys cannot be stored, so that
 * data would be lost. A field that is not enumerable does not count as data. Nor does a field that only says how to
 * print the object, as in the rows that Prisma returns.
 */
export function symbolWithData(value: object, symbols: readonly symbol[]): symbol | undefined {
  return symbols.find(
    (symbol) =>
      symbol !== inspect.custom &&
      symbol !== Symbol.toStringTag &&
      Object.prototype.propertyIsEnumerable.call(value, symbol),
  )
}

/**
 * Whether the value's prototype inherits directly from an `Object.prototype`. That is true for a `Map` or an `Array` of
 * any realm. It is false for an instance of their subclasses, whose chain of prototypes is longer.
 */
function isDirect(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value)
  return typeof prototype === 'object' && prototype !== null && isRoot(Object.getPrototypeOf(prototype))
}

/**
 * Whether the value is a date that was created under fake timers in a test. `new Date()` then creates an instance of a
 * subclass, and gives it an own property `constructor` that is `Date`. The check looks at the value alone, because the
 * date may be stored after the test has turned the fake timers off.
 */
function isOfFakeClock(value: object): boolean {
  if (!types.isDate(value)) return false
  const maker: unknown = Object.getOwnPropertyDescriptor(value, 'constructor')?.value
  return (
    typeof maker === 'function' && maker.prototype === Object.getPrototypeOf(Object.getPrototypeOf(value))
  )
}

/** Whether this is the `Object.prototype` of some realm. */
function isRoot(prototype: unknown): boolean {
  return (
    typeof prototype === 'object' &&
    prototype !== null &&
    Object.getPrototypeOf(prototype) === null &&
    Object.hasOwn(prototype, 'isPrototypeOf')
  )
}

/** Returns the text of the error for a value that cannot be stored, with a hint at what the caller probably meant. */
export function unsupportedValueReason(value: unknown): string {
  const reason = `${nameKind(value)} cannot be stored`
  if (isThenable(value)) return `${reason}: await missing?`
  if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value))
    return `${reason}; use a Uint8Array of the bytes`
  return typeof value === 'object' && value !== null ? `${reason}; use a plain object` : reason
}

/** Names a kind of value that cannot be stored: `functions`, `instances of Foo`. */
function nameKind(value: unknown): string {
  if (value === undefined) return 'undefined'
  if (typeof value !== 'object' || value === null) return `${typeof value}s`
  const prototype: unknown = Object.getPrototypeOf(value)
  const maker: unknown =
    typeof prototype === 'object' && prototype !== null
      ? Object.getOwnPropertyDescriptor(prototype, 'constructor')?.value
      : undefined
  return typeof maker === 'function' && maker.name !== ''
    ? `instances of ${maker.name}`
    : 'instances of a class'
}
