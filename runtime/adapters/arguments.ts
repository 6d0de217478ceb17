/** The arguments that all adapters share, and their checks. An adapter throws for bad ones when it is created. */
import type { Store } from '../../engine/api/store.ts'
import { checkHasValue, invalidArgument } from '../../core/base/arguments.ts'
import { isThenable } from '../../core/base/guards.ts'
import { numberHint } from '../../core/base/hints.ts'
import { optionsCheck, type OptionsShape } from '../../engine/helpers/options.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'

/**
 * The store that an adapter uses. You can also pass the promise from `open()` or `connect()`, which helps in
 * a CommonJS module because that cannot await at its top level. If the promise rejects, every call of the
 * adapter fails with that error. An adapter never closes the store.
 */
export type StoreSource = Store | PromiseLike<Store>

/** Leaves room in a key for a namespace and a hash. */
const MAX_PREFIX_BYTES = 256

export function checkStore(db: StoreSource): void {
  // The calls report a rejection, but the first one may come much later.
  if (isThenable(db)) return void Promise.resolve(db).catch(() => undefined)
  if (typeof (db as Partial<Store> | null | undefined)?.getEntry === 'function') return
  // A string may be a URL with a token.
  const isText = typeof db === 'string'
  throw invalidArgument('db', isText ? 'a string' : db, 'the result of open() or connect()', {
    described: isText,
  })
}

/**
 * A `prefix` that is named must have a value. With the default in its place, two applications would share their keys.
 *
 * @param others the options that the adapter checks itself, after it has filled in their defaults.
 */
export function checkOptions(
  options: object,
  others: readonly string[],
  rules?: OptionsShape['rules'],
): void {
  optionsCheck({ rules, others })(options)
  // `checkPrefix` refuses an empty prefix, and says what a prefix looks like.
  checkHasValue(options, 'prefix', {
    code: 'INVALID_OPTION',
    details: { option: 'prefix' },
    allowEmpty: true,
  })
}

/** The rule of an option that is a text, and must have a value if it is named. */
export const strictText = (expected: string) =>
  ({ expected, accepts: (value: unknown) => typeof value === 'string', strict: true }) as const

/** The rule of the option `reserve` of rate limiters. */
export const RESERVE = { reserve: { minimum: 1, maximum: 1_000_000 } } as const

/** Without its separator, the prefix `cache` would also own, and clear, the keys below `cached/`. */
export function checkPrefix(prefix: unknown): string {
  if (
    typeof prefix === 'string' &&
    /[/:]$/.test(prefix) &&
    prefix.isWellFormed() &&
    Buffer.byteLength(prefix) <= MAX_PREFIX_BYTES
  ) {
    return prefix
  }
  const expected = `a string of at most ${MAX_PREFIX_BYTES} bytes that ends in "/" or ":"`
  throw invalidArgument('prefix', prefix, expected, { code: 'INVALID_OPTION' })
}

export function checkSeconds(option: string, seconds: unknown, { allowZero = false } = {}): number {
  if (typeof seconds === 'number' && (allowZero ? seconds >= 0 : seconds > 0) && seconds <= MAX_TTL_SECONDS) {
    return seconds
  }
  const expected = `seconds, ${allowZero ? 'at least' : 'more than'} 0 and at most ${MAX_TTL_SECONDS}`
  throw invalidArgument(option, seconds, expected, {
    code: 'INVALID_OPTION',
    hint: numberHint(seconds, 'seconds'),
  })
}
