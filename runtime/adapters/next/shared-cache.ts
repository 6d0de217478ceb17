/**
 * Keeps the cached items of a Next.js application in the store, and judges whether they may still be served. Both cache
 * handlers use it: the one for pages and fetches, and the one for `'use cache'`.
 *
 * Next.js gives items tags, and a call such as `revalidateTag('posts')` declares all items with that tag outdated. The
 * store's cache calls this "invalidating" the tag, and could remove those items. But Next.js may go on serving such an
 * item while it renders a new one. So an item's tags are kept inside its bytes, where the cache does not see them. Each
 * read then checks the cache's "tag history", which says when each tag was last invalidated. It finds the item `fresh`,
 * `stale` (outdated, but it may still be served) or `expired`.
 *
 * For this check, an item has a "ticket", which marks a moment before its render began. Every lookup returns a current
 * ticket, as the text `EPOCH.REVISION`. The revision counts the store's writes. For example, an item with the ticket
 * `a.100` is outdated if one of its tags was invalidated at revision 105. The epoch changes when all earlier tickets
 * must become invalid, as when the store has lost the tag history. If the epoch changes from `a` to `b`, the item
 * in the example is expired.
 *
 * A "built" value is one that `next build` has written to the server's disk. It has no ticket of its own, so it gets
 * the ticket of the moment at which any server first used that build. The servers share such facts through the tag
 * history, by invalidating tags that Next.js does not know:
 * - `_concord/used/BUILD_ID` marks the first use of a build.
 * - `_concord/built/BUILD_ID/KEY` expires one built value, because a render has replaced it.
 * - `_concord/built/BUILD_ID/` expires all values of the build.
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

/**
 * The upper bound on the tickets that are remembered for `ticketAt`. If more arrive during one render, `ticketAt` no
 * longer finds a ticket from before that render, and a result that needs this ticket is not stored.
 */
const MAX_TICKETS = 10_000
/**
 * Limits on the warnings about values that are too large: how many are emitted in a minute, and how many labels are
 * remembered so as not to warn of them twice.
 */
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

/**
 * Returns the key of an item in the cache. For example, `page/abc` becomes `page/v2/abc`.
 * COMPAT(data, 610fec7c): handlers of that Concord build store another format under the key without `v2`.
 */
const storedKey = (key: string): string => key.replace('/', '/v2/')
/** Returns the tag whose invalidation expires the built value for `key`, or without a key, all values of the build. */
const builtTag = (build: Build, key = ''): string => `_concord/built/${build.id}/${key}`

export class SharedCache {
  readonly revalidations: Revalidations
  /**
   * A shell is the static part of a partially prerendered page. If an empty shell expires and its render fails, Next.js
   * responds with 500. So page-cache.ts goes on serving such a shell, and asks only once for a new render. This set has
   * the keys for which it has asked, until a render succeeds. It cannot grow beyond the number of routes.
   */
  readonly #triedShells = new Set<string>()
  readonly #connection: Connection
  /** The tickets that this process has received, in the order of their arrival. */
  readonly #tickets: { readonly arrivedAt: number; readonly ticket: string }[] = []
  /** The `set` in progress for each key. Next.js requires that a read waits for it. */
  readonly #writes = new Map<string, Promise<unknown>>()
  /** The labels of the items that have been reported as too large. */
  readonly #tooLarge = new Set<string>()
  readonly #sizeWarnings = new LogThrottle(systemPorts.clock, TOO_LARGE.perMinute)
  /** For each build, the ticket of the moment at which any server first used that build. */
  readonly #firstUses = new Map<Build, string>()
  /**
   * The tags that `replaceBuilt` could not invalidate, for example because the process's token may only read. This
   * process treats their built values as expired all the same. The set cannot grow beyond the number of built values.
   */
  readonly #unrecorded = new Set<string>()
  /** The builds whose values `#withdraw` has expired in the store. */
  readonly #withdrawn = new Set<Build>()

