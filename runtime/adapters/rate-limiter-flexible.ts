/** `concord-kv/adapters/rate-limiter-flexible`: a limiter for rate-limiter-flexible. */
import '../../core/base/supported-node.cts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { RESERVE, type StoreSource, checkOptions } from './arguments.ts'
import { type Count, Counters } from './counters.ts'

/** Options of `rateLimiter`. All except `prefix` and `reserve` are the library's own, and it checks them. */
export interface RateLimiterOptions {
  /** The beginning of its counters' keys, before `keyPrefix`: at most 256 bytes, ending in `/` or `:`. Default `flexible/`. */
  readonly prefix?: string | undefined
  /**
   * The most points that a process counts with one write, 1 to 1,000,000; default 1. See `reserve` of `db.limit`: a busy
   * client may then be refused early, by up to `reserve - 1` points for each process.
   */
  readonly reserve?: number | undefined
  /** Points that a key may consume within `duration`. */
  readonly points: number
  /** Seconds from a key's first call until its points are forgotten; 0 for never. */
  readonly duration: number
  /** Limiters with the same `prefix` and `keyPrefix` share their counts, in all processes. Default `rlflx`. */
  readonly keyPrefix?: string | undefined
  /** Seconds for which a key is refused once it has consumed more than `points`. Default 0, for no block. */
  readonly blockDuration?: number | undefined
  /** The consumed points at which `blockDuration` begins. Default: one more than `points`. */
  readonly blockOnConsumed?: number | undefined
  /** Whether `consume` delays calls to spread them over `duration`. Default false. */
  readonly execEvenly?: boolean | undefined
  /** The shortest delay of `execEvenly`. Default: `duration` divided by `points`. */
  readonly execEvenlyMinDelayMs?: number | undefined
  /** The consumed points from which this process refuses a key without asking the store. Default 0, for never. */
  readonly inMemoryBlockOnConsumed?: number | undefined
  /** Seconds for which it does so. Default: until the key's points are forgotten. */
  readonly inMemoryBlockDuration?: number | undefined
  /** A limiter of the library, such as RateLimiterMemory, that answers when the store fails. */
  readonly insuranceLimiter?: { consume(key: string): Promise<unknown> } | undefined
}

/** The module `rate-limiter-flexible`, as far as it is needed here. */
export interface RateLimiterLibrary<Limiter> {
  /** The module does not export the base class of its stores, so it is taken from this one. */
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
  'keyPrefix',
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
 * A limiter with all methods of the library's limiters: `rateLimiter(flexible, db, { points: 5, duration: 60 })`. Needs the plugin
 * `coordination`. Points are whole numbers. `consume` rejects with a `RateLimiterRes` over the limit, and with an `Error` if
 * the store fails and there is no `insuranceLimiter`.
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
  checkOptions(options, OPTIONS, RESERVE)
  const counters = new Counters(db, options.prefix ?? 'flexible/', options.reserve)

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
      const ttlMs = durationMs > 0 ? durationMs : Infinity
      return isReplacing
        ? counters.set(String(key), whole, ttlMs, this.points)
        : counters.add(String(key), whole, ttlMs, this.points)
    }

    _get(key: string | number): Promise<Count | undefined> {
      return counters.get(String(key))
    }

    _delete(key: string | number): Promise<boolean> {
      return counters.delete(String(key))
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
