/**
 * Some calls take their options in one object with their input or their condition. A caller may pass the options in a
 * further argument instead. JavaScript would drop that surplus argument, so
 * `db.deleteWhere({ prefix }, { dryRun: true })` would delete the keys. These functions join the two objects.
 */

const isOptions = (argument: unknown): argument is Readonly<Record<string, unknown>> =>
  typeof argument === 'object' && argument !== null && !Array.isArray(argument)

/** Adds the fields of `surplus` to a copy of `input`. A field that `input` has already wins, unless it is undefined. */
export function joined(input: unknown, surplus: unknown): unknown {
  if (!isOptions(surplus) || (input !== undefined && !isOptions(input))) return input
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
