/**
 * Detects the kind of a container by its prototype, so that an instance of a class is not mistaken for a plain
 * object, which it would become when decoded. Prototypes of another realm (a `vm` context, as in some test runners)
 * count like those of this one.
 */
import { inspect, types } from 'node:util'
import { isThenable } from '../base/guards.ts'

/**
 * Whether the value is a `Uint8Array` of any realm. Under jsdom, buffers of Node.js are not instances of the global `Uint8Array`.
 */
export const isBytes = types.isUint8Array

/** These hold for values of any realm, too, unlike `instanceof`. */
export const { isDate, isMap, isSet } = types

export type Kind = 'array' | 'object' | 'map' | 'set' | 'date' | 'bytes'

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

function kindOfForeign(value: object): Kind | undefined {
  if (types.isUint8Array(value)) return 'bytes'
  if (inheritsNothing(value)) return 'object'
  if (!isDirect(value)) return isOfFakeClock(value) ? 'date' : undefined
  if (types.isMap(value)) return 'map'
  if (types.isSet(value)) return 'set'
  return types.isDate(value) ? 'date' : undefined
}

/** Bounds the walk: a proxy can have an endless chain of prototypes. */
const MAX_EMPTY_PROTOTYPES = 4

/**
 * Whether all prototypes are empty, up to null or an `Object.prototype`. Parsers such as those of fastify's
 * `request.query` create objects with an empty prototype, because these are faster than objects without one.
 */
function inheritsNothing(value: object): boolean {
  let prototype = Object.getPrototypeOf(value) as object | null
  for (let empty = 0; empty <= MAX_EMPTY_PROTOTYPES; empty++) {
    if (prototype === null || isRoot(prototype)) return true
    // Listing the methods of a class takes long, and the signal of each operation gets here.
    if (Object.hasOwn(prototype, 'constructor') || Reflect.ownKeys(prototype).length > 0) return false
    prototype = Object.getPrototypeOf(prototype) as object | null
  }
  return false
}

/**
 * The first symbol key whose field would be lost, if there is one. Fields that are not enumerable are no data, and
 * neither are those that only tell how to print the object, as in the rows of Prisma.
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
 * Whether the prototype inherits directly from an `Object.prototype`, which excludes subclasses of `Map`, `Array` and
 * others.
 */
function isDirect(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value)
  return typeof prototype === 'object' && prototype !== null && isRoot(Object.getPrototypeOf(prototype))
}

/**
 * While a test uses fake timers, `new Date()` creates instances of a subclass, whose own property `constructor` is
 * `Date`. They may be stored after the test has turned the timers off.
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

/** Why a value cannot be stored, and what its caller probably meant. */
export function unsupportedValueReason(value: unknown): string {
  const why = `${nameKind(value)} cannot be stored`
  if (isThenable(value)) return `${why}: await missing?`
  if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value))
    return `${why}; use a Uint8Array of the bytes`
  return typeof value === 'object' && value !== null ? `${why}; use a plain object` : why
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
