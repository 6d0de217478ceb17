/**
 * Pages, route handlers, `fetch()` and images. Pages and route handlers belong to one build; data, images and tags to all.
 * A key without an item has the value that `next build` has written, until that is revalidated or replaced.
 */
import { timestamp } from '../../system/system-ports.ts'
import { type Build, type ServerContext, buildOf, builtFetches, builtPages } from './build.ts'
import {
  type CallContext,
  type Entry,
  type Value,
  asStale,
  packed,
  tagsOf,
  tagsOfRead,
  unpacked,
} from './response-values.ts'
import { modulesOf } from './next-modules.ts'
import type { Found, SharedCache } from './shared-cache.ts'

interface StoredEntry extends Entry {
  /** `startedAt` of the build that has stored it, and the start of the request. */
  readonly builtAt: number
  readonly requestedAt: number
}

/** Makes Next.js render a page before it answers, where a miss would give a 404. */
const EXPIRED: Entry = { value: {}, lastModified: -1 }
/** Stands for a page that the build has not found. */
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
  /** The keys of the pages whose render replaces that of the build. */
  readonly #replacesBuilt = new Set<string>()
  /** The pages that `get` has returned, and their stored `lastModified`. */
  readonly #returned = new Map<
    string,
    { readonly value: Value | null; readonly storedAt: number | undefined }
  >()

  constructor(shared: SharedCache, server: ServerContext) {
    this.#shared = shared
    this.#server = server
  }

  async get(key: string, context: CallContext): Promise<Entry | null> {
    if (context.kind === 'IMAGE') return this.#served(await this.#lookup(`data/${key}`, []), context)
    if (context.kind === 'FETCH') return this.#served(await this.#findFetch(key, context), context)
    return this.#getPage(key, context)
  }

  async set(key: string, given: Value | null, { tags = [], cacheControl }: CallContext): Promise<void> {
    // After a failed render, Next.js stores what it has read.
    if (
      given === EXPIRED.value ||
      (given === this.#returned.get(key)?.value && (await this.#wasReplaced(key)))
    )
      return
    const value = packed(given)
    const isImage = value?.kind === 'IMAGE'
    const isData = isImage || value?.kind === 'FETCH'
    const itemKey = isData ? `data/${key}` : this.#pageKey(key)
    const build = isImage ? undefined : this.#build()
    const times = { lastModified: timestamp(), builtAt: build?.startedAt ?? 0, requestedAt: this.#createdAt }
    // Images are never revalidated by tags, and their handler lives as long as the process.
    const ticket = isImage ? this.#shared.ticketAt(timestamp()) : this.#ticket()
    await this.#shared.set(itemKey, {
      value: { value, cacheControl, ...times } satisfies StoredEntry,
      tags: isData ? tags : [pageTag(key), ...tagsOf(value)],
      expire: cacheControl?.expire,
      ticket,
      label: labelOf(key, value, tags),
    })
    if (build === undefined || !ticket || (value === null && build.notFound.has(pathOf(key)))) return
    // `res.revalidate()` stores fetches that it has not read.
    if (isData ? await this.#builtFetch(key, build) : this.#replacesBuilt.delete(key))
      await this.#shared.replaceBuilt(build, itemKey)
  }

  async #findFetch(key: string, context: CallContext): Promise<Found<Entry>> {
    const [itemKey, build, tags] = [`data/${key}`, this.#build(), tagsOfRead(context)]
    const found = await this.#lookup(itemKey, tags)
    if (build === undefined || found.ticket === undefined) return found
    if (found.freshness !== undefined && !predates(found.value, build)) return found
    const built = await this.#builtFetch(key, build)
    return built ? this.#checkBuilt(itemKey, built, tags, found.ticket) : {}
  }

  /** Without tags: given one that the file lacks, the default handler would write the file again. */
  async #builtFetch(key: string, build: Build): Promise<Entry | null | undefined> {
    return (await builtFetches(this.#server, build)?.get(key, { kind: 'FETCH', tags: [] })) as Entry | null
  }

  async #getPage(key: string, context: CallContext): Promise<Entry | null> {
    const { revalidateSecret, notFound, withoutFallback, modules } = this.#build()!
    const found = await this.#findPage(key, context)
    const page = this.#served(found, context)
    if (this.#server['_requestHeaders']?.['x-prerender-revalidate'] === revalidateSecret)
      await this.#expire(key)
    // After a miss, Next.js answers with the 404 of the build, and stores it, which begins its lifetime.
    else if (page === NOT_FOUND) return null
    if (page === null) {
      const needsEntry =
        context.kind === 'APP_PAGE' && withoutFallback.has(pathOf(key)) && modules.isBefore16_4
      return needsEntry || notFound.has(pathOf(key)) ? EXPIRED : null
    }
    // Those versions ignore the `cacheControl` of an entry. The earliest look it up by the path.
    if (page.cacheControl !== undefined && modules.isBefore16_4)
      modules.get('lifetimes')?.set(key === '/index' ? '/' : key, page.cacheControl)
    this.#returned.set(key, { value: page.value, storedAt: found.value?.lastModified })
    return page
  }

  async #findPage(key: string, context: CallContext): Promise<Found<Entry>> {
    const [itemKey, build] = [this.#pageKey(key), this.#build()!]
    const isNotFound = build.notFound.has(pathOf(key))
    const found = await this.#lookup(itemKey, [])
    if (isNotFound && found.value?.value === null) this.#replacesBuilt.add(key)
    if (found.freshness !== undefined || found.ticket === undefined) return found
    const built = isNotFound
      ? NOT_FOUND
      : ((await builtPages(this.#server, build)?.get(key, context)) as Entry | null)
    // The default handler hides a page that this process has expired.
    if (built || build.prerendered.has(pathOf(key))) this.#replacesBuilt.add(key)
    return built ? this.#checkBuilt(itemKey, built, [pageTag(key), ...tagsOf(built.value)], found.ticket) : {}
  }

  /** Whether another render has stored the page since this request has read it. */
  async #wasReplaced(key: string): Promise<boolean> {
    const { value: current, freshness } = await this.#lookup(this.#pageKey(key), [])
    return freshness === 'fresh' && current!.lastModified !== this.#returned.get(key)!.storedAt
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
    const freshness = await this.#shared.checkBuilt(this.#build()!, itemKey, tags, ticket)
    if (freshness !== undefined) return { value, freshness }
    // The built value may still be valid, so the render of this request must not replace it.
    this.#firstRead = { ticket: undefined }
    return {}
  }

  #served({ value: entry, freshness }: Found<Entry>, context: CallContext): Entry | null {
    if (entry === undefined || freshness === 'expired') return null
    const { serverDistDir } = this.#server
    return freshness === 'stale'
      ? asStale(entry, context, serverDistDir ? modulesOf(serverDistDir) : undefined)
      : entry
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
