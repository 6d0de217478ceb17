/** The values of pages, route handlers, fetches and images, as Next.js passes them to a handler. */
import type { NextModules } from './next-modules.ts'

export interface Value {
  readonly kind?: string | undefined
  readonly headers?: Readonly<Record<string, unknown>>
  readonly html?: string | Buffer
  /** Of a fetch. The URL is empty for a result of `unstable_cache`. */
  readonly data?: { readonly url?: string; readonly body?: string | Buffer }
}

export interface Entry {
  /** `null` for a page that was not found. */
  readonly value: Value | null
  readonly lastModified: number
  /** In seconds. Tells the other instances how long the page is fresh. */
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number } | undefined
}

const TAGS_HEADER = 'x-next-cache-tags'
/** Next.js is told that this tag is stale for ever. */
const STALE_TAG = '_concord/stale'

export function tagsOf(value: Value | null): string[] {
  const header = value?.headers?.[TAGS_HEADER]
  return typeof header === 'string' ? header.split(',') : []
}

const withTags = (value: Value, tags: readonly string[]): Value => ({
  ...value,
  headers: { ...value.headers, [TAGS_HEADER]: tags.join() },
})

/** The entry as Next.js takes it for stale; null if there is no way to say so. */
export function asStale(entry: Entry, modules: NextModules | undefined): Entry | null {
  const { value } = entry
  // Older than the longest lifetime, which is 136 years.
  if (value?.kind === 'FETCH') return { ...entry, lastModified: Number.MIN_SAFE_INTEGER }
  // A page may have no lifetime, and giving it one would change its Cache-Control.
  const revalidated = modules?.get('tags')
  if (value === null || value.kind === 'PAGES' || revalidated === undefined) return null
  revalidated.set(STALE_TAG, { stale: Infinity })
  return { ...entry, value: withTags(value, [...tagsOf(value), STALE_TAG]) }
}

/**
 * The value to store. Its texts become plain bytes, because base64 compresses badly, and so does the UTF-16 that V8 writes
 * beside the same text in UTF-8.
 */
export function packed(value: Value | null): Value | null {
  const [tags, body] = [tagsOf(value), value?.data?.body]
  // After a failed render, Next.js passes the stale page back.
  if (tags.at(-1) === STALE_TAG) return packed(withTags(value!, tags.slice(0, -1)))
  if (typeof value?.html === 'string') return { ...value, html: Buffer.from(value.html) }
  if (typeof body !== 'string') return value
  const bytes = Buffer.from(body, 'base64')
  return bytes.toString('base64') === body ? { ...value, data: { ...value!.data, body: bytes } } : value
}

export function unpacked(value: Value | null): Value | null {
  const body = value?.data?.body
  if (Buffer.isBuffer(value?.html)) return { ...value, html: value.html.toString() }
  return Buffer.isBuffer(body) ? { ...value, data: { ...value!.data, body: body.toString('base64') } } : value
}
