/**
 * The arithmetic of the three kinds of rate limit: fixed window, sliding window and token bucket. A limit allows a
 * number of units in a window of time, such as 5 in 60 seconds. A call's cost is the number of units that it uses.
 *
 * What has been used is kept in a counter, a short list of numbers whose layout depends on the algorithm. The functions
 * here are pure. To decide on a call, slice.ts brings the stored counter up to the present with `advance`, and compares
 * `used` with the limit. If the call fits, slice.ts counts it with `add` and stores the new counter.
 *
 * A counter contains durations, such as "ends in 400 ms", rather than points in time. So it stays valid when a backup
 * is restored into a cluster with another clock. All times are whole milliseconds.
 */

/** At most `limit` units in `windowMs`. */
export interface Rate {
  readonly limit: number
  readonly windowMs: number
}

/** The state of one rate limit. An empty list means that nothing is counted. */
export type Counter = readonly number[]

export interface Algorithm {
  /** Returns the counter as it is `elapsedMs` later. The given counter must be neither empty nor expired by then. */
  advance(counter: Counter, elapsedMs: number, rate: Rate): Counter
  /** The whole units that count against the limit. */
  used(counter: Counter): number
  /**
   * Returns what `used` would give `elapsedMs` later. Listings of counters use this instead of `advance`, which needs
   * the limit, because the limit is not stored with a counter.
   *
   * @param leftMs the time that the counter has left at that later moment, until it expires.
   */
  usedAfter(counter: Counter, elapsedMs: number, leftMs: number, windowMs: number): number
  /**
   * Returns the counter with `cost` more units, without checking the limit. A negative cost gives units back, but at
   * most those that are counted.
   *
   * @param holdMs is above 0 if the units are taken in advance, and will be used at some point within this time. They
   *   must then be counted in such a way that the limit holds even if they are used at the last moment.
   */
  add(counter: Counter, cost: number, rate: Rate, holdMs: number): Counter
  /** Returns the time until at most `units` are used. With 0, that is the time until the counter can be forgotten. */
  waitMs(counter: Counter, units: number, rate: Rate): number
}

/**
 * The first call begins a window, and all units are freed together when that window ends. The counter is
 * `[leftMs, used]`: the time until the window ends, and the units used in it. The code reads the counter by index,
 * because destructuring allocates an iterator.
 */
const fixedWindow: Algorithm = {
  advance: (counter, elapsedMs) => [(counter[0] ?? 0) - elapsedMs, counter[1] ?? 0],
  used: (counter) => counter[1] ?? 0,
  usedAfter: (counter) => counter[1] ?? 0,
  add: (counter, cost, { windowMs }) => [counter[0] ?? windowMs, Math.max(0, (counter[1] ?? 0) + cost)],
  waitMs: (counter) => counter[0] ?? 0,
}

/**
 * Bounds the size of a sliding window's counter. With a limit up to this number, only calls in the same millisecond
 * share a group. With a higher limit, a group collects calls for 1/32 of the window, which gives about 32 groups.
 */
const GROUPS = 32

/**
 * Each call counts for one window after it was made. To save space, calls that are close in time form a group. A group
 * counts until one window after its last call, so grouping may delay a call but never admits too many.
 *
 * The counter's first number says for how many ms further calls still join the newest group. It is negative once that
 * group is closed. A pair `leftMs, units` follows for each group, oldest first. For example, `[-200, 400, 2, 800, 1]`
 * means that 2 units are freed in 400 ms, and 1 more in 800 ms. The next call begins a new group.
 */
