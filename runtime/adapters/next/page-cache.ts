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
import { systemPorts } from '../../system/system-ports.ts'
import { type Build, readBuiltPage } from './build.ts'
import type { Freshness } from './freshness.ts'
import type { RequestCache } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOf, withoutData } from './response-values.ts'
import type { Found, NewItem } from './shared-cache.ts'

/** Takes the place of the built page if the result during the build was a 404. */
const NOT_FOUND: Entry = { value: null, lastModified: 0 }
/**
 * During an outage, a built page may still be served for this long after it was last found fresh. That is better than a
 * new render, which would lack the variables that were set during the build.
 */
const OUTAGE_GRACE_MS = 60_000
/** Next.js renders a page again if its entry has this `lastModified`. */
const RENDER_AGAIN = -1

/** Returns the tag that a page has in all builds. Revalidating this tag expires the page for each of them. */
const pageTag = (key: string): string => `_concord/page${key}`
const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

const itemOf = (key: string, tags: readonly string[]): Pick<NewItem, 'tags' | 'label'> => ({
  tags: [pageTag(key), ...tags],
  label: `the page ${JSON.stringify(pathOf(key))}`,
})

/** Next.js before 16.4 ignores the `cacheControl` of an entry, so write it into the `lifetimes` table of Next.js. */
function publishLifetimes({ modules }: Build, key: string, { cacheControl }: Entry): void {
  if (cacheControl === undefined || !modules.isBefore(16, 4)) return
  // The earliest versions look it up by the path: `/`, not `/index`.
  modules.get('lifetimes')?.set(key === '/index' ? '/' : key, cacheControl)
}

export class PageCache {
  readonly #request: RequestCache
  /**
   * The keys for which this request has found only the build's result. When `set` gets a new render for such a key, it
   * records that the built page must not be served again.
   */
  readonly #replacesBuilt = new Set<string>()
  /**
   * Maps each value that `get` has returned to its stored `lastModified`. After a failed render, Next.js passes the old
   * value back to `set`. Finding the value here is how `set` recognizes the failure.
   */
  readonly #returned = new WeakMap<Value, number>()

  constructor(request: RequestCache) {
    this.#request = request
  }

