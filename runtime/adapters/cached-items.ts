/** The values of keyv or unstorage: keys of the store, or with the option `cache` items of the plugin `cache`. */
import { invalidArgument } from '../../core/base/arguments.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { copyArgument } from '../../core/codec/copy-argument.ts'
import type { Value } from '../../core/api/types.ts'
import type { StoreSource } from './arguments.ts'
import { Collection, mapInWindows } from './collection.ts'
import { callRepeatedly } from './repeated-call.ts'

export type Items = Pick<Collection, 'get' | 'has' | 'ttl' | 'put' | 'delete' | 'entries' | 'names' | 'clear'>

export function checkCache(cache: unknown): string | undefined {
  if (cache === undefined || (typeof cache === 'string' && cache !== '')) return cache
  throw invalidArgument('cache', cache, 'the name of a cache', { code: 'INVALID_OPTION' })
}

export const itemsOf = (db: StoreSource, prefix: string, cache: string | undefined): Items =>
  cache === undefined ? new Collection(db, prefix) : new CachedItems(db, prefix, cache)

/** Each item has the prefix as its tag, so that `clear` is one write, and leaves the other users of the cache alone. */
class CachedItems implements Items {
  readonly #db: StoreSource
  readonly #prefix: string
  readonly #cache: string
  readonly #tags: readonly string[]

  constructor(db: StoreSource, prefix: string, cache: string) {
    this.#db = db
    this.#prefix = prefix
    this.#cache = cache
    this.#tags = [prefix]
  }

  /** An unreachable store is a miss. */
  async get(name: string): Promise<unknown> {
    return (await (await this.#db).cache(this.#cache).lookup(this.#prefix + name)).value
  }

  async has(name: string): Promise<boolean> {
    return (await this.get(name)) !== undefined
  }

  /** The cache does not tell how long an item has left. */
  async ttl(name: string): Promise<null | undefined> {
    return (await this.has(name)) ? null : undefined
  }

  async put(name: string, value: unknown, ttl: number | undefined): Promise<boolean> {
    if (typeof ttl === 'number' && ttl <= 0) return this.delete(name).then(() => true)
    const copy = copyArgument(value) as Value
    const options = {
      ttl: typeof ttl === 'number' && ttl > MAX_TTL_SECONDS ? undefined : ttl,
      tags: this.#tags,
    }
    return (await this.#db).cache(this.#cache).set(this.#prefix + name, copy, options)
  }

  async delete(name: string): Promise<boolean> {
    return (await this.#db).cache(this.#cache).delete(this.#prefix + name)
  }

  async *entries(): AsyncGenerator<[name: string, value: unknown], void> {
    for (const name of await this.names()) {
      const value = await callRepeatedly(await this.#db, {
        attempt: (store) => store.cache(this.#cache).get(this.#prefix + name),
        awaitsNode: true,
      })
      if (value !== undefined) yield [name, value]
    }
  }

  async names(base = ''): Promise<string[]> {
    const keys = await (await this.#db).cache(this.#cache).keys({ prefix: this.#prefix + base })
    return keys.map((key) => key.slice(this.#prefix.length))
  }

  async clear(base = ''): Promise<void> {
    if (base === '') await (await this.#db).cache(this.#cache).invalidate({ tags: this.#tags })
    else await mapInWindows(await this.names(base), (name) => this.delete(name))
  }
}
