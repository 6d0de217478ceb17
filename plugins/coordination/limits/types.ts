/** The types of rate limits, and the methods that they add to the store. */
import type { CallOptions, WriteOptions } from '../../../core/plugin.ts'

/**
 * `fixed-window`: the window begins with its first call. `sliding-window`: no period of the window's length has more than the
 * limit. `token-bucket`: bursts up to the limit, which is refilled evenly within one window.
 */
export type LimitAlgorithm = 'fixed-window' | 'sliding-window' | 'token-bucket'

/**
 * The answer to a call that needs a new counter while the counters have no room in memory. `error`: it rejects with
 * `MEMORY_FULL`. `allow`: it is answered like the first call of a window. `refuse`: like a call over the limit. It is never counted.
 */
export type LimitWhenFull = 'error' | 'allow' | 'refuse'

/** A rate limit, and the cost of one call. Each `algorithm` and `window` of a key has its own counter. */
export interface LimitOptions extends WriteOptions {
  /** Units per window, a whole number from 1. A changed limit applies at once to what is already counted. */
  readonly limit: number
  /** Seconds, from 0.001 to 100 years; rounded to milliseconds. */
  readonly window: number
  /** Default `fixed-window`. */
  readonly algorithm?: LimitAlgorithm | undefined
  /**
   * Units that the call takes: a whole number, at most `limit`. Default 1. 0 counts nothing, and tells whether a cost of 1
   * would pass. A negative cost gives units back.
   */
  readonly cost?: number | undefined
  /**
   * Seconds, up to 100 years; default 0, for no block. If this call is refused, its counter refuses all calls for that long, also
   * beyond the end of the window. Calls during a block do not extend it, and a read (`cost: 0`) begins none. `resetLimit` ends it.
   */
  readonly blockFor?: number | undefined
  /** Default: `plugins.coordination.limitsWhenFull` of the node, which is `error` unless it is set. */
  readonly whenFull?: LimitWhenFull | undefined
  /**
   * The most units that this process takes with one write, 1 to 1,000,000; default 1. Later calls get them without a round trip,
   * for up to a second. A reserve admits no more than `limit`, but units that a process has taken and not used still count.
   * A call with a `requestId` or a guard uses no reserve. With `shared`, upgrade all processes before the first reserve of a
   * sliding window or a token bucket: afterwards a version without these can neither open the store nor take over.
   */
  readonly reserve?: number | undefined
}

/** The input of `db.limits.take`. */
export interface LimitTakeOptions extends Omit<LimitOptions, 'reserve'> {
  /** 1 to 512 bytes of UTF-8. */
  readonly key: string
  /**
   * Seconds, at most a 16th of `window`; default 0. The caller uses the units within this time, as `reserve` does, so a sliding
   * window or a token bucket counts them for that much longer.
   */
  readonly hold?: number | undefined
}

/** The input of `db.limits.add`. */
export interface LimitAddOptions extends Omit<LimitCountOptions, 'mode' | 'by'> {
  /** A whole number to add. Default 1. */
  readonly by?: number | undefined
  /** As for `limit`. */
  readonly reserve?: number | undefined
  /** The count above which the caller refuses. Less is reserved near it. Default: none. */
  readonly limit?: number | undefined
}

/** A counter after a call of `db.limits.add`. With `reserve`, `count` may include units that other processes have not used yet. */
export type LimitAddResult = Omit<LimitCountResult, 'existed'>

/** The decision of a rate limit. */
export interface LimitResult {
  /** Whether the call is within the limit. If not, nothing was counted. */
  readonly ok: boolean
  /** Units that are left after this call; 0 during a block. */
  readonly remaining: number
  /** Milliseconds, never negative. If `ok`: until the whole limit is available again. Otherwise: until this cost would pass. */
  readonly resetMs: number
  /** Units that are counted after this call; above `limit` only after the limit was lowered. */
  readonly used: number
}

/**
 * `add`: `ttl` applies only if the call creates the counter. `set`: replaces the count and the end. `extend`: adds to a counter
 * that exists, and makes it last at least `ttl` from now; it creates none.
 */
export type LimitCountMode = 'add' | 'set' | 'extend'

/** The input of `db.limits.count`. */
export interface LimitCountOptions extends WriteOptions {
  /** 1 to 512 bytes of UTF-8. Its counter is separate from those that `limit` has for the same key. */
  readonly key: string
  /** A whole number to add, also a negative one; with `set`, the new count. Default 0. */
  readonly by?: number | undefined
  /** Seconds, from 0.001 to 100 years. `set` and `extend` need it. Without it, `add` creates no counter. */
  readonly ttl?: number | undefined
  /** Default `add`. */
  readonly mode?: LimitCountMode | undefined
}

