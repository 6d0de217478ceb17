/**
 * The arithmetic of rate limits. A counter is a list of numbers whose times are relative to the present, so that it stays
 * valid when a restore moves it to another cluster's clock. All times are whole milliseconds.
 */

/** At most `limit` units in `windowMs`. */
export interface Rate {
  readonly limit: number
  readonly windowMs: number
}

/** Empty: nothing is counted. */
export type Counter = readonly number[]

export interface Algorithm {
  /** The counter `elapsedMs` later. It is not empty, and not due yet. */
  advance(counter: Counter, elapsedMs: number, rate: Rate): Counter
  /** The whole units that count against the limit. */
  used(counter: Counter): number
  /** The same `elapsedMs` later, when it has `leftMs` to live: for a listing, which does not know the limit. */
  usedAfter(counter: Counter, elapsedMs: number, leftMs: number, windowMs: number): number
  /**
   * A negative cost takes units back, at most those that are counted.
   *
   * @param holdMs the units may be used for this long, and the limit must hold whenever they are.
   */
  add(counter: Counter, cost: number, rate: Rate, holdMs: number): Counter
  /** The time until at most `units` are used. With 0: until the counter can be forgotten. */
  waitMs(counter: Counter, units: number, rate: Rate): number
}

/** `[leftMs, used]`. The window begins with its first call. Read by index: destructuring allocates an iterator. */
const fixedWindow: Algorithm = {
  advance: (counter, elapsedMs) => [(counter[0] ?? 0) - elapsedMs, counter[1] ?? 0],
  used: (counter) => counter[1] ?? 0,
  usedAfter: (counter) => counter[1] ?? 0,
  add: (counter, cost, { windowMs }) => [counter[0] ?? windowMs, Math.max(0, (counter[1] ?? 0) + cost)],
  waitMs: (counter) => counter[0] ?? 0,
}

/** Up to this limit, a sliding window keeps the time of every call; above it, about this many groups of calls. */
const GROUPS = 32

/**
 * The time for which the last group takes further calls, then `leftMs, units` of each group of calls, oldest first.
 * A group counts until a window after its last call, so grouping may delay a call but never admits too many.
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
    // No group ends before an earlier one.
    const leftMs = Math.max(windowMs + holdMs, counter.length > 1 ? counter.at(-2)! : 0)
    if (counter.length > 1 && counter[0]! >= 0)
      return [...counter.slice(0, -2), leftMs, counter.at(-1)! + cost]
    return [limit <= GROUPS ? 0 : Math.floor(windowMs / GROUPS), ...counter.slice(1), leftMs, cost]
  },
  waitMs(counter, units) {
    let later = 0
    for (let at = counter.length - 1; at > 0; at -= 2) {
      later += counter[at]!
      if (later > units) return counter[at - 1]!
    }
    return 0
  },
}

function withoutLatest(counter: Counter, units: number): Counter {
  const next = [...counter]
  for (let left = units; left > 0 && next.length > 1;) {
    const last = next.at(-1)!
    if (last > left) next[next.length - 1] = last - left
    else {
      // The group before it is closed.
      next[0] = -1
      next.length -= 2
    }
    left -= last
  }
  return next
}

/**
 * `[used, refilled]`: `used - refilled / windowMs` tokens are missing from a full bucket. Whole numbers, so that no
 * rounding error accumulates; products are bigints, since they may exceed 2^53.
 */
const tokenBucket: Algorithm = {
  advance([used = 0, refilled = 0], elapsedMs, { limit, windowMs }) {
    const total = BigInt(refilled) + BigInt(elapsedMs) * BigInt(limit)
    // A bucket whose limit was lowered is at most empty.
    const left = Math.min(used, limit) - Number(total / BigInt(windowMs))
    return left > 0 ? [left, Number(total % BigInt(windowMs))] : []
  },
  used: ([used = 0]) => used,
  // The missing tokens fall evenly, to 0 at the end of the counter's life.
  usedAfter: ([used = 0, refilled = 0], elapsedMs, leftMs, windowMs) =>
    Math.ceil((used - refilled / windowMs) * (leftMs / (elapsedMs + leftMs))),
  add([used = 0, refilled = 0], cost, { limit, windowMs }, holdMs) {
    if (used + cost <= 0) return []
    // A bucket that is nearly full would refill held tokens before they are used, so it first loses what `holdMs` refills.
    const least = holdMs === 0 ? 0 : Math.min(limit, Math.ceil((limit * holdMs) / windowMs) + 1 + cost)
    return [Math.max(used + cost, least), refilled]
  },
  waitMs([used = 0, refilled = 0], units, { limit, windowMs }) {
    if (used <= units) return 0
    const missing = BigInt(used - units) * BigInt(windowMs) - BigInt(refilled)
    return Number((missing + BigInt(limit - 1)) / BigInt(limit))
  },
}

export const ALGORITHMS = {
  'fixed-window': fixedWindow,
  'sliding-window': slidingWindow,
  'token-bucket': tokenBucket,
} as const
