/**
 * The public types of rate limits, and the methods that the plugin `coordination` adds to the store for them.
 *
 * A rate limit allows a number of units in a window of time, such as 5 logins in 60 seconds. A call normally uses one
 * unit. The units that a key has used are kept in a counter in the store, so all processes share the limit.
 * operations.ts defines the operations behind these methods, and slice.ts does the counting.
 */
import type { CallOptions, WriteOptions } from '../../../engine/plugin.ts'

/**
 * How a rate limit counts calls.
 *
 * - `fixed-window`: the first call starts a window. When the window is over, the count starts again from zero.
 * - `sliding-window`: each call stays in the count for `window` seconds, or slightly longer. So the limit holds for
 *   every period of `window` seconds.
 * - `token-bucket`: a burst can use the whole limit at once. The used units then come back evenly, at a rate of `limit`
 *   per window.
 */
export type LimitAlgorithm = 'fixed-window' | 'sliding-window' | 'token-bucket'

/**
 * How a rate limit answers a call that needs a new counter when there is no memory left for one. In all three cases the
 * call is not counted.
 *
 * - `error`: the call rejects with `MEMORY_FULL`.
 * - `allow`: the call is answered like the first call of a window, with `ok: true`.
 * - `refuse`: the call is answered like a call over the limit, with `ok: false`.
 */
export type LimitWhenFull = 'error' | 'allow' | 'refuse'

/**
 * Describes a rate limit for `db.limit`. For example, `{ limit: 3, window: 600 }` allows three calls in ten minutes.
 * The limit is counted in units, and a call normally uses one unit. Concord keeps a separate counter for each
 * combination of key, `algorithm` and `window`.
 */
export interface LimitOptions extends WriteOptions {
  /**
   * How many units are allowed in each window, as a whole number from 0. If you change the limit, the count so far is
   * kept and compared with the new limit.
   *
   * A call with the limit 0, or with a `cost` above the limit, is always refused. It neither reads nor changes the
   * counter, and begins no block. In its result, `remaining` and `used` are 0, and `resetMs` is the whole window.
   */
  readonly limit: number
  /** The length of the window, in seconds, from 0.001 seconds to 100 years. It is rounded to milliseconds. */
  readonly window: number
  /** How calls are counted. Default `fixed-window`. */
  readonly algorithm?: LimitAlgorithm | undefined
  /**
   * How many units this call uses, as a whole number. Default 1. A cost of 0 counts nothing, and only
   * tells you whether a call with a cost of 1 would be allowed. A negative cost gives units back.
   */
  readonly cost?: number | undefined
  /**
   * Adds a penalty for exceeding the limit. Once a call is refused, the counter gives out no more units for this many
   * seconds (up to 100 years), even if the window ends earlier. The default is 0, which means no block.
   *
   * Calls during the block do not extend it, and a call with `cost: 0` never starts a block. `db.resetLimit` ends a
   * block early.
   */
  readonly blockFor?: number | undefined
  /**
   * How to answer if this call needs a new counter and there is no memory left for one. The default is the node's
   * setting `plugins.coordination.limitsWhenFull`, which itself defaults to `error`.
   */
  readonly whenFull?: LimitWhenFull | undefined
  /**
   * Lets frequent calls share one write to the store. With `reserve: 100`, one call reserves as many as 100 units. For
   * up to 1 second, later calls in this process use those units without writing. The range is 1 to 1,000,000. Default
   * 1.
   *
   * Reserving lets more than `limit` through only if a restore or a PostgreSQL failover undoes the write that reserved
   * the units. Two processes can then spend the same units. Reserving may also let less through, because reserved
   * units count even if they are never used. A call with a `requestId` or a `guard` does not use reserved units.
   */
  readonly reserve?: number | undefined
}

/**
 * The input of `db.limits.take`, which counts a call against a rate limit. A call normally uses one unit of the limit.
 */
export interface LimitTakeOptions extends Omit<LimitOptions, 'reserve'> {
  /** Says what is being limited, such as `login/ada`. It may have 1 to 512 bytes of UTF-8. */
  readonly key: string
  /**
   * Keeps this call's units counted for this many extra seconds, at most 1/16 of `window`. Default 0. It affects only
   * `sliding-window` and `token-bucket`.
   *
   * Suppose that you take a unit now, for a request that you will send up to 2 seconds later. A `sliding-window` of
   * 60 seconds would free the unit as little as 58 seconds after the request. With `hold: 2`, the unit counts for 62
   * seconds, which covers the request's whole window.
   *
   * You rarely need `hold`, because the option `reserve` of `db.limit` takes units in advance and sets it for you.
   */
  readonly hold?: number | undefined
}

/**
 * The input of `db.limits.add`, which adds to a counter and leaves it to your code to compare the count with a limit.
 */