  get #build(): Build {
    return this.#request.build!
  }

  /** Whether `res.revalidate()` has sent this request, to have the page rendered again. */
  get #isOnDemand(): boolean {
    return (
      this.#request.server['_requestHeaders']?.['x-prerender-revalidate'] === this.#build.revalidateSecret
    )
  }

  async get(key: string, context: CallContext): Promise<Entry | null> {
    let lookup = await this.#find(key, context)
    if (context.isFallback && lookup.freshness === 'expired') {
      const shell = lookup.value ?? (await readBuiltPage(this.#request.server, this.#build, key, context))
      if (shell?.value?.html === '' && shell.value.postponed) lookup = this.#reuseEmptyShell(key, shell)
    }
    const page = this.#request.entryFor(lookup, context)
    if (lookup.value === undefined || page === null) {
      // For `res.revalidate()`, expire the page now instead of waiting for `set`. After a miss Next.js may render
      // nothing. Also, Next.js tells the caller about an outage only if the error comes from `get`.
      if (this.#isOnDemand) await this.#expire(key)
      return this.#miss(key, context, lookup.value)
    }
    // Report a miss: Next.js then answers with the 404 of the build and stores it, which begins the lifetime of that
    // 404.
    if (page === NOT_FOUND && !this.#isOnDemand) return null
    publishLifetimes(this.#build, key, page)
    if (page.value !== null) this.#returned.set(page.value, lookup.value.lastModified)
    return page
  }

  async set(key: string, value: Value | null, context: CallContext): Promise<void> {
    // This value is a placeholder from `#miss` that Next.js has passed back. It must not be stored.
    if (value?.isExpired) return
    const hasRenderFailed = value !== null && this.#returned.has(value)
    if (hasRenderFailed) await this.#storeOldPage(key, value, context)
    else await this.#storeRender(key, value, context)
  }

  /** @param value null for a 404. */
  async #storeRender(key: string, value: Value | null, context: CallContext): Promise<void> {
    const tags = tagsOf(value)
    if (this.#isOnDemand && !(await this.#supersedeOthers(key, tags))) return
    this.#request.shared.triedShells.delete(key)
    await this.#request.set(this.#itemKey(key), value, context, itemOf(key, tags))
    const isStillNotFound = value === null && this.#build.notFound.has(pathOf(key))
    if (!isStillNotFound) await this.#retireBuilt(key)
  }

  /** Stores the old page again after a failed render, but not over a page that was rendered meanwhile. */
  async #storeOldPage(key: string, value: Value, context: CallContext): Promise<void> {
    const tags = tagsOf(value)
    const { value: current, freshness } = await this.#request.lookup(this.#itemKey(key))
    if (freshness === 'fresh' && current?.lastModified !== this.#returned.get(value)) return
    const isStored = await this.#request.set(this.#itemKey(key), value, context, itemOf(key, tags))
    if (isStored) await this.#retireBuilt(key)
  }

  /**
   * Records that a render has replaced the built page, which would otherwise come back when the new item is evicted. A
   * request without a ticket has stored nothing, and leaves the built page.
   */
  async #retireBuilt(key: string): Promise<void> {
    const { ticket, shared } = this.#request
    if (ticket && this.#replacesBuilt.delete(key)) await shared.replaceBuilt(this.#build, this.#itemKey(key))
  }

  /**
   * If an empty shell has expired and its render fails, Next.js answers 500. So keep serving the old shell. Report it
   * as stale once, which makes Next.js try one render in the background, and as fresh after that.
   */
  #reuseEmptyShell(key: string, shell: Entry): Found<Entry> {
    const { ticket, shared } = this.#request
    if (!ticket || shared.triedShells.has(key)) return { value: withoutData(shell), freshness: 'fresh' }
    shared.triedShells.add(key)
    return { value: withoutData(shell), freshness: 'stale' }
  }

  /** Looks the page up in the store, and falls back to the built page. Returns the page with its freshness. */
  async #find(key: string, context: CallContext): Promise<Found<Entry>> {
    const request = this.#request
    const itemKey = this.#itemKey(key)
    const isNotFound = this.#build.notFound.has(pathOf(key))
    const lookup = await request.lookup(itemKey)
    if (isNotFound && lookup.value?.value === null) this.#replacesBuilt.add(key)
    if (lookup.freshness !== undefined) {
      request.shared.revalidations.outagePages.delete(itemKey)
      return lookup
    }
    const built = isNotFound ? NOT_FOUND : await readBuiltPage(request.server, this.#build, key, context)
    if (built === null) return {}
    this.#replacesBuilt.add(key)
    return { value: built, freshness: await this.#freshnessOfBuilt(key, built, lookup.ticket) }
  }

  /** @param ticket the ticket of the page's lookup; undefined in an outage. */
  async #freshnessOfBuilt(key: string, built: Entry, ticket: string | undefined): Promise<Freshness> {
    const itemKey = this.#itemKey(key)
    const { outagePages } = this.#request.shared.revalidations
    // `outagePages` lists the built pages that may be served during an outage. Add the page before checking its
    // freshness, so that a revalidation during the check can remove it again.
    const page = outagePages.get(itemKey) ?? { tags: [pageTag(key), ...tagsOf(built.value)], untilMs: 0 }
    outagePages.set(itemKey, page)
    const nowMs = systemPorts.clock.monotonicMs()
    const answer = ticket ? await this.#request.checkBuilt(itemKey, built, page.tags, ticket) : undefined
    if (answer?.freshness === undefined) {
      const isWithinGrace = outagePages.get(itemKey) === page && nowMs < page.untilMs
      return isWithinGrace && !this.#isOnDemand ? 'fresh' : 'expired'
    }
    if (answer.freshness === 'fresh') page.untilMs = nowMs + OUTAGE_GRACE_MS
    else outagePages.delete(itemKey)
    return answer.freshness
  }

  /**
   * Returns the answer for a miss, usually null. Where Next.js would turn null into a 404, it is a placeholder
   * that makes Next.js render the page.
   */
  async #miss(key: string, context: CallContext, outdated: Entry | undefined): Promise<Entry | null> {
    const { notFound, withoutFallback, modules } = this.#build
    const lacksFallback =
      context.kind === 'APP_PAGE' && withoutFallback.has(pathOf(key)) && modules.isBefore(16, 4)
    if (!lacksFallback && !notFound.has(pathOf(key))) return null
    if (!modules.isBefore(16, 3)) return { value: { isExpired: true }, lastModified: RENDER_AGAIN }
    // Next.js before 16.3 serves the entry while it renders.
    modules.warnOnce(
      'Next.js before 16.3 serves an expired page once more if it has dynamicParams = false, or was not found by the build. Upgrade Next.js',
    )
    const last = outdated ?? (await readBuiltPage(this.#request.server, this.#build, key, context))
    return { value: last?.value ? { ...last.value, isExpired: true } : null, lastModified: RENDER_AGAIN }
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
