/**
 * A call takes its arguments as they are when it is made. Code that reads an argument later, after an `await` or in a stream
 * that starts with its first `next`, reads a copy from here. Code that can encode the argument at once does that instead.
 */
import { MAX_DEPTH, RECORD_DEPTH } from './format.ts'
import { kindOf } from './kinds.ts'

/** Deeper containers are refused wherever they are encoded. */
const MAX_COPIED_DEPTH = 2 * (MAX_DEPTH + RECORD_DEPTH)

type Fields = Record<string, unknown>

/**
 * A deep copy of plain objects, arrays, maps, sets, dates and bytes. Everything else is kept by reference: functions, instances
 * of classes such as signals, and nested objects that have methods, such as schemas.
 *
 * It validates nothing and never throws. What is invalid stays invalid in the copy, cycles included, so that the check of the
 * call reports it.
 */
export function copyArgument<T>(given: T): T {
  if (typeof given !== 'object' || given === null) return given
  try {
    return new Copier(given).copy(given, 0) as T
  } catch {
    // A getter has thrown, and does so again when the call is checked.
    return given
  }
}

/** Like `copyArgument`, for options that may be an instance of a class. Calls read only their own fields. */
export function copyOptions<T>(given: T): T {
  if (typeof given !== 'object' || given === null || Array.isArray(given)) return given
  try {
    return copyArgument(kindOf(given) === 'object' ? given : { ...given })
  } catch {
    return given
  }
}

class Copier {
  readonly #root: object
  #rootCopy: unknown
  /** The copies of nested containers, each of which is copied once however often it occurs. Most arguments have none. */
  #copies: Map<object, unknown> | undefined

  constructor(root: object) {
    this.#root = root
  }

  copy(value: unknown, depth: number): unknown {
    if (typeof value !== 'object' || value === null || depth > MAX_COPIED_DEPTH) return value
    const known = value === this.#root ? this.#rootCopy : this.#copies?.get(value)
    if (known !== undefined) return known
    switch (kindOf(value)) {
      case 'object':
        return this.#object(value, depth)
      case 'array':
        return this.#array(value as unknown[], depth)
      case 'map': {
        const copy = this.#remember(value, new Map<unknown, unknown>())
        // Listed first, because a getter of an item may add further ones.
        const entries = [...(value as Map<unknown, unknown>)]
        for (const [key, item] of entries) copy.set(this.copy(key, depth + 1), this.copy(item, depth + 1))
        return copy
      }
      case 'set': {
        const copy = this.#remember(value, new Set<unknown>())
        const items = [...(value as Set<unknown>)]
        for (const item of items) copy.add(this.copy(item, depth + 1))
        return copy
      }
      case 'date':
        return this.#remember(value, new Date((value as Date).getTime()))
      case 'bytes':
        return this.#remember(
          value,
          Buffer.isBuffer(value) ? Buffer.from(value) : new Uint8Array(value as Uint8Array),
        )
      case undefined:
        return value
    }
  }

  #object(value: object, depth: number): object {
    // Unlike assignments, a spread keeps symbol keys, and a field `__proto__`.
    const copy: Fields = { ...value }
    if (depth > 0 && Object.values(copy).some((field) => typeof field === 'function')) return value
    this.#remember(value, copy)
    // Not `Object.keys`: V8 reads the fields faster in this loop, and allocates no list.
    for (const name in copy) {
      const field = copy[name]
      if (typeof field === 'object' && Object.hasOwn(copy, name)) copy[name] = this.copy(field, depth + 1)
    }
    return copy
  }

  #array(value: readonly unknown[], depth: number): readonly unknown[] {
    const copy = this.#remember<unknown[]>(value, [])
    for (let at = 0, { length } = value; at < length; at++) {
      const item = value[at]
      // Billions of holes take no memory, and no call accepts even one.
      if (item === undefined && !Object.hasOwn(value, at)) return this.#remember(value, value)
      copy.push(this.copy(item, depth + 1))
    }
    return copy
  }

  #remember<T>(value: object, copy: T): T {
    if (value === this.#root) this.#rootCopy = copy
    else (this.#copies ??= new Map()).set(value, copy)
    return copy
  }
}