export interface LimitAddOptions extends Omit<LimitCountOptions, 'mode' | 'by'> {
  /** The whole number to add to the counter. Default 1. */
  readonly by?: number | undefined
  /**
   * Lets frequent calls share one write. The range is 1 to 1,000,000. The default is 1, so every call writes.
   *
   * For example, with `reserve: 10`, a call that adds 1 may raise the stored counter from 500 to 510. That call returns
   * the count 501. For up to a second, the next nine calls in this process return 502 to 510 without writing. Other
   * processes continue from 510, even if those nine calls never come.
   */
  readonly reserve?: number | undefined
  /**
   * The count above which your code refuses requests. Concord does not enforce it, and uses it only for `reserve`.
   *
   * A reserve raises the counter in advance, so other processes may see a count above your limit and refuse requests
   * too early. If you pass `limit`, the reserves get smaller as the count nears it, so this happens less often.
   */
  readonly limit?: number | undefined
}

/**
 * The state of a counter after a call of `db.limits.add`. If you use `reserve`, `count` may include units that other
 * processes have reserved but not used yet.
 */
export type LimitAddResult = Omit<LimitCountResult, 'existed'>

/** The decision of a rate limit. */
export interface LimitResult {
  /** Whether the call is within the limit. If not, nothing was counted. */
  readonly ok: boolean
  /** How many units are left after this call. It is 0 while the counter is blocked. */
  readonly remaining: number
  /**
   * The milliseconds until the whole limit is available again, or until you can retry if the call was refused. The wait
   * for a retry assumes the same cost. The number is never negative.
   */
  readonly resetMs: number
  /** How many units are used after this call. It can exceed `limit` only if the limit was lowered. */
  readonly used: number
}

/**
 * How `db.limits.count` changes a counter and its expiry.
 *
 * - `add`: adds `by` to the count. `ttl` applies only if this call creates the counter.
 * - `set`: sets the count to `by`, and makes the counter expire `ttl` seconds from now.
 * - `extend`: adds `by` to an existing counter, and makes the counter last at least `ttl` seconds from now. It never
 *   creates a counter.
 */
export type LimitCountMode = 'add' | 'set' | 'extend'

/**
 * The input of `db.limits.count`, which changes a counter that expires. The call has three modes:
 *
 * - `add` (the default) adds `by` to the count. If the counter does not exist, it is created only if you pass `ttl`,
 *   and then expires in `ttl` seconds.
 * - `set` sets the count to `by`, and makes the counter expire in `ttl` seconds.
 * - `extend` adds `by` to an existing counter, and makes it last at least `ttl` more seconds.
 *
 * Every mode also accepts the usual options of a write.
 */
export interface LimitCountOptions extends WriteOptions {
  /**
   * The name of the counter, in 1 to 512 bytes of UTF-8. `db.limit` counts separately, even for the same key.
   */
  readonly key: string
  /** The amount to add, or the new count in the mode `set`. It is a whole number, and may be negative. Default 0. */
  readonly by?: number | undefined
  /**
   * The seconds until the counter expires, from 0.001 seconds to 100 years. The modes `set` and `extend` of
   * `db.limits.count` require it.
   */
  readonly ttl?: number | undefined
  /** One of the three modes above. Default `add`. */
  readonly mode?: LimitCountMode | undefined
}

/** A counter after a call of `db.limits.count`. */
export interface LimitCountResult {
  /**
   * Normally true. It is false only if there was no memory left for a new counter, and
   * `plugins.coordination.limitsWhenFull` is `refuse`.
   */
  readonly ok: boolean
  /**
   * The count after this call, or 0 if the key has no counter. The count never goes beyond the range of JavaScript's
   * safe integers.
   */
  readonly count: number
  /** The milliseconds until the counter expires, or 0 if the key has no counter. */
  readonly resetMs: number
  /** Whether the key had a counter before this call. */
  readonly existed: boolean
}

/**
 * One counter in the result of `db.limits.list`. It has no field `limit`, because you pass the limit with each call,
 * and Concord does not store it.
 */
export interface LimitCounter {
  /** The key that was passed to `db.limit` or `db.limits.count`. */
  readonly key: string
  /** The algorithm that was passed to `db.limit`. It is `count` for a counter of `db.limits.count`. */
  readonly algorithm: LimitAlgorithm | 'count'
  /** The length of the window, in seconds. It is 0 for a counter of `db.limits.count`. */
  readonly window: number
  /**
   * How many units are used. For a token bucket, the number may be slightly too high. The error is at most what the
   * bucket refills in one millisecond, rounded up to a whole unit.
   */
  readonly used: number
  /** The milliseconds until the counter expires. A blocked counter does not expire before its block ends. */
  readonly resetMs: number
  /** The milliseconds until the counter's block ends, or 0 if the counter is not blocked. */
  readonly blockedMs: number
}

