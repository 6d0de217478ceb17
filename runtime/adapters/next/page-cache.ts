/** The pages and route handlers of one request. Their items belong to one build. */
import { systemPorts } from '../../system/system-ports.ts'
import { type Build, readBuiltPage } from './build.ts'
import type { RequestCache } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOf, withoutData } from './response-values.ts'
import type { Found } from './shared-cache.ts'

/** Stands for a page that the build has not found. */
const NOT_FOUND: Entry = { value: null, lastModified: 0 }
/** How long an outage serves a built page after it was last found fresh. A render would lack the variables of the build. */
const OUTAGE_GRACE_MS = 60_000

/** The tag of one page in all builds. */
const pageTag = (key: string): string => `_concord/page${key}`
const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

export class PageCache {
  readonly #request: RequestCache
  /** The keys of the pages whose render replaces that of the build. */
  readonly #replacesBuilt = new Set<string>()
  /** The values that `get` has returned, and their stored `lastModified`. After a failed render, Next.js passes them to `set`. */
  readonly #returned = new WeakMap<Value, number>()

  constructor(request: RequestCache) {
    this.#request = request
  }

  get #build(): Build {
    return this.#request.build!
  }

  /** Whether the request is that of `res.revalidate()`. */
  get #isOnDemand(): boolean {
    return (
      this.#request.server['_requestHeaders']?.['x-prerender-revalidate'] === this.#build.revalidateSecret
    )
  }

  async get(key: string, context: CallContext): Promise<Entry | null> {
    let found = await this.#find(key, context)
    const isExpiredShell = context.isFallback && found.freshness === 'expired'
    const shell = isExpiredShell
      ? (found.value ?? (await readBuiltPage(this.#request.server, this.#build, key, context)))
      : null
    if (shell?.value?.html === '' && shell.value.postponed) {
      // Next.js answers 500 for an empty shell that it cannot render again. So it gets one attempt, in the background.
      const { ticket, shared } = this.#request
      found = {
        value: withoutData(shell),
        freshness: ticket && !shared.triedShells.has(key) ? 'stale' : 'fresh',
      }
      if (ticket) shared.triedShells.add(key)
    }
    const page = this.#request.entryFor(found, context)
    if (page === null) {
      // Expire the page already here: after a miss Next.js may render nothing, and it reports an outage to the caller only
      // from `get`.
      if (this.#isOnDemand) await this.#expire(key)
      return this.#miss(key, context, found.value)
    }
    // Report a miss: Next.js then answers with the 404 of the build and stores it, which begins the lifetime of that 404.
    if (page === NOT_FOUND && !this.#isOnDemand) return null
    // Next.js before 16.4 ignores the `cacheControl` of an entry, so it goes into `lifetimes`. The earliest versions look it
    // up by the path.
    const { modules } = this.#build
    if (page.cacheControl !== undefined && modules.isBefore(16, 4))
      modules.get('lifetimes')?.set(key === '/index' ? '/' : key, page.cacheControl)
    if (page.value !== null) this.#returned.set(page.value, found.value!.lastModified)
    return page
  }

  async set(key: string, value: Value | null, context: CallContext): Promise<void> {
    if (value?.isExpired) return
    const [request, itemKey, tags] = [this.#request, this.#itemKey(key), tagsOf(value)]
    const hasFailed = value !== null && this.#returned.has(value)
    if (hasFailed) {
      // Another render may have succeeded meanwhile.
      const { value: current, freshness } = await request.lookup(itemKey)
      if (freshness === 'fresh' && current!.lastModified !== this.#returned.get(value)) return
    } else if (this.#isOnDemand && !(await this.#supersedeOthers(key, tags))) return
    if (!hasFailed) request.shared.triedShells.delete(key)
    const label = `the page ${JSON.stringify(pathOf(key))}`
    const isStored = await request.set(itemKey, value, context, { tags: [pageTag(key), ...tags], label })
    const isAsBuilt = value === null ? this.#build.notFound.has(pathOf(key)) : hasFailed && !isStored
    if (request.ticket && !isAsBuilt && this.#replacesBuilt.delete(key))
      await request.shared.replaceBuilt(this.#build, itemKey)
  }

  async #find(key: string, context: CallContext): Promise<Found<Entry>> {
    const [request, itemKey] = [this.#request, this.#itemKey(key)]
    const isNotFound = this.#build.notFound.has(pathOf(key))
    const found = await request.lookup(itemKey)
    if (isNotFound && found.value?.value === null) this.#replacesBuilt.add(key)
    const { outagePages } = request.shared.revalidations
    if (found.freshness !== undefined) {
      outagePages.delete(itemKey)
      return found
    }
    const built = isNotFound ? NOT_FOUND : await readBuiltPage(request.server, this.#build, key, context)
    if (built === null) return {}
    this.#replacesBuilt.add(key)
    // The page is listed before its check, so that a revalidation during the check removes it.
    const page = outagePages.get(itemKey) ?? { tags: [pageTag(key), ...tagsOf(built.value)], untilMs: 0 }
    outagePages.set(itemKey, page)
    const nowMs = systemPorts.clock.monotonicMs()
    const { freshness } = found.ticket
      ? await request.checkBuilt(itemKey, built, page.tags, found.ticket)
      : found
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
   * Expires the page for other builds and for renders in progress, which `res.revalidate()` does not reach: it only
   * overwrites the page. This runs after the render, so that visitors get the old page until then, and start no render from
   * the old data. Resolves with false if another revalidation has made this render outdated.
   */
  async #supersedeOthers(key: string, tags: readonly string[]): Promise<boolean> {
    const { shared, ticket, written } = this.#request
    await written
    const isLatest = await shared.isFresh([pageTag(key)], ticket)
    await this.#expire(key)
    return isLatest && shared.isFresh(tags, ticket)
  }

  /** Expires the page in all builds, except for what this request stores. */
  async #expire(key: string): Promise<void> {
    await this.#request.shared.revalidations.add([pageTag(key)])
    await this.#request.renewTicket()
  }

  #itemKey(key: string): string {
    return `page/${this.#build.id}${key}`
  }
}
