/** `concord-kv/adapters/rate-limiter-flexible`: a limiter for rate-limiter-flexible. */
import '../../engine/helpers/supported-node.cts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { RESERVE, type StoreSource, checkOptions, strictText } from './arguments.ts'
import { type Count, Counters, limitName } from './counters.ts'

/** Options of `rateLimiter`. All except `prefix` and `reserve` are the library's own, and it checks them. */
export interface RateLimiterOptions {
  /**
   * The prefix of the counters' keys, which comes before `keyPrefix`. It must end in `/` or `:`, and have at
   * most 256 bytes. Default `flexible/`.
   */
  readonly prefix?: string
  /**
   * Saves writes by letting a process count up to this many points in advance with one write. It can be 1 to
   * 1,000,000, and is 1 by default.
   *
   * The price is that a busy client may be refused early, by up to `reserve - 1` points for each process. See
   * the option `reserve` of `db.limit`.
   */
  readonly reserve?: number | undefined
  /** Points that a key may consume within `duration`. */
  readonly points: number
  /** Seconds from a key's first call until its points are forgotten; 0 for never. */
  readonly duration: number
  /**
   * Limiters with the same `prefix` and `keyPrefix` share their counts, in all processes. Without a `keyPrefix`,
   * they share them only if their `points` and `duration` are the same too.
   */
  readonly keyPrefix?: string
  /** Seconds for which a key is refused once it has consumed more than `points`. Default 0, for no block. */
  readonly blockDuration?: number | undefined
  /**
   * The block of `blockDuration` begins when a key has consumed this many points. Default: one more than
   * `points`.
   */
  readonly blockOnConsumed?: number | undefined
  /** Whether `consume` delays calls to spread them over `duration`. Default false. */
  readonly execEvenly?: boolean | undefined
  /** The shortest delay of `execEvenly`. Default: `duration` divided by `points`. */
  readonly execEvenlyMinDelayMs?: number | undefined
  /**
   * Once a key has consumed this many points, this process refuses it without asking the store. The default
   * of 0 turns that off.
   */
  readonly inMemoryBlockOnConsumed?: number | undefined
  /**
   * For how many seconds this process refuses a key that has reached `inMemoryBlockOnConsumed`. By default it
   * does so until the key's points are forgotten.
   */
  readonly inMemoryBlockDuration?: number | undefined
  /** A limiter of the library, such as RateLimiterMemory, that answers when the store fails. */
  readonly insuranceLimiter?: { consume(key: string): Promise<unknown> } | undefined
}

/** The module `rate-limiter-flexible`, as far as it is needed here. */
export interface RateLimiterLibrary<Limiter> {
  /**
   * The adapter finds the base class of the library's stores through this class, because the module does not
   * export it.
   */
  readonly RateLimiterRedis: new (options: never) => Limiter
  /** The library tells a refusal from a failure by this class. */
  readonly RateLimiterRes: new (
    remainingPoints: number,
    msBeforeNext: number,
    consumedPoints: number,
    isFirstInDuration: boolean,
  ) => object
}

const OPTIONS: readonly (keyof RateLimiterOptions)[] = [
  'prefix',
  'points',
  'duration',
  'blockDuration',
  'blockOnConsumed',
  'execEvenly',
  'execEvenlyMinDelayMs',
  'inMemoryBlockOnConsumed',
  'inMemoryBlockDuration',
  'insuranceLimiter',
]

type Consumed = [
  resolve: unknown,
  reject: unknown,
  key: unknown,
  points: number,
  result: Count,
  options: unknown,
]

type BaseClass = new (options: RateLimiterOptions) => {
  readonly points: number
  readonly msBlockDuration: number
  _afterConsume(...consumed: Consumed): void
}

/**
 * Creates a limiter for rate-limiter-flexible, as in
 * `rateLimiter(flexible, db, { points: 5, duration: 60 })`. It has all the methods of the library's own
 * limiters, and needs the plugin `coordination`. Points must be whole numbers. A duration of 0, which
 * means "for ever" in the library, lasts 100 years.
 *
 * When a key is over its limit, `consume` rejects with a `RateLimiterRes`. When the store fails and there is
 * no `insuranceLimiter`, it rejects with an `Error`.
 *
 * @param library the module `rate-limiter-flexible`, whose unions and wrappers accept only instances of its own classes.
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option. The library throws for bad values of its options.
 */
export function rateLimiter<Limiter>(
  library: RateLimiterLibrary<Limiter>,
  db: StoreSource,
  options: RateLimiterOptions,
): Limiter {
  const { RateLimiterRedis, RateLimiterRes } = library ?? {}
  if (typeof RateLimiterRedis !== 'function' || typeof RateLimiterRes !== 'function') {
    const expected = 'the module rate-limiter-flexible, as in rateLimiter(flexible, db, options)'
    throw invalidArgument('library', typeof library, expected, { described: true })
  }
  checkOptions(options, OPTIONS, { ...RESERVE, keyPrefix: { ...strictText('a string'), allowEmpty: true } })
  const counters = new Counters(db, options.prefix ?? 'flexible/', options.reserve)
  const limiterName = options.keyPrefix ? '' : `${limitName(options.points, options.duration)}/`

  // The first four methods are what the library asks of a store. It builds blocks, delays and the insurance on them.
  class RateLimiterConcord extends (Object.getPrototypeOf(RateLimiterRedis) as BaseClass) {
    async _upsert(
      key: string | number,
      points: number,
      durationMs: number,
      isReplacing = false,
    ): Promise<Count> {
      // A block stores one more than the option `points`, which may have a fraction.
      const whole = isReplacing && typeof points === 'number' ? Math.trunc(points) : points
      if (!Number.isSafeInteger(whole)) throw invalidArgument('points', points, 'a whole number')
      // The library multiplies the seconds unchecked, so `block(key, undefined)` or `'1h'` would block for ever.
      if (Number.isNaN(durationMs)) throw invalidArgument('duration', durationMs, 'a number of seconds')
      const ttlMs = durationMs > 0 ? durationMs : Infinity
      return isReplacing
        ? counters.set(limiterName + key, whole, ttlMs, this.points)
        : counters.add(limiterName + key, whole, ttlMs, this.points)
    }

    _get(key: string | number): Promise<Count | undefined> {
      return counters.get(limiterName + key)
    }

    _delete(key: string | number): Promise<boolean> {
      return counters.delete(limiterName + key)
    }

    _getRateLimiterRes(_key: unknown, _points: number, { count, leftMs, isNew }: Count): object {
      const remaining = Math.max(0, this.points - count)
      return new library.RateLimiterRes(remaining, leftMs === Infinity ? -1 : leftMs, count, isNew)
    }

    /**
     * The library begins a block only in the call that crosses the limit, which may have been the lost attempt. So a repeated call
     * stands for all points of its key, unless the block would end before the counter does.
     */
    override _afterConsume(...[resolve, reject, key, points, result, callOptions]: Consumed): void {
      const mayBlock = result.isRepeated && result.leftMs < this.msBlockDuration
      // oxlint-disable-next-line no-underscore-dangle -- the library's name
      super._afterConsume(resolve, reject, key, mayBlock ? result.count : points, result, callOptions)
    }
  }
  return new RateLimiterConcord(options) as Limiter
}
