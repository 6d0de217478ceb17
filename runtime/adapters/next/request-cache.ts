/**
 * Gives one Next.js request its view of the cache that all servers share (`SharedCache`). Next.js creates a cache
 * handler for each request, and one more for all images. Each of these handlers has a `RequestCache`.
 *
 * The problem is that data may be revalidated while a page is being rendered from it. The page is then outdated before
 * it is stored. So each item is stored with a "ticket", which names a moment in the store's history before the render.
 * Every lookup that the store answers returns a current ticket, and this class keeps the ticket of the request's first
 * lookup. For example, a request reads at revision 100 (revisions count the store's writes). One of its page's tags is
 * revalidated at 105, and the page is stored at 110. The page has the ticket of 100, so readers see that it is
 * outdated.
 *
 * If the cache has no item for a key, callers fall back on the "built" value, which `next build` has written to disk. A
 * built value is valid until it is revalidated, or a render replaces it.
 */
import { timestamp } from '../../system/system-ports.ts'
import { type Build, type ServerContext, buildOf } from './build.ts'
import { modulesOf } from './next-modules.ts'
import { type CallContext, type Entry, type Value, asStale, packed, unpacked } from './response-values.ts'
import type { Found, NewItem, SharedCache } from './shared-cache.ts'

export interface StoredEntry extends Entry {
  /** The `startedAt` of the build whose server stored the entry. It is 0 for an image, or if the time is unknown. */
  readonly builtAt: number
  /** When the request that stored the entry began, in ms since 1970. */
  readonly requestedAt: number
}

export class RequestCache {
  readonly shared: SharedCache
  readonly server: ServerContext
  readonly #createdAt = timestamp()
  /**
   * The ticket of the request's first lookup, which comes before everything that the request renders. The field is
   * undefined until that lookup has ended, and `{ ticket: undefined }` if the store did not answer.
   */
  #firstRead: { readonly ticket: string | undefined } | undefined
  /** Resolves when the items that the request has stored so far are written. */
  written: Promise<unknown> = Promise.resolve()

  constructor(shared: SharedCache, server: ServerContext) {
    this.shared = shared
    this.server = server
  }

  /** The build that serves the request. Undefined in development, where Next.js caches no pages. */
  get build(): Build | undefined {
    const { dev, serverDistDir } = this.server
    return dev === true || serverDistDir === undefined ? undefined : buildOf(serverDistDir)
  }

  /** Whether `res.revalidate()` has sent this request, to have a page rendered again. */
  get isOnDemand(): boolean {
    return this.server['_requestHeaders']?.['x-prerender-revalidate'] === this.build!.revalidateSecret
  }

  /**
   * The ticket with which the request stores its items. Without a ticket, nothing is stored. A request that has looked
   * nothing up uses the last ticket that this process had received when the request began.
   */
  get ticket(): string | undefined {
    return this.#firstRead ? this.#firstRead.ticket : this.shared.ticketAt(this.#createdAt)
  }

  /**
   * Replaces the request's ticket with a current one. Earlier revalidations then do not affect the items that the
   * request stores from now on. The dummy key `none` is looked up only to get the ticket.
   */
  async renewTicket(): Promise<void> {
    this.#firstRead = await this.shared.lookup('none', []).then(({ ticket }) => ({ ticket }))
  }

  /** Looks up an item. `tags` are checked for revalidations in addition to the item's own tags. */
  async lookup(itemKey: string, tags: readonly string[] = []): Promise<Found<StoredEntry>> {
    const lookup = await this.shared.lookup<StoredEntry>(itemKey, tags)
    this.#firstRead ??= { ticket: lookup.ticket }
    return { ...lookup, value: lookup.value && { ...lookup.value, value: unpacked(lookup.value.value) } }
  }

  /**
   * Asks the store whether the built `value` is still valid, and returns it with its freshness. `ticket` comes from the
   * lookup of `itemKey`. If the store does not answer, the result is a miss.
   */
  async checkBuilt(
    itemKey: string,
    value: Entry,
    tags: readonly string[],
    ticket: string,
  ): Promise<Found<Entry>> {
    const freshness = await this.shared.checkBuilt(this.build!, itemKey, tags, ticket)
    if (freshness !== undefined) return { value, freshness }
    // The store has not answered, so the built value may still be valid. Drop the request's ticket, so that its render
    // is not stored in place of the built value.
    this.#firstRead = { ticket: undefined }
    return {}
  }

  /**
   * Converts the result of a lookup to the entry that Next.js gets, or to null for a miss. An expired entry is a miss.
   * A stale entry is marked, so that Next.js serves it while it renders a new one.
   */
  entryFor({ value: entry, freshness }: Found<Entry>, context: CallContext): Entry | null {
    if (entry === undefined || freshness === 'expired') return null
    const { serverDistDir } = this.server
    return freshness === 'stale'
      ? asStale(entry, context, serverDistDir ? modulesOf(serverDistDir) : undefined)
      : entry
  }

  /** Stores a value with the request's ticket, and resolves with whether it was stored. */
  set(
    itemKey: string,
    value: Value | null,
    { cacheControl }: CallContext,
    item: Pick<NewItem, 'tags' | 'label'>,
  ): Promise<boolean> {
    const isImage = value?.kind === 'IMAGE'
    const builtAt = isImage ? 0 : (this.build?.startedAt ?? 0)
    const stored: StoredEntry = {
      value: packed(value),
      cacheControl,
      lastModified: timestamp(),
      builtAt,
      requestedAt: this.#createdAt,
    }
    // An image takes the latest ticket of the process. The handler for images lives as long as the process, so its
    // first ticket may be very old. The later ticket is safe, because images are never revalidated by tags.
    const ticket = isImage ? this.shared.ticketAt(timestamp()) : this.ticket
    const write = this.shared.set(itemKey, { ...item, value: stored, expire: cacheControl?.expire, ticket })
    this.written = this.written.then(() => write)
    return write
  }
}