/** A counter after a call of `db.limits.count`. */
export interface LimitCountResult {
  /** False only if a new counter had no room, and `plugins.coordination.limitsWhenFull` is `refuse`. */
  readonly ok: boolean
  /** 0 without a counter. It stops at the bounds of safe integers. */
  readonly count: number
  /** Milliseconds until the counter ends; 0 without one. */
  readonly resetMs: number
  /** Whether the key had a counter before this call. */
  readonly existed: boolean
}

/** One counter in a listing. It has no `limit`: that is an option of each call, and is not stored. */
export interface LimitCounter {
  /** As given to `limit`. */
  readonly key: string
  /** As given to `limit`; `count` for a counter of `limits.count`. */
  readonly algorithm: LimitAlgorithm | 'count'
  /** In seconds; 0 for a counter of `limits.count`. */
  readonly window: number
  /** Units that are counted. For a token bucket it may be too high by what a millisecond refills, rounded up. */
  readonly used: number
  /** Milliseconds until the counter ends, with its block. */
  readonly resetMs: number
  /** Milliseconds until its block ends; 0 without one. */
  readonly blockedMs: number
}

/** The options of `db.limits.list`. */
export interface LimitListOptions extends CallOptions {
  /** Only keys that start with this. Default: all. */
  readonly prefix?: string | undefined
  /** `next` of the previous page. Null is refused: a loop that passed it on would start again after the last page. */
  readonly after?: string | undefined
  /** The most counters in the page, 1 to 1000. Default 100. */
  readonly limit?: number | undefined
}

/** A page of counters. Several pages are not one consistent view. */
export interface LimitPage {
  /** Shorter keys first. */
  readonly counters: readonly LimitCounter[]
  /** `after` for the next page; null on the last one. */
  readonly next: string | null
}

/** What the plugin `coordination` adds to the store for rate limits. The caller needs `write` for the key `limits/KEY`. */
export interface LimitMethods {
  /**
   * Counts a call against a limit that all nodes share: `limit` units in `window` seconds. A call over the limit resolves
   * with `ok: false`. A failure of the store rejects like a write instead, unless `whenFull` says otherwise. Needs the permission
   * `write` on `limits/KEY`.
   *
   * @param key 1 to 512 bytes of UTF-8.
   * @throws `INVALID_ARGUMENT` - the key or an option is invalid.
   * @throws `MEMORY_FULL` - a new counter has no room, and `whenFull` is `error`.
   * @throws `SLICE_MISSING`, `NOT_READY` - at the store's first call with `blockFor`, a member is too old for it, or is down and has not confirmed its version.
   *
   * @example
   * ```ts
   * const { ok, resetMs } = await db.limit('login/ada', { limit: 5, window: 60, blockFor: 900 })
   * if (!ok) console.log(`try again in ${Math.ceil(resetMs / 1000)} s`)
   * ```
   */
  limit(key: string, options: LimitOptions): Promise<LimitResult>
  /** Forgets all counters of a key. Resolves with whether it had one. */
  resetLimit(key: string, options?: WriteOptions): Promise<boolean>
  /** The operations, which are also HTTP routes and commands. */
  readonly limits: {
    /** See `limit`. */
    take(input: LimitTakeOptions): Promise<LimitResult>
    /** Like `count` with the mode `add`, and with the option `reserve` of `limit`. It runs in the caller's process, and has no route. */
    add(input: LimitAddOptions): Promise<LimitAddResult>
    /**
     * Changes or reads a counter that has no limit, in one command: for a library that compares counts with its own limits.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a write. `MEMORY_FULL` - a new counter has no room, and `mode` is `set` or
     *   `limitsWhenFull` is `error`. `SLICE_MISSING`, `NOT_READY` - at the store's first call, a member is too old, or is down and has not confirmed its version.
     */
    count(input: LimitCountOptions): Promise<LimitCountResult>
    /** See `resetLimit`. */
    reset(input: { readonly key: string } & WriteOptions): Promise<{ readonly reset: boolean }>
    /**
     * One page of the counters. Needs `read` for the prefix `limits/PREFIX`.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a read.
     */
    list(input?: LimitListOptions): Promise<LimitPage>
    /**
     * Forgets the counters of all keys that start with `prefix`; `''` is all. `count` is the number of these keys. Needs `write`
     * for the prefix `limits/PREFIX`. It works in steps, between which other calls go on, and its default timeout is 10 minutes.
     *
     * @throws `INVALID_ARGUMENT`, and the errors of a write. Some keys may have been reset then: call it again.
     */
    resetPrefix(
      input: { readonly prefix: string } & Omit<WriteOptions, 'requestId'>,
    ): Promise<{ readonly count: number }>
  }
}
