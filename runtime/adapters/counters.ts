/**
 * Gives the adapters for @fastify/rate-limit and rate-limiter-flexible a place to count. These libraries decide for
 * themselves whether to admit a request, and only need counters that all processes share and that expire.
 *
 * `Counters` wraps `db.limits.count` and `db.limits.add`. It takes durations in milliseconds instead of seconds, and
 * accepts any string as a counter's name. The counters are stored as rate limits, not as ordinary keys. So they can
 * fill only the share of the store's memory that rate limits may use.
 *
 * If the answer to a call is lost, for example with the connection, `countRepeatedly` sends the call again. The call
 * may then count twice, which at worst refuses a request too early. A call that may lower a count (`mayLower`) fails
 * instead, because applying it twice could admit too many requests.
 */
import { createHash } from 'node:crypto'
import type { Store } from '../../engine/api/store.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { type StoreSource, checkPrefix, checkStore } from './arguments.ts'
import { keyPart } from './collection.ts'
import { countRepeatedly } from './repeated-call.ts'

/** The state of a counter after a call. */
export interface Count {
  /** The counter's value. It is `REFUSED` if a new counter found no memory and `limitsWhenFull` is set to `refuse`. */
  readonly count: number
  /** The time until the counter expires, or Infinity if it is not meant to expire. */
  readonly leftMs: number
  /** True if the counter did not exist before the call. */
  readonly isNew: boolean
  /** Whether the call was repeated after a lost answer. The lost attempt may have counted as well. */
  readonly isRepeated: boolean
}

type Counted = Awaited<ReturnType<Store['limits']['count']>>

/** A count so high that the library refuses the request. */
export const REFUSED = Number.MAX_SAFE_INTEGER

/** A longer name is replaced by its hash, so that the prefix and the name together fit into a counter's key. */
const MAX_NAME_BYTES = 256

/**
 * Every counter in the store expires, so a counter that should not expire gets the longest TTL, 100 years. If a counter
 * has more than half of that time left, `countOf` reports that it never expires.
 */
const ENDLESS_MS = (MAX_TTL_SECONDS * 1000) / 2

/** Converts milliseconds to a TTL in seconds, which is at least 1 ms and at most the longest TTL. */
const ttlOf = (ttlMs: number | undefined): number | undefined =>
  ttlMs === undefined ? undefined : Math.min(Math.max(1, ttlMs) / 1000, MAX_TTL_SECONDS)

const countOf = ({ ok, count, resetMs, existed }: Counted, isRepeated: boolean): Count => ({
  count: ok ? count : REFUSED,
  leftMs: resetMs > ENDLESS_MS ? Infinity : resetMs,
  isNew: !existed,
  isRepeated,
})

/**
 * Names a limiter by its limit and its window, as in `100-per-60000`, so that limiters with different numbers count
 * apart. The name must be the same in every process, and the order of creation would change with a deploy. A function
 * is named by a hash of its source, because its result may differ for each request.
 */
export function limitName(limit: unknown, window: unknown): string {
  const nameOf = (setting: unknown): string =>
    typeof setting === 'function'
      ? createHash('sha256').update(String(setting)).digest('hex').slice(0, 12)
      : String(setting)
  return `${nameOf(limit)}-per-${nameOf(window)}`
}

export class Counters {
  readonly #db: StoreSource
  readonly #prefix: string
  /**
   * The adapter's option `reserve`, which saves writes by counting in advance. With 10, a call that adds 1 may raise
   * the stored counter by 10. The process then uses the 9 spare units for its next calls, without writing.
   */
  readonly #reserve: number | undefined

  constructor(db: StoreSource, prefix: string, reserve?: number) {
    checkStore(db)
    this.#reserve = reserve
    this.#db = db
    this.#prefix = checkPrefix(prefix)
  }

  /**
   * Adds `by` to a counter. A negative `by` lowers the count.
   *
   * @param ttlMs the lifetime of the counter, if this call creates it. Without it, no counter is created.
   * @param most the library's limit. As the count nears it, fewer units are counted in advance.
   */
  async add(name: string, by: number, ttlMs: number | undefined, most: number): Promise<Count> {
    const reserve = this.#reserve
    if (reserve === undefined) return this.#count(name, 'add', by, ttlMs, by < 0)
    const limit = most >= 0 ? Math.min(Math.floor(most), Number.MAX_SAFE_INTEGER) : undefined
    const input = { key: this.#keyOf(name), by, ttl: ttlOf(ttlMs), reserve, limit }
    return countRepeatedly(
      await this.#db,
      async (store, lost) => {
        const added = await store.limits.add(input)
        // `limits.add` does not say whether the counter existed. Take it as new if it holds just what this call added.
        return countOf({ ...added, existed: added.count !== by }, lost !== undefined)
      },
      by < 0,
    )
  }

  /**
   * Replaces the count and the expiry of a counter.
   *
   * @param most the library's limit. A `count` above this limit blocks the client. Only then is the call repeated after
   *   a lost answer, because setting that count twice cannot admit a request.
   */
  set(name: string, count: number, ttlMs: number, most: number): Promise<Count> {
    return this.#count(name, 'set', count, ttlMs, count <= most)
  }

  /** Makes a counter that exists last at least `ttlMs` from now. */
  extend(name: string, ttlMs: number): Promise<Count> {
    return this.#count(name, 'extend', 0, ttlMs)
  }

  /** Reads a counter by adding 0 without a TTL, which creates none. Resolves with undefined if there is no counter. */
  async get(name: string): Promise<Count | undefined> {
    const counter = await this.#count(name, 'add', 0, undefined)
    return counter.isNew ? undefined : counter
  }

  async delete(name: string): Promise<boolean> {
    return (await this.#db).resetLimit(this.#keyOf(name))
  }

  async #count(
    name: string,
    mode: 'add' | 'set' | 'extend',
    by: number,
    ttlMs: number | undefined,
    mayLower = false,
  ): Promise<Count> {
    const input = { key: this.#keyOf(name), mode, by, ttl: ttlOf(ttlMs) }
    return countRepeatedly(
      await this.#db,
      async (store, lost) => countOf(await store.limits.count(input), lost !== undefined),
      mayLower,
    )
  }

  #keyOf(name: string): string {
    return this.#prefix + keyPart(name, MAX_NAME_BYTES)
  }
}
