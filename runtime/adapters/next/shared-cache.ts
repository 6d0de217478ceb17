/**
 * The cache as both handlers of Next.js use it. Items are stored without tags, because the cache would remove them at an
 * invalidation, and a stale item must still be served. Instead each read checks the tag history, as it does for built values.
 */
import type { Store } from '../../../engine/api/store.ts'
import { HISTORY_TAG, escapedText } from '../../../engine/helpers/cache-tags.ts'
import { LogThrottle } from '../../../engine/helpers/log-throttle.ts'
import { MAX_TTL_SECONDS } from '../../../core/base/time.ts'
import { systemPorts, timestamp } from '../../system/system-ports.ts'
import type { Build } from './build.ts'
import type { Connection } from './connection.ts'
import { type Freshness, epochOf, freshnessOf, historyOf } from './freshness.ts'
import { fromBytes, toBytes } from './item-bytes.ts'
import { Revalidations } from './revalidations.ts'

/** The most tickets that are remembered. A result is not stored if more have arrived during its render. */
const MAX_TICKETS = 10_000
/** Limits of the warnings about values that are too large: how many are emitted in a minute, and how many labels are remembered. */
const TOO_LARGE = { perMinute: 20, remembered: 1000 } as const

interface Item<Value> {
  readonly value: Value
  readonly tags: readonly string[]
  readonly ticket: string
}

export interface Found<Value> {
  readonly value?: Value | undefined
  /** Undefined if the key has no item. */
  readonly freshness?: Freshness | undefined
  /** Undefined if the store has not answered. */
  readonly ticket?: string | undefined
}

export interface NewItem {
  readonly value: object
  readonly tags: readonly string[]
  /** Seconds until the item expires. Next.js says "never" by `undefined`, `Infinity` or a very large number. */
  readonly expire: number | undefined
  /** A ticket from before the render. Without one, nothing is stored. */
  readonly ticket: string | undefined
  /** The name of the item in a warning. */
  readonly label: string
}

/** The key of an item in the cache. COMPAT(data, 610fec7c): handlers of that build store another format under the plain key. */
const storedKey = (key: string): string => key.replace('/', '/v2/')
/** The tag of all that a build has rendered, or of its value for one key. */
const builtTag = (build: Build, key = ''): string => `_concord/built/${build.id}/${key}`

export class SharedCache {
  readonly revalidations: Revalidations
  /** The keys of the empty shells whose last render has not succeeded. The number of routes bounds this set. */
  readonly triedShells = new Set<string>()
  readonly #connection: Connection
  /** The tickets that this process has received, in the order of their arrival. */
  readonly #tickets: { readonly arrivedAt: number; readonly ticket: string }[] = []
  /** The `set` in progress for each key. Next.js requires that a read waits for it. */
  readonly #writes = new Map<string, Promise<unknown>>()
  readonly #tooLarge = new Set<string>()
  readonly #sizeWarnings = new LogThrottle(systemPorts.clock, TOO_LARGE.perMinute)
  /** By build: the ticket of the moment at which any instance has first used its files. */
  readonly #firstUses = new Map<Build, string>()
  /**
   * The tags of built values whose replacement the store has not recorded, as under a token that may only read. The number
   * of built values bounds this set.
   */
  readonly #unrecorded = new Set<string>()
  readonly #withdrawn = new Set<Build>()

  constructor(connection: Connection) {
    this.#connection = connection
    this.revalidations = new Revalidations(connection)
  }

  async lookup<Value>(key: string, readTags: readonly string[]): Promise<Found<Value>> {
    const connection = this.#connection
    const found = await connection.attempt(async (store): Promise<Found<Value>> => {
      await this.#writes.get(key)
      if (!(await this.revalidations.areApplied())) return {}
      const { value: bytes, ticket } = await store.cache<Uint8Array>(connection.name).lookup(storedKey(key))
      this.#noteTicket(ticket)
      if (ticket === '') return {}
      if (bytes === undefined) return { ticket }
      // An unreadable item counts as expired, so the render replaces it. A later Node.js may have serialized it.
      const item = (await fromBytes(bytes).catch((error: unknown) => connection.warn(error))) as
        | Item<Value>
        | undefined
      if (item === undefined) return { ticket, freshness: 'expired' }
      const freshness = await freshnessOf(store, connection.name, [...item.tags, ...readTags], item)
      return freshness === undefined ? {} : { ticket, freshness, value: item.value }
    })
    return found ?? {}
  }

  /** The last ticket that this process had at a time. It is older than every revalidation after that time. */
  ticketAt(time: number): string | undefined {
    return this.#tickets.findLast(({ arrivedAt }) => arrivedAt <= time)?.ticket
  }

