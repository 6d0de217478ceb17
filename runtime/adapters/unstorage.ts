/** `concord-kv/adapters/unstorage`: a driver for unstorage, and so for Nitro and Nuxt. */
import '../../engine/helpers/supported-node.cts'
import type { Store } from '../../engine/api/store.ts'
import { definedFields, invalidArgument } from '../../core/base/arguments.ts'
import { ConcordError } from '../../core/errors.ts'
import { type Config, connect, open } from '../index.ts'
import {
  type StoreSource,
  checkOptions,
  checkPrefix,
  checkSeconds,
  checkStore,
  strictText,
} from './arguments.ts'
import { checkCache, itemsOf } from './cached-items.ts'

/** Options of `storageDriver`. */
export interface StorageDriverOptions {
  /**
   * The prefix of the driver's keys. It must end in `/` or `:`, and have at most 256 bytes. Default
   * `unstorage/`.
   */
  readonly prefix?: string
  /**
   * Stores the items in the cache of this name, which needs the plugin `cache`. The cache evicts items to
   * stay within its budget. By default the items are ordinary keys of the store.
   */
  readonly cache?: string | undefined
  /** Seconds that an item lives if the call has no `ttl`. Default 0: it does not expire. */
  readonly ttl?: number | undefined
}

/**
 * Options of the default export, which you write in the config of Nitro or Nuxt. All of them must be JSON
 * data. Set exactly one of `connect` and `open`.
 */
export interface MountOptions extends StorageDriverOptions {
  /**
   * Connects to a running node. Give what you would pass to `connect()`: a data directory, a URL, or a list
   * of them. The client connects lazily, so the application may start before the node.
   */
  readonly connect?: string | readonly string[] | undefined
  /**
   * Opens a node in this process. Give the config for `open()`, or `true` to use the config file and the
   * `CONCORD_*` variables of the running process.
   */
  readonly open?: Config | true | undefined
  /**
   * The name of the environment variable that holds the token. You cannot give the token itself, because
   * Nitro would copy it into the build's output.
   */
  readonly tokenEnv?: string
  /** The certificates to trust when `connect` is an `https:` URL, as PEM text. */
  readonly ca?: string
  /** The deadline of each call in ms. Default: that of the store. */
  readonly timeoutMs?: number | undefined
  /** Ignored. Nitro passes the whole entry of its config, with the name of this module. */
  readonly driver?: string | undefined
}

/** A driver of unstorage that has a store of its own. */
export interface MountedDriver extends StorageDriver {
  /** Closes the store, and deletes nothing. Later calls reject with `STOPPED`. */
  dispose(): Promise<void>
}

/** Options of a write of unstorage. `ttl` is in seconds; with 0 the item does not expire. */
type ItemOptions = { readonly ttl?: number | undefined } | undefined

type StorageValue = null | string | number | boolean | object

/**
 * A driver for unstorage. Its methods take and return keys without the prefix, and reject if the store fails.
 */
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
  /**
   * Resolves with null if the item is absent. For an item that expires, `ttl` in the result has the seconds
   * that remain. With the option `cache`, the result never has a `ttl`.
   */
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
  checkOptions(options, ['prefix', 'ttl', 'cache'])
  return driverOn(db, options)
}

/**
 * Creates the driver for a config of Nitro or Nuxt, such as
 * `{ driver: 'concord-kv/adapters/unstorage', connect: '/var/lib/my-app' }`.
 *
 * The driver opens the store only at its first call, because a build also creates the driver. If opening
 * fails, that call rejects with the error of `open()` or `connect()`, and the next call tries again.
 *
 * @throws `INVALID_OPTION` - names the option.
 */