/** The options of `db.limits.list`. */
export interface LimitListOptions extends CallOptions {
  /** Lists only the counters whose key starts with this text. By default, all counters are listed. */
  readonly prefix?: string
  /**
   * To get the next page, pass the `next` of the previous page here. Stop when `next` is null. Passing null is refused,
   * so that your loop cannot start over by mistake.
   */
  readonly after?: string | undefined
  /** The maximum number of counters in the page, from 1 to 1000. Default 100. */
  readonly limit?: number | undefined
}

/** One page of counters. Each page is read separately, so counters may change between two pages. */
export interface LimitPage {
  /** The counters, with shorter keys first. */
  readonly counters: readonly LimitCounter[]
  /** Pass this as `after` to get the next page. It is null on the last page. */
  readonly next: string | null
}

/** What the plugin `coordination` adds to the store for rate limits. Their permissions start with `limits/`. */
export interface LimitMethods {
  /**
   * Checks a rate limit that all processes and nodes share, and counts this call if it is allowed. A call over the
   * limit does not reject, so always check `ok`.
   *
   * For example, `{ limit: 5, window: 60 }` allows 5 calls in 60 seconds, and the sixth call resolves with `ok: false`.
   * To make one call count as several, pass `cost`. To lock the key out for some seconds once it exceeds the limit,
   * pass `blockFor`.
   *
   * Counting is a write, so the call can reject like any other write, for example during an outage. You need the
   * permission `write` on `limits/KEY`.
   *
   * @param key says what is being limited, in 1 to 512 bytes of UTF-8.
   * @throws `INVALID_ARGUMENT` - the key or an option is invalid.
   * @throws `MEMORY_FULL` - there is no memory left for a new counter. To get an answer instead of this error, set the
   *   option `whenFull` to `allow` or `refuse`.
   *
   * @example
   * ```ts
   * const { ok, resetMs } = await db.limit('login/ada', { limit: 5, window: 60, blockFor: 900 })
   * if (!ok) console.log(`try again in ${Math.ceil(resetMs / 1000)} s`)
   * ```
   */
  limit(key: string, options: LimitOptions): Promise<LimitResult>
  /**
   * Resets the rate limits of a key by removing all its counters. If the key was blocked through the option `blockFor`
   * of `db.limit`, the block ends too. Resolves with true if the key had a counter.
   */
  resetLimit(key: string, options?: WriteOptions): Promise<boolean>
  /** The operations, which are also HTTP routes and commands. */
  readonly limits: {
    /**
     * Counts a call against a rate limit. It works like `db.limit`, but takes the key as a field of its input, and has
     * no option `reserve`.
     */
    take(input: LimitTakeOptions): Promise<LimitResult>
    /**
     * Adds to a counter and returns the new count, without enforcing a limit. It works like `db.limits.count` with the
     * mode `add`, but also has the option `reserve`.
     *
     * `reserve` saves writes by counting in advance. With `reserve: 10`, a call that adds 1 may raise the stored
     * counter by as much as 10. Your process remembers the 9 spare units, and uses them for the next calls without
     * asking the store. Because the spare units are kept in your process, this method is not available over HTTP.
     */
    add(input: LimitAddOptions): Promise<LimitAddResult>
    /**
     * Changes or reads a counter in one atomic step, without enforcing a limit. Use it to store the counts of another
     * rate-limiting library. If there is no memory left for a new counter, nothing is counted. Such a call always
     * throws if it has `mode: 'set'`. In the other modes, `plugins.coordination.limitsWhenFull` decides what the call
     * does:
     *
     * - `error` (the default): it throws `MEMORY_FULL`.
     * - `allow`: it resolves with `ok: true`.
     * - `refuse`: it resolves with `ok: false`.
     *
     * The mode `set` throws so that you know that your count was not stored.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a write.
     * @throws `MEMORY_FULL` - there is no memory left for a new counter, as described above.
     */
    count(input: LimitCountOptions): Promise<LimitCountResult>
    /**
     * Removes all rate-limit counters of a key, like `db.resetLimit`. In the result, `reset` is true if the key had a
     * counter.
     */
    reset(input: { readonly key: string } & WriteOptions): Promise<{ readonly reset: boolean }>
    /**
     * Lists the counters of rate limits, one page at a time. The caller needs the permission `read` on the prefix
     * `limits/PREFIX`.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a read.
     */
    list(input?: LimitListOptions): Promise<LimitPage>
    /**
     * Removes the rate-limit counters of all keys that start with `prefix`. In the result, `count` is the number of
     * keys that were reset.
     *
     * Permissions for counters start with `limits/`. For example, to reset the prefix `login/`, you need the permission
     * `write` on `limits/login/`.
     *
     * An empty prefix is refused. To reset every key, pass `{ all: true }` instead.
     *
     * The call works in steps, and other calls can run between those steps. Its default timeout is 10 minutes.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a write. An error can leave the reset incomplete, so repeat the
     *   call.
     */
    resetPrefix(
      input: ({ readonly prefix: string } | { readonly all: true }) & Omit<WriteOptions, 'requestId'>,
    ): Promise<{ readonly count: number }>
  }
}