  constructor(connection: Connection) {
    this.#connection = connection
    this.revalidations = new Revalidations(connection)
  }

  /**
   * Reads an item, and judges it by its own tags and by `readTags`. The result is empty if the store does not answer.
   * It is also empty while a revalidation from this process may not have reached the store, because an outdated item
   * could then look fresh.
   */
  async lookup<Value>(key: string, readTags: readonly string[]): Promise<Found<Value>> {
    const connection = this.#connection
    const lookup = await connection.attempt(async (store): Promise<Found<Value>> => {
      await this.#writes.get(key)
      if (!(await this.revalidations.areApplied())) return {}
      const { value: bytes, ticket } = await store.cache<Uint8Array>(connection.name).lookup(storedKey(key))
      this.#noteTicket(ticket)
      // The cache returns an empty ticket if the store has not answered.
      if (ticket === '') return {}
      if (bytes === undefined) return { ticket }
      // An unreadable item counts as expired, so that the render replaces it. It may have been serialized by a newer
      // Node.js.
      const item = (await fromBytes(bytes).catch((error: unknown) => connection.warn(error))) as
        | Item<Value>
        | undefined
      if (item === undefined) return { ticket, freshness: 'expired' }
      const freshness = await freshnessOf(store, connection.name, [...item.tags, ...readTags], item)
      return freshness === undefined ? {} : { ticket, freshness, value: item.value }
    })
    return lookup ?? {}
  }

  /**
   * Returns the last ticket that this process had received at `time`, in ms since 1970. A render that began at that
   * time can use the ticket, because every later revalidation has a higher revision.
   */
  ticketAt(time: number): string | undefined {
    return this.#tickets.findLast(({ arrivedAt }) => arrivedAt <= time)?.ticket
  }

  /**
   * Stores an item, and resolves with whether it was stored. Never rejects. If `item` is a promise that rejects, the
   * render has failed, and Next.js reports that itself. A failure of the store becomes a warning.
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
   * Returns the freshness of the built value for a key, or undefined if the store has not answered. A revalidation
   * affects the value if its revision is after the build's first use, or if its time is after the start of the build.
   *
   * @param ticket the ticket that the lookup of the key has returned.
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

  /** Returns true only for the first caller that wants to render an expired shell, until `releaseShellRender`. */
  claimShellRender(key: string): boolean {
    if (this.#triedShells.has(key)) return false
    this.#triedShells.add(key)
    return true
  }

  releaseShellRender(key: string): void {
    this.#triedShells.delete(key)
  }

  /**
   * Records that a render has replaced the built value for a key. Otherwise the built value could be served again,
   * fresh or stale, once the cache has evicted the new item.
   */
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
      // Delete the key's old item, which the new value should have replaced.
      await cache.delete(storedKey(key))
      return false
    })
    return isStored === true
  }

  /**
   * Returns the ticket of the build's first use, or undefined if the store has not answered. The first server to use a
   * build invalidates the tag `_concord/used/ID`, and later servers read the revision of that invalidation.
   *
   * The build's start time would not be enough to judge its values. If the clock of the build machine was ahead of the
   * store's, a revalidation after the build could seem to have come before it.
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
   * Expires all values of a build, for every server. It is called when the epoch has changed, because the store may
   * then have forgotten revalidations. A server that starts later cannot always detect that loss, for example if the
   * store was kept in memory. So the expiry is recorded in the store.
   */
  async #withdraw(build: Build): Promise<Freshness> {
    this.revalidations.outagePages.clear()
    if (!this.#withdrawn.has(build) && (await this.#record([HISTORY_TAG, builtTag(build)])))
      this.#withdrawn.add(build)
    return 'expired'
  }

  /**
   * Invalidates some of the `_concord/` tags. Unlike a revalidation, this is tried only once, and reads do not wait for
   * it. Resolves with undefined if it fails.
   */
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
