/**
 * Pages, route handlers, `fetch()` and images. Pages and route handlers belong to one build; data, images and tags to all.
 * A key without an item has the value that `next build` has written, until that is revalidated or replaced.
 */
import { timestamp } from '../../system/system-ports.ts'
import { type Build, type ServerContext, buildOf, builtFetches, builtPages } from './build.ts'
import { type Entry, type Value, asStale, packed, tagsOf, unpacked } from './response-values.ts'
import type { Found, SharedCache } from './shared-cache.ts'

interface CallContext extends Pick<Entry, 'cacheControl'> {
  readonly kind?: string
  readonly tags?: readonly string[]
  readonly softTags?: readonly string[]
}

interface StoredEntry extends Entry {
  /** `startedAt` of the build that has stored it, and the start of the request. */
  readonly builtAt: number
  readonly requestedAt: number
}

/** Makes Next.js render a page before it answers, where a miss would give a 404. */
const EXPIRED: Entry = { value: {}, lastModified: -1 }
/** Stands for a page that the build has not found. Next.js answers for it after a miss. */
const NOT_FOUND: Entry = { value: null, lastModified: 0 }

/** The tag of one page in all builds. */
const pageTag = (key: string): string => `_concord/page${key}`
const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

/** Next.js creates one for each request, and one for all images. */
export class ResponseCache {
  readonly #shared: SharedCache
  readonly #server: ServerContext
  readonly #createdAt = timestamp()
  /** That of the first read, which precedes all that the request renders. */
  #firstRead: { readonly ticket: string | undefined } | undefined
  /** The keys whose built values this request has read. */
  readonly #built = new Set<string>()

  constructor(shared: SharedCache, server: ServerContext) {
    this.#shared = shared
    this.#server = server
  }

  async get(key: string, context: CallContext): Promise<Entry | null> {
    if (context.kind === 'IMAGE') return this.#served(await this.#lookup(`data/${key}`, []))
    return context.kind === 'FETCH' ? this.#getFetch(key, context) : this.#getPage(key, context)
  }

  async set(key: string, value: Value | null, { tags = [], cacheControl }: CallContext): Promise<void> {
    // After a failed render, Next.js stores what it has read.
    if (value === EXPIRED.value) return
    await this.#store(key, { value, lastModified: timestamp(), cacheControl }, tags)
  }

  async #getFetch(key: string, context: CallContext): Promise<Entry | null> {
    const [itemKey, build] = [`data/${key}`, this.#build()]
    const tags = [...(context.tags ?? []), ...(context.softTags ?? [])]
    const found = await this.#lookup(itemKey, tags)
    if (build === undefined || found.ticket === undefined) return this.#served(found)
    if (found.freshness !== undefined && !predates(found.value, build)) return this.#served(found)
    // With tags that its file lacks, the default handler would write the file again.
    const built = await builtFetches(this.#server, build)?.get(key, { ...context, tags: [] })
    return built ? this.#served(await this.#checkBuilt(itemKey, built as Entry, tags, found.ticket)) : null
  }

  async #getPage(key: string, context: CallContext): Promise<Entry | null> {
    const { revalidateSecret, notFound, listed, modules } = this.#build()!
    const found = await this.#findPage(key, context)
    const page = this.#served(found)
    if (this.#server['_requestHeaders']?.['x-prerender-revalidate'] === revalidateSecret) {
      await this.#expire(key)
      // Visitors get the page until the render replaces it.
      if (page?.value && found.freshness === 'fresh') await this.#store(key, page, [])
    } else if (page === NOT_FOUND) return null
    if (page === null || page === NOT_FOUND) {
      const isListed = context.kind === 'APP_PAGE' && listed.has(pathOf(key)) && modules.isBefore16_4
      return isListed || notFound.has(pathOf(key)) ? EXPIRED : null
    }
    // Those versions ignore the `cacheControl` of an entry. The earliest look it up by the path.
    if (page.cacheControl !== undefined && modules.isBefore16_4)
      modules.get('lifetimes')?.set(key === '/index' ? '/' : key, page.cacheControl)
    return page
  }