  /**
   * Stores an item, and resolves with whether it was stored. Never rejects: only the render of the item can fail, and
   * Next.js reports that itself.
   */
  async set(key: string, item: NewItem | Promise<NewItem>): Promise<boolean> {
    const write = Promise.resolve(item).then(
      (ready) => this.#write(key, ready),
      () => false,
    )
    this.#writes.set(key, write)
    await write
    if (this.#writes.get(key) === write) this.#writes.delete(key)
    return write
  }

  /** Whether the store says that none of the tags was revalidated since the ticket. */
  async isFresh(tags: readonly string[], ticket: string | undefined): Promise<boolean> {
    if (!ticket) return false
    const { name } = this.#connection
    return (await this.#connection.attempt((store) => freshnessOf(store, name, tags, { ticket }))) === 'fresh'
  }

  /**
   * Judges the value that the build has for a key; undefined if the store has not answered.
   *
   * @param ticket the ticket of the key's lookup.
   */
  checkBuilt(
    build: Build,
    key: string,
    tags: readonly string[],
    ticket: string,
  ): Promise<Freshness | undefined> {
    return this.#connection.attempt(async (store) => {
      if (this.#unrecorded.has(builtTag(build, key))) return 'expired'
      if (!(await this.revalidations.areApplied())) return undefined
      const firstUse = this.#firstUses.get(build) ?? (await this.#findFirstUse(store, build, ticket))
      if (firstUse === undefined) return undefined
      if (epochOf(firstUse) !== epochOf(ticket)) return this.#withdraw(build)
      const all = [...tags, builtTag(build), builtTag(build, key)]
      return freshnessOf(store, this.#connection.name, all, { ticket: firstUse, wallMs: build.startedAt })
    })
  }

  /** Keeps the built value from being served again, even as stale, when the item that has replaced it is evicted. */
  async replaceBuilt(build: Build, key: string): Promise<void> {
    const tag = builtTag(build, key)
    this.revalidations.outagePages.delete(key)
    if (await this.#record([tag])) this.#unrecorded.delete(tag)
    else this.#unrecorded.add(tag)
  }

  async #write(key: string, { value, tags, expire = Infinity, ticket, label }: NewItem): Promise<boolean> {
    if (ticket === undefined || expire <= 0) return false
    const ttl = expire <= MAX_TTL_SECONDS ? expire : undefined
    const isStored = await this.#connection.attempt(async (store) => {
      const bytes = await toBytes({ value, tags, ticket } satisfies Item<object>)
      const onTooLarge = (): void =>
        this.#warnOfSize(
          label,
          `its ${bytes!.length} compressed bytes exceed limits.valueBytes, or half of the cache's maxBytes`,
        )
      const cache = store.cache(this.#connection.name, { onTooLarge })
      if (bytes !== undefined) return cache.set(storedKey(key), bytes, { ttl, ticket })
      this.#warnOfSize(label, 'it exceeds 64 MiB')
      await cache.delete(storedKey(key))
      return false
    })
    return isStored === true
  }

  /**
   * Returns the ticket of the build's first use, and records that use if no instance has. Revalidations after this ticket
   * count even if the build's clock was ahead of the store's.
   */
  async #findFirstUse(store: Store, build: Build, ticket: string): Promise<string | undefined> {
    const tag = `_concord/used/${build.id}`
    const history = await historyOf(store, this.#connection.name, [tag])
    if (history !== undefined && !this.#firstUses.has(build)) {
      const [recorded] = history.invalidations
      if (recorded === undefined) void this.#record([HISTORY_TAG, tag])
      this.#firstUses.set(build, recorded ? `${epochOf(ticket)}.${recorded.revision}` : ticket)
    }
    return this.#firstUses.get(build)
  }

  /**
   * Expires all built values for every instance, after the store has lost its history. Instances that start later cannot
   * always detect the loss, as when the store was kept in memory.
   */
  async #withdraw(build: Build): Promise<Freshness> {
    this.revalidations.outagePages.clear()
    if (!this.#withdrawn.has(build) && (await this.#record([HISTORY_TAG, builtTag(build)])))
      this.#withdrawn.add(build)
    return 'expired'
  }

  /** Invalidates tags of the handler itself, in one attempt for which no read waits. */
  #record(tags: readonly string[]): Promise<object | undefined> {
    const input = { name: this.#connection.name, tags: tags.map(escapedText), timeoutMs: 1000 }
    return this.#connection.attempt(async (store) => store.caches.invalidate(input))
  }

  #noteTicket(ticket: string): void {
    if (ticket === this.#tickets.at(-1)?.ticket) return
    this.#tickets.push({ arrivedAt: timestamp(), ticket })
    if (this.#tickets.length > MAX_TICKETS) this.#tickets.shift()
  }

  #warnOfSize(label: string, reason: string): void {
    if (this.#tooLarge.has(label) || this.#sizeWarnings.add() === 0) return
    if (this.#tooLarge.size === TOO_LARGE.remembered) this.#tooLarge.clear()
    this.#tooLarge.add(label)
    process.emitWarning(`Next.js cannot cache ${label}: ${reason}`, 'ConcordWarning')
  }
}
