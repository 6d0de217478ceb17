/**
 * Objects whose costly fields are made when they are first read. They behave like plain objects: they can be spread, frozen and
 * assigned to. Getters of a class would be lost in a spread, and getters of the object itself take longer to define than most
 * fields take to make.
 */

/** Marks a field that has not been read yet. */
export const LAZY = Symbol('made when it is first read')

export interface FieldMaker<T> {
  /** Called at most once for each field that is `LAZY`. */
  makeField(name: keyof T): unknown
}

export function withLazyFields<T extends object>(
  fields: { [Name in keyof T]: T[Name] | typeof LAZY },
  maker: FieldMaker<T>,
): T {
  return new Proxy(fields as T, new LazyTraps(maker))
}

class LazyTraps<T extends object> implements ProxyHandler<T> {
  readonly #maker: FieldMaker<T>

  constructor(maker: FieldMaker<T>) {
    this.#maker = maker
  }

  get(target: T, name: string | symbol): unknown {
    const fields = target as Record<string | symbol, unknown>
    const value = fields[name]
    return value === LAZY ? (fields[name] = this.#maker.makeField(name as keyof T)) : value
  }

  getOwnPropertyDescriptor(target: T, name: string | symbol): PropertyDescriptor | undefined {
    this.get(target, name)
    return Reflect.getOwnPropertyDescriptor(target, name)
  }
}