  async #findPage(key: string, context: CallContext): Promise<Found<Entry>> {
    const [itemKey, build] = [this.#pageKey(key), this.#build()!]
    const isNotFound = build.notFound.has(pathOf(key))
    const found = await this.#lookup(itemKey, [])
    // Next.js stores the 404 of the build as if it had rendered it.
    if (isNotFound && found.value?.value === null) this.#built.add(itemKey)
    if (found.freshness !== undefined || found.ticket === undefined) return found
    const built = isNotFound
      ? NOT_FOUND
      : ((await builtPages(this.#server, build)?.get(key, context)) as Entry | null)
    return built ? this.#checkBuilt(itemKey, built, [pageTag(key), ...tagsOf(built.value)], found.ticket) : {}
  }

  async #lookup(itemKey: string, tags: readonly string[]): Promise<Found<StoredEntry>> {
    const found = await this.#shared.lookup<StoredEntry>(itemKey, tags)
    this.#firstRead ??= { ticket: found.ticket }
    return { ...found, value: found.value && { ...found.value, value: unpacked(found.value.value) } }
  }

  async #checkBuilt(
    itemKey: string,
    value: Entry,
    tags: readonly string[],
    ticket: string,
  ): Promise<Found<Entry>> {
    this.#built.add(itemKey)
    return { value, freshness: await this.#shared.checkBuilt(this.#build()!, itemKey, tags, ticket) }
  }

  #served({ value: entry, freshness }: Found<Entry>): Entry | null {
    if (entry === undefined || freshness === 'expired') return null
    return freshness === 'stale' ? asStale(entry, this.#build()?.modules) : entry
  }

  async #store(key: string, entry: Entry, givenTags: readonly string[]): Promise<void> {
    const value = packed(entry.value)
    const isImage = value?.kind === 'IMAGE'
    const isData = isImage || value?.kind === 'FETCH'
    const [itemKey, build] = [
      isData ? `data/${key}` : this.#pageKey(key),
      isImage ? undefined : this.#build(),
    ]
    await this.#shared.set(itemKey, {
      value: {
        ...entry,
        value,
        builtAt: build?.startedAt ?? 0,
        requestedAt: this.#createdAt,
      } satisfies StoredEntry,
      tags: isData ? givenTags : [pageTag(key), ...tagsOf(value)],
      expire: entry.cacheControl?.expire,
      // Images are never revalidated by tags, and their handler lives as long as the process.
      ticket: isImage ? this.#shared.ticketAt(timestamp()) : this.#ticket(),
      label: labelOf(key, value, givenTags),
    })
    const isAsBuilt = value === null && build!.notFound.has(pathOf(key))
    if (!isAsBuilt && this.#built.delete(itemKey)) await this.#shared.replaceBuilt(build!, itemKey)
  }

  /**
   * Expires a page for `res.revalidate()`, and takes a new ticket for its render. Next.js itself only overwrites the page,
   * which would reach neither other builds nor renders in progress.
   */
  async #expire(key: string): Promise<void> {
    await this.#shared.revalidations.add([pageTag(key)])
    this.#firstRead = undefined
    await this.#lookup(this.#pageKey(key), [])
  }

  #ticket(): string | undefined {
    return this.#firstRead ? this.#firstRead.ticket : this.#shared.ticketAt(this.#createdAt)
  }

  #pageKey(key: string): string {
    return `page/${this.#build()!.id}${key}`
  }

  /** Undefined in development, where Next.js caches no pages. */
  #build(): Build | undefined {
    const { dev, serverDistDir } = this.#server
    return dev === true || serverDistDir === undefined ? undefined : buildOf(serverDistDir)
  }
}

/** Whether a previous deployment has stored data that may be older than the pages of this one. Computed data may always be. */
function predates(stored: StoredEntry | undefined, build: Build): boolean {
  if (stored === undefined || stored.builtAt >= build.startedAt) return false
  return !stored.value?.data?.url || stored.requestedAt < build.endedAt
}

function labelOf(key: string, value: Value | null, tags: readonly string[]): string {
  if (value?.kind === 'IMAGE') return `the image with the key ${key}`
  if (value?.kind !== 'FETCH') return `the page ${JSON.stringify(pathOf(key))}`
  // A query may have a secret.
  const url = value.data?.url?.split('?')[0]
  return url
    ? `the fetch of ${url}`
    : `a result of unstable_cache with the tags ${JSON.stringify(tags.slice(0, 5))}`
}
