/**
 * Some calls take their options in one object with their input or their condition. A caller may pass the options in a
 * further argument instead. JavaScript would drop that surplus argument, so
 * `db.deleteWhere({ prefix }, { dryRun: true })` would delete the keys. These functions join the two objects.
 */
import { isOptionsObject } from '../../core/base/guards.ts'

/**
 * Adds the fields of `surplus` to a copy of `input`. A field that `input` has already wins, unless it is undefined.
 *
 * If `surplus` is another kind of object, such as a promise of the options, returns that object for the call to refuse.
 * A position or a collection is ignored, because `forEach` and `map` pass those to their callback.
 */
export function joined(input: unknown, surplus: unknown): unknown {
  if (typeof surplus !== 'object' || surplus === null) return input
  if (input !== undefined && !isOptionsObject(input)) return input
  if (!isOptionsObject(surplus)) return Symbol.iterator in surplus ? input : surplus
  const added = Object.entries(surplus).filter(([name]) => input?.[name] === undefined)
  return { ...input, ...Object.fromEntries(added) }
}

/**
 * Wraps a plugin's method, so that it also obeys the options in a surplus argument. The store does that for operations,
 * but it does not know how many parameters a method has.
 *
 * @param at the position of the method's last parameter, counted from 0 after its context.
 */
export function withInputAt<F extends (ctx: never, ...args: never[]) => unknown>(at: number, method: F): F {
  return ((ctx, ...args) => {
    args[at] = joined(args[at], args[at + 1]) as never
    return method(ctx, ...args)
  }) as F
}
