/**
 * Decides whether a read of a cache is stale, from the order in which applications saw their calls begin and end:
 *
 *     the value is dated  <  an invalidation of it is called  <  that resolves  <  the read is called
 *
 * A loaded value is dated when its load begins, and that of a plain `set` when the call resolves. Calls that overlap may take
 * effect in either order. An invalidation that has failed counts in the same way, but only for the reads of its own process.
 */
import { Violation } from '../raft/invariants.ts'

interface CachedValue {
  readonly key: string
  /** What invalidates it: names for its cache, its key and its tags. */
  readonly scopes: readonly string[]
  datedAt: number
}

const raise = (steps: Map<string, number>, scope: string, step: number): void =>
  void steps.set(scope, Math.max(step, steps.get(scope) ?? 0))

export class CacheChecker {
  readonly #values: CachedValue[] = []
  /** By scope, the latest step at which an invalidation was called that has resolved. */
  readonly #invalidated = new Map<string, number>()
  /** The same for the invalidations that have failed, by their process. */
  readonly #failed = new WeakMap<object, Map<string, number>>()
  #step = 0

  /** Returns a new value. It cannot be stale until it is dated. */
  create(key: string, scopes: readonly string[]): number {
    return this.#values.push({ key, scopes, datedAt: Infinity }) - 1
  }

  date(value: number): void {
    this.#values[value]!.datedAt = ++this.#step
  }

  /** Returns the function to call when the invalidation has ended. */
  beginInvalidation(process: object, scope: string): (hasFailed: boolean) => void {
    const calledAt = ++this.#step
    if (!this.#failed.has(process)) this.#failed.set(process, new Map())
    return (hasFailed) => raise(hasFailed ? this.#failed.get(process)! : this.#invalidated, scope, calledAt)
  }

  /** Returns the check of the read's value, which throws a `Violation`. `scopes` count in addition to those of the value. */
  beginRead(process: object, key: string, scopes: readonly string[]): (value: number) => void {
    const invalidated = new Map(this.#invalidated)
    for (const [scope, step] of this.#failed.get(process) ?? []) raise(invalidated, scope, step)
    return (value) => {
      const found = this.#values[value]
      if (found?.key !== key)
        throw new Violation(
          'a cache returns what was stored',
          `${key} has ${value}, a value of ${found?.key}`,
        )
      const scope = [...found.scopes, ...scopes].find((each) => (invalidated.get(each) ?? 0) > found.datedAt)
      if (scope !== undefined)
        throw new Violation(
          'no cached value is stale',
          `${key} has ${value} after the invalidation of ${scope}`,
        )
    }
  }
}
