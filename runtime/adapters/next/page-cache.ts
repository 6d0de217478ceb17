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
import type { RequestCache } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOf, withoutData } from './response-values.ts'
import type { Found } from './shared-cache.ts'

/** Takes the place of the built page if the result during the build was a 404. */
const NOT_FOUND: Entry = { value: null, lastModified: 0 }
/**
 * During an outage, a built page may still be served for this long after it was last found fresh. That is better than a
 * new render, which would lack the variables that were set during the build.
 */
const OUTAGE_GRACE_MS = 60_000

/** Returns the tag that a page has in all builds. Revalidating this tag expires the page for each of them. */
const pageTag = (key: string): string => `_concord/page${key}`
const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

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
    const isExpiredShell = context.isFallback && lookup.freshness === 'expired'
    const shell = isExpiredShell
      ? (lookup.value ?? (await readBuiltPage(this.#request.server, this.#build, key, context)))
      : null
    if (shell?.value?.html === '' && shell.value.postponed) {
      // If an empty shell has expired and its render fails, Next.js answers 500. So keep serving the old shell. Report
      // it as stale once, which makes Next.js try one render in the background, and as fresh after that.
      const { ticket, shared } = this.#request
      lookup = {
        value: withoutData(shell),
        freshness: ticket && !shared.triedShells.has(key) ? 'stale' : 'fresh',
      }
      if (ticket) shared.triedShells.add(key)
    }
    const page = this.#request.entryFor(lookup, context)
    if (page === null) {
      // For `res.revalidate()`, expire the page now instead of waiting for `set`. After a miss Next.js may render
      // nothing. Also, Next.js tells the caller about an outage only if the error comes from `get`.
      if (this.#isOnDemand) await this.#expire(key)
      return this.#miss(key, context, lookup.value)
    }
    // Report a miss: Next.js then answers with the 404 of the build and stores it, which begins the lifetime of that
    // 404.
    if (page === NOT_FOUND && !this.#isOnDemand) return null
    // Next.js before 16.4 ignores the `cacheControl` of an entry, so write it into the `lifetimes` table of Next.js.
    // The earliest versions look it up there by the path: `/`, not `/index`.
    const { modules } = this.#build
    if (page.cacheControl !== undefined && modules.isBefore(16, 4))
      modules.get('lifetimes')?.set(key === '/index' ? '/' : key, page.cacheControl)
    if (page.value !== null) this.#returned.set(page.value, lookup.value!.lastModified)
    return page
  }

  async set(key: string, value: Value | null, context: CallContext): Promise<void> {
    // This value is a placeholder from `#miss` that Next.js has passed back. It must not be stored.
    if (value?.isExpired) return
    const [request, itemKey, tags] = [this.#request, this.#itemKey(key), tagsOf(value)]
    const hasFailed = value !== null && this.#returned.has(value)
    if (hasFailed) {
      // The render has failed, so `value` is the old page. Do not store it over a page that was rendered meanwhile.
      const { value: current, freshness } = await request.lookup(itemKey)
      if (freshness === 'fresh' && current!.lastModified !== this.#returned.get(value)) return
    } else if (this.#isOnDemand && !(await this.#supersedeOthers(key, tags))) return
    if (!hasFailed) request.shared.triedShells.delete(key)
    const label = `the page ${JSON.stringify(pathOf(key))}`
    const isStored = await request.set(itemKey, value, context, { tags: [pageTag(key), ...tags], label })
    // Retire the built page, so that it does not come back when the new item is evicted. Keep it if the request has no
    // ticket, if the page is a 404 as it was in the build, or if a failed render has stored nothing.
    const isAsBuilt = value === null ? this.#build.notFound.has(pathOf(key)) : hasFailed && !isStored
    if (request.ticket && !isAsBuilt && this.#replacesBuilt.delete(key))
      await request.shared.replaceBuilt(this.#build, itemKey)
  }

  /** Looks the page up in the store, and falls back to the built page. Returns the page with its freshness. */
  async #find(key: string, context: CallContext): Promise<Found<Entry>> {
    const [request, itemKey] = [this.#request, this.#itemKey(key)]
    const isNotFound = this.#build.notFound.has(pathOf(key))
    const lookup = await request.lookup(itemKey)
    if (isNotFound && lookup.value?.value === null) this.#replacesBuilt.add(key)
    const { outagePages } = request.shared.revalidations
    if (lookup.freshness !== undefined) {
      outagePages.delete(itemKey)
      return lookup
    }
    const built = isNotFound ? NOT_FOUND : await readBuiltPage(request.server, this.#build, key, context)
    if (built === null) return {}
    this.#replacesBuilt.add(key)
    // `outagePages` lists the built pages that may be served during an outage. Add the page before checking its
    // freshness, so that a revalidation during the check can remove it again.
    const page = outagePages.get(itemKey) ?? { tags: [pageTag(key), ...tagsOf(built.value)], untilMs: 0 }
    outagePages.set(itemKey, page)
    const nowMs = systemPorts.clock.monotonicMs()
    const { freshness } = lookup.ticket
      ? await request.checkBuilt(itemKey, built, page.tags, lookup.ticket)
      : lookup
    if (freshness === 'fresh') page.untilMs = nowMs + OUTAGE_GRACE_MS
    else if (freshness !== undefined) outagePages.delete(itemKey)
    const wasFresh = outagePages.get(itemKey) === page && nowMs < page.untilMs && !this.#isOnDemand
    return { value: built, freshness: freshness ?? (wasFresh ? 'fresh' : 'expired') }
  }

  /**
   * Returns the answer for a miss, usually null. Where Next.js would turn null into a 404, it is an entry with
   * `lastModified` -1, which makes Next.js render the page.
   */
  async #miss(key: string, context: CallContext, outdated: Entry | undefined): Promise<Entry | null> {
    const { notFound, withoutFallback, modules } = this.#build
    const isListed =
      context.kind === 'APP_PAGE' && withoutFallback.has(pathOf(key)) && modules.isBefore(16, 4)
    if (!isListed && !notFound.has(pathOf(key))) return null
    if (!modules.isBefore(16, 3)) return { value: { isExpired: true }, lastModified: -1 }
    // Next.js before 16.3 serves the entry while it renders.
    modules.warnOnce(
      'Next.js before 16.3 serves an expired page once more if it has dynamicParams = false, or was not found by the build. Upgrade Next.js',
    )
    const last = outdated ?? (await readBuiltPage(this.#request.server, this.#build, key, context))
    return { value: last?.value ? { ...last.value, isExpired: true } : null, lastModified: -1 }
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
