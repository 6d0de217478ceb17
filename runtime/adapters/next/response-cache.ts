/**
 * Pages, route handlers, `fetch()` and images. Pages and route handlers belong to one build; data, images and tags to all.
 *
 * The pages that `next build` has written are never served: the cache forgets old revalidations, so it cannot tell whether
 * such a page is still fresh. The first request renders it again.
 */
import { timestamp } from '../../system/system-ports.ts'
import type { RequestCacheHandler } from '../next.ts'
import { type Build, buildOf } from './build.ts'
import { isBuilding, type SharedCache } from './shared-cache.ts'

export interface ServerContext {
  readonly serverDistDir?: string
  readonly _requestHeaders?: Readonly<Record<string, unknown>>
}

interface CallContext {
  readonly kind?: string
  readonly tags?: readonly string[]
  readonly softTags?: readonly string[]
  /** In seconds. */
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number }
}

interface Value {
  readonly kind?: string
  readonly headers?: Readonly<Record<string, unknown>>
}

interface StoredResponse {
  /** `null` for a page that was not found. */
  readonly value: Value | null
  readonly lastModified: number
  /** Tells the other instances how long the page is fresh. */
  readonly cacheControl?: CallContext['cacheControl']
}

/** Makes Next.js render a page before it answers. */
const EXPIRED: StoredResponse = { value: null, lastModified: -1 }

const isData = (kind: string | undefined): boolean => kind === 'FETCH' || kind === 'IMAGE'
/** The tag of one page in all builds. */
const pageTag = (key: string): string => `_concord/page${key}`
const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

/** Next.js creates one for each request, and one for all images. */
export class ResponseCache implements RequestCacheHandler {
  readonly #shared: SharedCache
  readonly #server: ServerContext
  readonly #createdAt = timestamp()
  /** That of the first read, which precedes all that the request renders. */
  #firstRead: { readonly ticket: string | undefined } | undefined

  constructor(shared: SharedCache, server: ServerContext) {
    this.#shared = shared
    this.#server = server
  }

  async get(key: string, { kind, tags = [], softTags = [] }: CallContext): Promise<StoredResponse | null> {
    if (isBuilding()) return null
    if (isData(kind)) return this.#read(`data/${key}`, [...tags, ...softTags])
    const { revalidateSecret, notFound } = this.#build()
    const page = await this.#read(this.#pageKey(key), [])
    if (this.#server['_requestHeaders']?.['x-prerender-revalidate'] === revalidateSecret)
      await this.#expire(key)
    // After a miss, Next.js would answer with the 404 of the build, although the page may have been revalidated since.
    return page ?? (notFound.has(pathOf(key)) ? EXPIRED : null)
  }

  async set(key: string, value: Value | null, { tags = [], cacheControl }: CallContext): Promise<void> {
    if (isBuilding()) return
    const stored: StoredResponse = { value, lastModified: timestamp(), cacheControl }
    const storing = { tags, expire: cacheControl?.expire, ticket: this.#ticketFor(value) }
    if (isData(value?.kind)) return this.#shared.set(`data/${key}`, stored, storing)
    const header = value?.headers?.['x-next-cache-tags']
    const pageTags = [pageTag(key), ...(typeof header === 'string' ? header.split(',') : [])]
    return this.#shared.set(this.#pageKey(key), stored, { ...storing, tags: pageTags })
  }

  revalidateTag(tags: string | readonly string[]): Promise<void> {
    return this.#shared.invalidate([tags].flat())
  }

  resetRequestCache(): void {}

  async #read(key: string, softTags: readonly string[]): Promise<StoredResponse | null> {
    const { value: stored, ticket } = await this.#shared.lookup<StoredResponse>(key, softTags)
    this.#firstRead ??= { ticket }
    return stored ?? null
  }

  /**
   * Expires a page for `res.revalidate()`, and takes a new ticket for its render. Next.js itself only overwrites the page,
   * which would reach neither other builds nor renders in progress.
   */
  async #expire(key: string): Promise<void> {
    await this.#shared.invalidate([pageTag(key)])
    this.#firstRead = undefined
    await this.#read(this.#pageKey(key), [])
  }

  #ticketFor(value: Value | null): string | undefined {
    // Images are never revalidated by tags, and their handler lives as long as the process.
    if (value?.kind === 'IMAGE') return this.#shared.ticketAt(timestamp())
    return this.#firstRead ? this.#firstRead.ticket : this.#shared.ticketAt(this.#createdAt)
  }

  #pageKey(key: string): string {
    return `page/${this.#build().id}${key}`
  }

  #build(): Build {
    return buildOf(this.#server.serverDistDir!)
  }
}
