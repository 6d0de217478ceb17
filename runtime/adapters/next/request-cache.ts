/**
 * The shared cache as one request uses it. Next.js creates a handler for each request, and one for all images.
 * A key without an item has the value that `next build` has written, until that is revalidated or replaced.
 */
import { timestamp } from '../../system/system-ports.ts'
import { type Build, type ServerContext, buildOf } from './build.ts'
import { modulesOf } from './next-modules.ts'
import { type CallContext, type Entry, type Value, asStale, packed, unpacked } from './response-values.ts'
import type { Found, NewItem, SharedCache } from './shared-cache.ts'

export interface StoredEntry extends Entry {
  /** `startedAt` of the build that has stored the entry, and the time at which the storing request began. */
  readonly builtAt: number
  readonly requestedAt: number
}

export class RequestCache {
  readonly shared: SharedCache
  readonly server: ServerContext
  readonly #createdAt = timestamp()
  /** The ticket of the first read, which precedes all that the request renders. */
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

  /** The ticket with which the request stores its items. Without a ticket, nothing is stored. */
  get ticket(): string | undefined {
    return this.#firstRead ? this.#firstRead.ticket : this.shared.ticketAt(this.#createdAt)
  }

  async renewTicket(): Promise<void> {
    this.#firstRead = await this.shared.lookup('none', []).then(({ ticket }) => ({ ticket }))
  }

  async lookup(itemKey: string, tags: readonly string[] = []): Promise<Found<StoredEntry>> {
    const found = await this.shared.lookup<StoredEntry>(itemKey, tags)
    this.#firstRead ??= { ticket: found.ticket }
    return { ...found, value: found.value && { ...found.value, value: unpacked(found.value.value) } }
  }

  async checkBuilt(
    itemKey: string,
    value: Entry,
    tags: readonly string[],
    ticket: string,
  ): Promise<Found<Entry>> {
    const freshness = await this.shared.checkBuilt(this.build!, itemKey, tags, ticket)
    if (freshness !== undefined) return { value, freshness }
    // The built value may still be valid, so the render of this request must not replace it.
    this.#firstRead = { ticket: undefined }
    return {}
  }

  /** Converts the result of a lookup to the entry that Next.js gets; null for a miss. */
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
    // An image takes the latest ticket: images are never revalidated by tags, and their handler lives as long as the
    // process.
    const ticket = isImage ? this.shared.ticketAt(timestamp()) : this.ticket
    const write = this.shared.set(itemKey, { ...item, value: stored, expire: cacheControl?.expire, ticket })
    this.written = this.written.then(() => write)
    return write
  }
}
