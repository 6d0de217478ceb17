/**
 * Caches rendered pages and the responses of route handlers for Next.js in Concord, so that all servers of an
 * application share them. The cache handler in next.ts creates one `PageCache` for each request. Next.js calls `get`
 * before it renders a page, and `set` with the result.
 *
 * A page is looked up in the store first. If the store has no item for it, the built page is used. The key of an item
 * includes the id of the build, so each build has its own pages.
 *
 *   built page   The page as `next build` wrote it. It is valid until it is revalidated, or a render replaces it.
 *   freshness    A `fresh` page is served. A `stale` page is served while Next.js renders a new one. An `expired`
 *                page counts as a miss.
 *   tag          A label on cached items. Revalidating a tag makes the items with that tag stale or expired.
 *   ticket       A moment in the store's history, taken before a render. A later revalidation outdates the render.
 *   outage       A time in which the store does not answer, so that a request may get no ticket and store nothing.
 *   shell        The static part of a partially prerendered page. Next.js renders the rest for each request.
 */
import { type Build, readBuiltPage } from './build.ts'
import type { Freshness } from './freshness.ts'
import { type ReadPage, needsPlaceholder, pathOf, placeholder, publishLifetimes } from './page-protocol.ts'
import type { RequestCache } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOf, withoutData } from './response-values.ts'
import type { Found, NewItem } from './shared-cache.ts'

/** The result of a lookup. `isBuilt404` means that the store has no item, and the build's result was a 404. */
type FoundPage = Found<Entry> & { readonly isBuilt404?: boolean }

/** Returns the tag that a page has in all builds. Revalidating this tag expires the page for each of them. */
const pageTag = (key: string): string => `_concord/page${key}`

const itemOf = (key: string, tags: readonly string[]): Pick<NewItem, 'tags' | 'label'> => ({
  tags: [pageTag(key), ...tags],
  label: `the page ${JSON.stringify(pathOf(key))}`,
})

export class PageCache {
  readonly #request: RequestCache
  // Next.js does not tell `set` why it was called. So `get` leaves it these two notes, which only `set` reads.
  /** The keys for which only the build's result was found. Storing a render for such a key retires the built page. */
  readonly #foundOnlyBuilt = new Set<string>()
  /** The stored `lastModified` of each value that was served. If `set` gets such a value, its render has failed. */
  readonly #served = new WeakMap<Value, number>()

  constructor(request: RequestCache) {
    this.#request = request
  }

