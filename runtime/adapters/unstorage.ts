/** `concord-kv/adapters/unstorage`: a driver for unstorage, and so for Nitro and Nuxt. */
import '../../core/base/supported-node.cts'
import { type StoreSource, checkOptions, checkPrefix, checkSeconds, checkStore } from './arguments.ts'
import { Collection, mapInWindows } from './collection.ts'

/** Options of `storageDriver`. */
export interface StorageDriverOptions {
  /** The beginning of its keys: at most 256 bytes, ending in `/` or `:`. Default `unstorage/`. */
  readonly prefix?: string | undefined
  /** Seconds that an item lives if the call has no `ttl`. Default 0: it does not expire. */
  readonly ttl?: number | undefined
}

/** Options of a write of unstorage. `ttl` is in seconds; with 0 the item does not expire. */
type ItemOptions = { readonly ttl?: number | undefined } | undefined

type StorageValue = null | string | number | boolean | object

/** A driver of unstorage. Keys are without the prefix. Errors of the store are rejections. */
export interface StorageDriver {
  /** `concord`. */
  readonly name: string
  /** Tells unstorage that items can expire. */
  readonly flags: { readonly ttl: boolean }
  /** Whether the item exists. */
  hasItem(key: string): Promise<boolean>
  /** The item as unstorage has serialized it; null if it is absent. */
  getItem(key: string): Promise<StorageValue>
  /** The item as it was stored; null if it is absent. */
  getItemRaw(key: string): Promise<unknown>
  /** Stores a serialized item. */
  setItem(key: string, value: string, options?: ItemOptions): Promise<void>
  /** Stores serialized items. Not atomic. */
  setItems(items: { key: string; value: string; options?: ItemOptions }[]): Promise<void>
  /** Stores any value that `db.put` accepts; bytes stay bytes. */
  setItemRaw(key: string, value: unknown, options?: ItemOptions): Promise<void>
  /** Deletes an item. */
  removeItem(key: string): Promise<void>
  /** `ttl`: the seconds left, for an item that expires. Null if the item is absent. */
  getMeta(key: string): Promise<{ ttl?: number } | null>
  /** The keys that begin with `base`. */
  getKeys(base?: string): Promise<string[]>
  /** Deletes the items whose keys begin with `base`. Not atomic. */
  clear(base?: string): Promise<void>
}

/**
 * A driver for unstorage: `createStorage({ driver: storageDriver(db) })`. Disposing of the storage deletes nothing, and
 * leaves the store open.
 *
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option.
 */
export function storageDriver(db: StoreSource, options: StorageDriverOptions = {}): StorageDriver {
  checkStore(db)
  checkOptions(options, ['prefix', 'ttl'])
  const items = new Collection(db, checkPrefix(options.prefix ?? 'unstorage/'))
  const defaultTtl = checkSeconds('ttl', options.ttl ?? 0, { allowZero: true })
  const get = async (key: string): Promise<StorageValue> => (await items.get(key)) ?? null
  const set = (key: string, value: unknown, itemOptions: ItemOptions): Promise<void> => {
    const ttl = itemOptions?.ttl ?? defaultTtl
    return items.put(key, value, ttl === 0 ? undefined : ttl)
  }
  return {
    name: 'concord',
    flags: { ttl: true },
    hasItem: (key) => items.has(key),
    getItem: get,
    getItemRaw: get,
    setItem: set,
    setItemRaw: set,
    setItems: async (list) =>
      void (await mapInWindows(list, (item) => set(item.key, item.value, item.options))),
    removeItem: async (key) => void (await items.delete(key)),
    async getMeta(key) {
      const entry = await items.getEntry(key)
      if (entry === undefined) return null
      return entry.ttl === null ? {} : { ttl: entry.ttl }
    },
    getKeys: (base) => items.names(base),
    clear: (base) => items.clear(base),
  }
}
