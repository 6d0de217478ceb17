/**
 * The counters of one adapter, by name: `db.limits.count` in milliseconds, for any string as a name. They are not keys of the
 * store, so they stay within the rate limits' share of the memory quota.
 */
import type { Store } from '../../engine/api/store.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { type StoreSource, checkPrefix, checkStore } from './arguments.ts'
import { keyPart } from './collection.ts'
import { countRepeatedly } from './repeated-call.ts'

export interface Count {
  /** `REFUSED` if the counter had no room and the node refuses such calls. */
  readonly count: number
  /** Infinity for a counter without an end. */
  readonly leftMs: number
  readonly isNew: boolean
  /** Whether the call was repeated after a lost answer. The lost attempt may have counted as well. */
  readonly isRepeated: boolean
}

type Counted = Awaited<ReturnType<Store['limits']['count']>>

/** Above every limit. */
export const REFUSED = Number.MAX_SAFE_INTEGER

/** Together with the prefix, it fits into the key of a limit. */
const MAX_NAME_BYTES = 256

/** Every counter has an end. One that should have none gets the longest TTL, 100 years, and is recognized by half of that. */
const ENDLESS_MS = (MAX_TTL_SECONDS * 1000) / 2

const ttlOf = (ttlMs: number | undefined): number | undefined =>
  ttlMs === undefined ? undefined : Math.min(Math.max(1, ttlMs) / 1000, MAX_TTL_SECONDS)

const countOf = ({ ok, count, resetMs, existed }: Counted, isRepeated: boolean): Count => ({
  count: ok ? count : REFUSED,
  leftMs: resetMs > ENDLESS_MS ? Infinity : resetMs,
  isNew: !existed,
  isRepeated,
})

export class Counters {
  readonly #db: StoreSource
  readonly #prefix: string
  readonly #reserve: number | undefined

  constructor(db: StoreSource, prefix: string, reserve?: number) {
    checkStore(db)
    this.#reserve = reserve
    this.#db = db
    this.#prefix = checkPrefix(prefix)
  }

  /**
   * @param ttlMs applies only to a new counter. Without it, none is created.
   * @param most the library's limit, near which less is reserved.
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
        return countOf({ ...added, existed: added.count !== by }, lost !== undefined)
      },
      by < 0,
    )
  }

  /** @param most the library's limit. A count above it is a block, which admits nothing. */
  set(name: string, count: number, ttlMs: number, most: number): Promise<Count> {
    return this.#count(name, 'set', count, ttlMs, count <= most)
  }

  /** Makes a counter that exists last at least `ttlMs` from now. */
  extend(name: string, ttlMs: number): Promise<Count> {
    return this.#count(name, 'extend', 0, ttlMs)
  }

  async get(name: string): Promise<Count | undefined> {
    const found = await this.#count(name, 'add', 0, undefined)
    return found.isNew ? undefined : found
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