  get #build(): Build {
    return this.#request.build!
  }

  async get(key: string, context: CallContext): Promise<Entry | null> {
    const readBuilt: ReadPage = () => readBuiltPage(this.#request.server, this.#build, key, context)
    let lookup = await this.#find(key, readBuilt)
    if (context.isFallback && lookup.freshness === 'expired') {
      const shell = lookup.value ?? (await readBuilt())
      if (shell?.value?.html === '' && shell.value.postponed) lookup = this.#reuseEmptyShell(key, shell)
    }
    const page = this.#request.entryFor(lookup, context)
    if (lookup.value === undefined || page === null) {
      // For `res.revalidate()`, expire the page now instead of waiting for `set`. After a miss Next.js may render
      // nothing. Also, Next.js tells the caller about an outage only if the error comes from `get`.
      if (this.#request.isOnDemand) await this.#expire(key)
      if (!needsPlaceholder(this.#build, key, context)) return null
      return placeholder(this.#build, async () => lookup.value ?? readBuilt())
    }
    // After a miss, Next.js answers with the 404 of the build and stores it, which begins the lifetime of that 404.
    if (lookup.isBuilt404 && lookup.freshness === 'fresh' && !this.#request.isOnDemand) return null
    publishLifetimes(this.#build, key, page)
    if (page.value !== null) this.#served.set(page.value, lookup.value.lastModified)
    return page
  }

  /** Looks the page up in the store, and falls back to the built page. */
  async #find(key: string, readBuilt: ReadPage): Promise<FoundPage> {
    const isBuilt404 = this.#build.notFound.has(pathOf(key))
    const lookup = await this.#request.lookup(this.#itemKey(key))
    if (isBuilt404 && lookup.value?.value === null) this.#foundOnlyBuilt.add(key)
    if (lookup.freshness !== undefined) {
      this.#request.shared.revalidations.outagePages.delete(this.#itemKey(key))
      return lookup
    }
    const built = isBuilt404 ? { value: null, lastModified: 0 } : await readBuilt()
    if (built === null) return {}
    this.#foundOnlyBuilt.add(key)
    return { value: built, freshness: await this.#freshnessOfBuilt(key, built, lookup.ticket), isBuilt404 }
  }

  /** @param ticket the ticket of the page's lookup; undefined in an outage. */
  async #freshnessOfBuilt(key: string, built: Entry, ticket: string | undefined): Promise<Freshness> {
    const itemKey = this.#itemKey(key)
    const { tags } = itemOf(key, tagsOf(built.value))
    const freshness = await this.#request.shared.revalidations.outagePages.check(itemKey, tags, async () =>
      ticket ? (await this.#request.checkBuilt(itemKey, built, tags, ticket)).freshness : undefined,
    )
    if (freshness !== 'in-grace') return freshness
    return this.#request.isOnDemand ? 'expired' : 'fresh'
  }

  /**
   * If an empty shell has expired and its render fails, Next.js answers 500. So keep serving the old shell. Report it
   * as stale once, which makes Next.js try one render in the background, and as fresh after that.
   */
  #reuseEmptyShell(key: string, shell: Entry): FoundPage {
    const { ticket, shared } = this.#request
    return {
      value: withoutData(shell),
      freshness: ticket && shared.claimShellRender(key) ? 'stale' : 'fresh',
    }
  }

  async set(key: string, value: Value | null, context: CallContext): Promise<void> {
    // This value is a `placeholder` that Next.js has passed back. It must not be stored.
    if (value?.isExpired) return
    const hasRenderFailed = value !== null && this.#served.has(value)
    if (hasRenderFailed) await this.#storeOldPage(key, value, context)
    else await this.#storeRender(key, value, context)
  }

  /** @param value null for a 404. */
  async #storeRender(key: string, value: Value | null, context: CallContext): Promise<void> {
    const tags = tagsOf(value)
    if (this.#request.isOnDemand && !(await this.#supersedeOthers(key, tags))) return
    this.#request.shared.releaseShellRender(key)
    await this.#request.set(this.#itemKey(key), value, context, itemOf(key, tags))
    const isStillNotFound = value === null && this.#build.notFound.has(pathOf(key))
    if (!isStillNotFound) await this.#retireBuilt(key)
  }

  /** Stores the old page again after a failed render, but not over a page that was rendered meanwhile. */
  async #storeOldPage(key: string, value: Value, context: CallContext): Promise<void> {
    const tags = tagsOf(value)
    const { value: current, freshness } = await this.#request.lookup(this.#itemKey(key))
    if (freshness === 'fresh' && current?.lastModified !== this.#served.get(value)) return
    const isStored = await this.#request.set(this.#itemKey(key), value, context, itemOf(key, tags))
    if (isStored) await this.#retireBuilt(key)
  }

  /**
   * Records that a render has replaced the built page, which would otherwise come back when the new item is evicted. A
   * request without a ticket has stored nothing, and leaves the built page.
   */
  async #retireBuilt(key: string): Promise<void> {
    const { ticket, shared } = this.#request
    if (ticket && this.#foundOnlyBuilt.delete(key)) await shared.replaceBuilt(this.#build, this.#itemKey(key))
  }

  /**
   * Completes a `res.revalidate()`. Next.js only overwrites this build's page, so the old data would survive in other
   * builds and in renders that are in progress. This method expires the page for those too.
   *
   * It runs after the render, so that until then visitors get the old page, and start no render from the old data.
   * Resolves with false if another revalidation has made this render outdated, or if an outage leaves that unknown.
   */
  async #supersedeOthers(key: string, tags: readonly string[]): Promise<boolean> {
    const { shared, ticket, written } = this.#request
    await written
    const isLatest = await shared.isFresh([pageTag(key)], ticket)
    await this.#expire(key)
    return isLatest && shared.isFresh(tags, ticket)
  }

  /** Expires the page in all builds. Then takes a new ticket, so that what this request stores is not expired too. */
  async #expire(key: string): Promise<void> {
    await this.#request.shared.revalidations.add([pageTag(key)])
    await this.#request.renewTicket()
  }

  #itemKey(key: string): string {
    return `page/${this.#build.id}${key}`
  }
}