export default function mountedDriver(options: MountOptions): MountedDriver {
  checkMount(options)
  let opening: Promise<OwnStore> | undefined
  let isDisposed = false
  async function store(): Promise<Store> {
    if (isDisposed)
      throw new ConcordError('STOPPED', 'the storage was disposed of', { outcome: 'not-applied' })
    opening ??= openStore(options).catch((error: unknown) => {
      opening = undefined
      throw error
    })
    return (await opening).view
  }
  // oxlint-disable-next-line unicorn/no-thenable -- unlike a promise, it starts when it is awaited, and can fail and recover
  const onDemand: PromiseLike<Store> = { then: (resolve, reject) => store().then(resolve, reject) }
  return {
    ...driverOn(onDemand, options),
    async dispose() {
      isDisposed = true
      // The call that began to open the store reports a failure.
      await (await opening?.catch(() => undefined))?.close()
    },
  }
}

interface OwnStore {
  /** The store with the token and the deadline of the options. */
  readonly view: Store
  close(): Promise<void>
}

function checkMount(options: MountOptions): void {
  checkOptions(options, ['prefix', 'ttl', 'cache', 'connect', 'open', 'driver'], {
    tokenEnv: strictText('the name of an environment variable'),
    ca: strictText('certificates as PEM text'),
    timeoutMs: { minimum: 1, maximum: 2 ** 31 - 1 },
  })
  const { connect: target, open: config, ca } = options
  const invalid = (option: string, value: unknown, expected: string): Error =>
    invalidArgument(option, value, expected, { code: 'INVALID_OPTION' })
  if ((target === undefined) === (config === undefined)) {
    const description = target === undefined ? 'neither' : 'both'
    const hint = 'For a store that is open already, use storageDriver(db)'
    throw new ConcordError(
      'INVALID_OPTION',
      `connect, open: found ${description}, expected one of them. ${hint}`,
    )
  }
  if (target !== undefined && ![target].flat().every((endpoint) => typeof endpoint === 'string'))
    throw invalid('connect', target, 'a data directory, a URL, or a list of them')
  if (config !== undefined && config !== true && (typeof config !== 'object' || config === null))
    throw invalid('open', config, 'a config, or true')
  if (ca !== undefined && target === undefined)
    throw new ConcordError('INVALID_OPTION', 'ca: found it beside open, expected it only with connect')
}

async function openStore({
  connect: target,
  open: config,
  tokenEnv,
  ca,
  timeoutMs,
}: MountOptions): Promise<OwnStore> {
  const token = tokenEnv === undefined ? undefined : process.env[tokenEnv]
  if (tokenEnv !== undefined && !token) {
    // The name is left out: it may be a token that was put there by mistake.
    throw new ConcordError(
      'INVALID_OPTION',
      'tokenEnv: the environment variable is not set, expected a token in it',
    )
  }
  const db =
    target === undefined
      ? await open(config === true ? undefined : config)
      : await connect(target, { ...definedFields({ token, ca }), timeoutMs, lazy: true })
  try {
    // `token: undefined` would make the calls of a trusted application anonymous.
    const defaults = token === undefined ? { timeoutMs } : { token, timeoutMs }
    return { view: db.with(defaults), close: () => db.close() }
  } catch (error) {
    await db.close()
    throw error
  }
}

function driverOn(db: StoreSource, options: StorageDriverOptions): StorageDriver {
  const items = itemsOf(db, checkPrefix(options.prefix ?? 'unstorage/'), checkCache(options.cache))
  const defaultTtl = checkSeconds('ttl', options.ttl ?? 0, { allowZero: true })
  const get = async (key: string): Promise<StorageValue> => (await items.get(key)) ?? null
  const set = async (key: string, value: unknown, itemOptions: ItemOptions): Promise<void> => {
    const ttl = itemOptions?.ttl ?? defaultTtl
    await items.put(key, value, ttl === 0 ? undefined : ttl)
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
      void (await items.writeEach(list, (item) => set(item.key, item.value, item.options))),
    removeItem: async (key) => void (await items.delete(key)),
    async getMeta(key) {
      const ttl = await items.ttl(key)
      if (ttl === undefined) return null
      return ttl === null ? {} : { ttl }
    },
    getKeys: (base) => items.names(base),
    clear: (base) => items.clear(base),
  }
}