const slidingWindow: Algorithm = {
  advance(counter, elapsedMs) {
    const next = [counter[0]! - elapsedMs]
    for (let at = 1; at < counter.length; at += 2)
      if (counter[at]! > elapsedMs) next.push(counter[at]! - elapsedMs, counter[at + 1]!)
    return next
  },
  used(counter) {
    let used = 0
    for (let at = 2; at < counter.length; at += 2) used += counter[at]!
    return used
  },
  usedAfter(counter, elapsedMs) {
    let used = 0
    for (let at = 1; at < counter.length; at += 2) if (counter[at]! > elapsedMs) used += counter[at + 1]!
    return used
  },
  add(counter, cost, { limit, windowMs }, holdMs) {
    if (cost < 0) return withoutLatest(counter, -cost)
    // Keep the groups sorted by their end. If the newest group ends late because of its `holdMs`, these units must not
    // end before it.
    const leftMs = Math.max(windowMs + holdMs, counter.length > 1 ? counter.at(-2)! : 0)
    // Add the units to the newest group if it is still open. Otherwise begin a new group.
    if (counter.length > 1 && counter[0]! >= 0)
      return [...counter.slice(0, -2), leftMs, counter.at(-1)! + cost]
    return [limit <= GROUPS ? 0 : Math.floor(windowMs / GROUPS), ...counter.slice(1), leftMs, cost]
  },
  waitMs(counter, units) {
    // Add up the groups from the newest back. The group that takes the sum above `units` is the last that has to end.
    let later = 0
    for (let at = counter.length - 1; at > 0; at -= 2) {
      later += counter[at]!
      if (later > units) return counter[at - 1]!
    }
    return 0
  },
}

/** Removes `units` from a sliding window's counter, beginning with the newest group. */
function withoutLatest(counter: Counter, units: number): Counter {
  const next = [...counter]
  for (let left = units; left > 0 && next.length > 1;) {
    const last = next.at(-1)!
    if (last > left) next[next.length - 1] = last - left
    else {
      // Remove the whole group. The group before it becomes the newest, and must not take further calls.
      next[0] = -1
      next.length -= 2
    }
    left -= last
  }
  return next
}

/**
 * A bucket holds up to `limit` tokens, one for each unit. Calls take tokens out, and the bucket refills evenly by
 * `limit` tokens per window.
 *
 * The counter is `[used, refilled]`. `used` is the number of missing tokens, rounded up. `refilled` is the progress
 * towards the next token: it grows by `limit` each millisecond, and one token is back when it reaches `windowMs`. For
 * example, at 10 tokens per 1000 ms, `[3, 500]` means that 2.5 tokens are missing. 50 ms later the counter is `[2, 0]`.
 *
 * Both numbers are whole, so no rounding error accumulates. Products are bigints, because they may exceed 2^53.
 */
const tokenBucket: Algorithm = {
  advance([used = 0, refilled = 0], elapsedMs, { limit, windowMs }) {
    const total = BigInt(refilled) + BigInt(elapsedMs) * BigInt(limit)
    // Cap the missing tokens at `limit`. More can be missing if the limit was lowered, but a bucket is at most empty.
    const left = Math.min(used, limit) - Number(total / BigInt(windowMs))
    return left > 0 ? [left, Number(total % BigInt(windowMs))] : []
  },
  used: ([used = 0]) => used,
  // The counter expires when the bucket is full, and the missing tokens fall evenly until then. So if half of the
  // counter's lifetime is left, half of the tokens are still missing.
  usedAfter: ([used = 0, refilled = 0], elapsedMs, leftMs, windowMs) =>
    Math.ceil((used - refilled / windowMs) * (leftMs / (elapsedMs + leftMs))),
  add([used = 0, refilled = 0], cost, { limit, windowMs }, holdMs) {
    if (used + cost <= 0) return []
    // Tokens that are taken in advance may be used up to `holdMs` later. A nearly full bucket would be full again by
    // then, and a full burst plus those tokens would exceed the limit. So record enough missing tokens that `cost` of
    // them are still missing after `holdMs`. This minimum is capped at `limit`, which is an empty bucket.
    const least = holdMs === 0 ? 0 : Math.min(limit, Math.ceil((limit * holdMs) / windowMs) + 1 + cost)
    return [Math.max(used + cost, least), refilled]
  },
  waitMs([used = 0, refilled = 0], units, { limit, windowMs }) {
    if (used <= units) return 0
    // `missing` is how much `refilled` still has to grow. Divide it by the growth per millisecond, and round up.
    const missing = BigInt(used - units) * BigInt(windowMs) - BigInt(refilled)
    return Number((missing + BigInt(limit - 1)) / BigInt(limit))
  },
}

export const ALGORITHMS = {
  'fixed-window': fixedWindow,
  'sliding-window': slidingWindow,
  'token-bucket': tokenBucket,
} as const
