/**
 * Detects the kind of a container by its prototype, so that an instance of a class is not mistaken for a plain
 * object, which it would become when decoded. Prototypes of another realm (a `vm` context, as in some test runners)
 * count like those of this one.
 */
import { types } from 'node:util'
import { isThenable } from '../base/guards.ts'

/**
 * Whether the value is a `Uint8Array` of any realm. Under jsdom, buffers of Node.js are not instances of the global `Uint8Array`.
 */
export const isBytes = types.isUint8Array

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
  if (isRoot(Object.getPrototypeOf(value))) return 'object'
  if (!isDirect(value)) return isOfFakeClock(value) ? 'date' : undefined
  if (types.isMap(value)) return 'map'
  if (types.isSet(value)) return 'set'
  return types.isDate(value) ? 'date' : undefined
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
