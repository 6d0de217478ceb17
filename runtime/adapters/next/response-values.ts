/**
 * Converts the values that Next.js passes to a cache handler: pages, responses of route handlers, fetches and images.
 * Next.js defines their shape, and the types here list only the fields that Concord uses.
 *
 * `packed` and `unpacked` convert a value to and from the form in which it is stored.
 *
 * `asStale` solves another problem. A stale value is one that should still be served while a new one is rendered.
 * The store knows which values are stale, even if another server has revalidated them. But Next.js knows only of the
 * revalidations in its own process. It keeps those in the "tags manifest", a map from each cache tag (a label, as
 * passed to `revalidateTag`) to the time of its revalidation. So `asStale` gives the value an extra tag, and lists that
 * tag as stale in the manifest.
 */
import { timestamp } from '../../system/system-ports.ts'
import type { NextModules } from './next-modules.ts'

export interface Value {
  readonly kind?: string | undefined
  readonly headers?: Readonly<Record<string, unknown>>
  readonly html?: string | Buffer
  /**
   * Set on a "shell", the static part of a partially prerendered page. Next.js renders the rest of the page from this
   * text. Its format is `<length of STATE>:<STATE><DATA>`. STATE is React's state, and DATA is cached data or `null`.
   */
  readonly postponed?: string
  readonly segmentData?: ReadonlyMap<string, Buffer>
  /** The props of a page of the Pages Router. */
  readonly pageData?: unknown
  /** Marks a placeholder that the handler returns for an expired page. If Next.js passes it back, it is not stored. */
  readonly isExpired?: true
  /** The response of a fetch. The URL is empty for a result of `unstable_cache`. */
  readonly data?: { readonly url?: string; readonly body?: string | Buffer }
}

export interface Entry {
  /** `null` for a page that was not found. */
  readonly value: Value | null
  readonly lastModified: number
  /** The lifetimes of the page, in seconds. They tell the application's other servers how long the page is fresh. */
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number } | undefined
}

/** The last argument that Next.js passes to the handler's `get` and `set`. */
export interface CallContext extends Pick<Entry, 'cacheControl'> {
  readonly kind?: string
  readonly isFallback?: boolean
  readonly tags?: readonly string[]
  /** The tags that Next.js derives from the route. A read checks them in addition to `tags`. */
  softTags?: readonly string[]
}

export const tagsOfRead = ({ tags = [], softTags = [] }: CallContext): string[] => [...tags, ...softTags]

const TAGS_HEADER = 'x-next-cache-tags'
/** The tag that marks an entry as stale. Next.js is told that this tag is stale for ever. */
const STALE_TAG = '_concord/stale'

export function tagsOf(value: Value | null): string[] {
  const header = value?.headers?.[TAGS_HEADER]
  return typeof header === 'string' ? header.split(',') : []
}

const withTags = (value: Value, tags: readonly string[]): Value => ({
  ...value,
  headers: { ...value.headers, [TAGS_HEADER]: tags.join() },
})

/**
 * Returns the entry in a form that Next.js treats as stale, by adding `STALE_TAG`. Shortening the entry's lifetime
 * instead would change the page's Cache-Control header.
 *
 * A page carries the tag in its headers. For a fetch, the tag is added to `context`, which Next.js reads again after
 * the handler's `get`.
 *
 * Returns null, which is a miss, if the entry cannot be marked. That is so for a page that was not found, for a page of
 * the Pages Router (which ignores tags), and if `modules` cannot supply the tags manifest.
 */
export function asStale(entry: Entry, context: CallContext, modules: NextModules | undefined): Entry | null {
  const [{ value }, revalidated, now] = [entry, modules?.get('tags'), timestamp()]
  if (value === null || value.kind === 'PAGES' || revalidated === undefined) return null
  revalidated.set(STALE_TAG, { stale: Infinity })
  // Next.js discards an entry, instead of serving it as stale, if this process has expired one of the entry's tags
  // after `lastModified`. To prevent that, `lastModified` must be at least `earliest`, the time of the last such
  // expiry. Expiries that lie in the future do not count.
  const earliest = [...tagsOf(value), ...tagsOfRead(context)]
    .map((tag) => revalidated.get(tag)?.expired ?? Infinity)
    .reduce((latest, time) => (time <= now ? Math.max(latest, time) : latest), Number.MIN_SAFE_INTEGER)
  if (value.kind === 'FETCH') {
    context.softTags = [...(context.softTags ?? []), STALE_TAG]
    return { ...entry, lastModified: earliest }
  }
  return {
    ...entry,
    lastModified: Math.max(entry.lastModified, earliest),
    value: withTags(value, [...tagsOf(value), STALE_TAG]),
  }
}

/**
 * Makes an expired shell (see `Value.postponed`) fit to be served again, provided that its HTML is empty. Returns a
 * copy without the cached results of `'use cache'` and `fetch()`, and with a `lastModified` of now.
 *
 * A shell carries these results in two places: at the end of `postponed`, and in `segmentData`, which serves
 * prefetches. For example, a `postponed` of `3:abcDATA` becomes `3:abcnull`.
 */
export function withoutData(shell: Entry): Entry {
  const state = shell.value!.postponed!
  const postponed = `${state.slice(0, state.indexOf(':') + 1 + Number.parseInt(state, 10))}null`
  return { ...shell, lastModified: timestamp(), value: { ...shell.value, postponed, segmentData: new Map() } }
}

/**
 * Returns the form in which a value is stored. The stored item is later serialized by V8, and compressed if it is
 * large. This function turns two kinds of text into bytes, so that they compress better:
 * - The body of a fetch arrives as base64, which compresses badly.
 * - A page's buffers repeat text from its HTML, in UTF-8. V8 may write a string as UTF-16, which would hide that
 *   repetition from the compressor.
 */
export function packed(value: Value | null): Value | null {
  const [tags, body] = [tagsOf(value), value?.data?.body]
  // After a failed render, Next.js passes the stale page back to be stored. Remove the tag that `asStale` added.
  if (tags.at(-1) === STALE_TAG) return packed(withTags(value!, tags.slice(0, -1)))
  if (typeof value?.html === 'string') {
    // Store the props as JSON, which is what the browser gets. V8's serializer would ignore their `toJSON` methods.
    const props = value.pageData !== undefined && { pageData: Buffer.from(JSON.stringify(value.pageData)) }
    return { ...value, html: Buffer.from(value.html), ...props }
  }
  if (typeof body !== 'string') return value
  const bytes = Buffer.from(body, 'base64')
  // Use the bytes only if they convert back to the same text. Otherwise the body was not plain base64.
  return bytes.toString('base64') === body ? { ...value, data: { ...value!.data, body: bytes } } : value
}

/** Converts the bytes that `packed` has made back to the texts and props that Next.js expects. */
export function unpacked(value: Value | null): Value | null {
  const body = value?.data?.body
  if (Buffer.isBuffer(value?.html)) {
    const props = Buffer.isBuffer(value.pageData) && {
      pageData: JSON.parse(value.pageData.toString()) as unknown,
    }
    return { ...value, html: value.html.toString(), ...props }
  }
  return Buffer.isBuffer(body) ? { ...value, data: { ...value!.data, body: body.toString('base64') } } : value
}
