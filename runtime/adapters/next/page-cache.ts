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
import { needsPlaceholder, pathOf, placeholder, publishLifetimes } from './page-protocol.ts'
import type { RequestCache } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOf, withoutData } from './response-values.ts'
import type { Found, NewItem, SharedCache } from './shared-cache.ts'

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
  readonly #shared: SharedCache
  /** The keys whose built page no render has replaced yet. `#find` adds a key, and `#retireBuilt` removes it. */
  readonly #stillBuilt = new Set<string>()
  /** The values that `get` has served, each with its stored `lastModified`. By these, `set` detects a failed render. */
  readonly #served = new WeakMap<Value, number>()

  constructor(request: RequestCache) {
    this.#request = request
    this.#shared = request.shared
  }

  /** Resolves with the page to serve, or with an answer that makes Next.js render it. */
  async get(key: string, context: CallContext): Promise<Entry | null> {
    let page = await this.#find(key, context)
    if (context.isFallback && page.freshness === 'expired')
      page = await this.#keepEmptyShell(key, context, page)
    // After null, Next.js answers with the 404 of the build and stores it, which begins the lifetime of that 404.
    if (page.isBuilt404 && page.freshness === 'fresh' && !this.#request.isOnDemand) return null

    const entry = this.#request.entryFor(page, context)
    if (page.value === undefined || entry === null) return this.#miss(key, context, page)
    publishLifetimes(this.#build, key, entry)
    if (entry.value !== null) this.#served.set(entry.value, page.value.lastModified)
    return entry
  }

  /**
   * Next.js does not say why it calls `set`, but the value shows it:
   *
   *   a `placeholder` from `get`          Next.js only passes it back. Nothing is stored.
   *   a value that `get` has served       The render has failed, and this is the old page.
   *   any other value, or null for 404    The result of a render.
   */
  async set(key: string, value: Value | null, context: CallContext): Promise<void> {
    if (value?.isExpired) return
    if (value !== null && this.#served.has(value)) await this.#storeOldPage(key, value, context)
    else await this.#storeRender(key, value, context)
  }

  // ---------------------------------------------------------------------------------- reading

  /** Looks the page up in the store, and falls back to the built page. */
  async #find(key: string, context: CallContext): Promise<FoundPage> {
    const isBuilt404 = this.#build.notFound.has(pathOf(key))
    const stored = await this.#request.lookup(this.#itemKey(key))
    // A stored 404 (an entry whose value is null) only repeats the 404 of the build, and has not replaced it.
    if (isBuilt404 && stored.value?.value === null) this.#stillBuilt.add(key)
    if (stored.freshness !== undefined) {
      // The store has an item, so the built page must not be served in a later outage.
      this.#shared.revalidations.outagePages.delete(this.#itemKey(key))
      return stored
    }
    const built = isBuilt404 ? { value: null, lastModified: 0 } : await this.#readBuilt(key, context)
    if (built === null) return {}
    this.#stillBuilt.add(key)
    return { value: built, freshness: await this.#freshnessOfBuilt(key, built, stored.ticket), isBuilt404 }
  }

  #readBuilt(key: string, context: CallContext): Promise<Entry | null> {
    return readBuiltPage(this.#request.server, this.#build, key, context)
  }

  /** @param ticket the ticket of the page's lookup; undefined in an outage. */
  async #freshnessOfBuilt(key: string, built: Entry, ticket: string | undefined): Promise<Freshness> {
    const itemKey = this.#itemKey(key)
    const { tags } = itemOf(key, tagsOf(built.value))
    const askStore = async (): Promise<Freshness | undefined> =>
      ticket ? (await this.#request.checkBuilt(itemKey, built, tags, ticket)).freshness : undefined
    const freshness = await this.#shared.revalidations.outagePages.check(itemKey, tags, askStore)
    if (freshness !== 'in-grace') return freshness
    return this.#request.isOnDemand ? 'expired' : 'fresh'
  }

  /**
   * If an empty shell has expired and its render fails, Next.js answers 500. So keep serving the old shell. Report it
   * as stale once, which makes Next.js try one render in the background, and as fresh after that. Any other page stays
   * expired.
   */
  async #keepEmptyShell(key: string, context: CallContext, expired: FoundPage): Promise<FoundPage> {
    const shell = expired.value ?? (await this.#readBuilt(key, context))
    if (shell?.value?.html !== '' || !shell.value.postponed) return expired
    const value = withoutData(shell)
    const triesRender = this.#request.ticket && this.#shared.claimShellRender(key)
    return { value, freshness: triesRender ? 'stale' : 'fresh' }
  }

  async #miss(key: string, context: CallContext, oldPage: FoundPage): Promise<Entry | null> {
    // For `res.revalidate()`, expire the page now instead of waiting for `set`. After a miss Next.js may render
    // nothing. Also, Next.js tells the caller about an outage only if the error comes from `get`.
    if (this.#request.isOnDemand) await this.#expire(key)
    if (!needsPlaceholder(this.#build, key, context)) return null
    return placeholder(this.#build, async () => oldPage.value ?? this.#readBuilt(key, context))
  }

  // ---------------------------------------------------------------------------------- writing

  /** @param value null for a 404. */
  async #storeRender(key: string, value: Value | null, context: CallContext): Promise<void> {
    const tags = tagsOf(value)
    if (this.#request.isOnDemand && !(await this.#supersedeOthers(key, tags))) return
    this.#shared.releaseShellRender(key)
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
    if (!this.#request.ticket) return
    if (this.#stillBuilt.delete(key)) await this.#shared.replaceBuilt(this.#build, this.#itemKey(key))
  }

  /**
   * Completes a `res.revalidate()`. Next.js only overwrites this build's page, so the old data would survive in other
   * builds and in renders that are in progress. This method expires the page for those too.
   *
   * It runs after the render, so that until then visitors get the old page, and start no render from the old data.
   * Resolves with false if another revalidation has made this render outdated, or if an outage leaves that unknown.
   */
  async #supersedeOthers(key: string, tags: readonly string[]): Promise<boolean> {
    const { ticket, written } = this.#request
    await written
    const isLatest = await this.#shared.isFresh([pageTag(key)], ticket)
    await this.#expire(key)
    return isLatest && this.#shared.isFresh(tags, ticket)
  }

  /** Expires the page in all builds. Then takes a new ticket, so that what this request stores is not expired too. */
  async #expire(key: string): Promise<void> {
    await this.#shared.revalidations.add([pageTag(key)])
    await this.#request.renewTicket()
  }

  /** Next.js caches pages only in production, where each request has a build. */
  get #build(): Build {
    return this.#request.build!
  }

  #itemKey(key: string): string {
    return `page/${this.#build.id}${key}`
  }
}
