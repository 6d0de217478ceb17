/** The values of pages, route handlers, fetches and images, as Next.js passes them to a handler. */
import { timestamp } from '../../system/system-ports.ts'
import type { NextModules } from './next-modules.ts'

export interface Value {
  readonly kind?: string | undefined
  readonly headers?: Readonly<Record<string, unknown>>
  readonly html?: string | Buffer
  /** The state from which Next.js resumes a shell: `<length>:<state of React><cached data, or null>`. */
  readonly postponed?: string
  readonly segmentData?: ReadonlyMap<string, Buffer>
  /** The props of a page of the Pages Router. */
  readonly pageData?: unknown
  /** Set by the handler on a value that must not be stored again. */
  readonly isExpired?: true
  /** The response of a fetch. The URL is empty for a result of `unstable_cache`. */
  readonly data?: { readonly url?: string; readonly body?: string | Buffer }
}

export interface Entry {
  /** `null` for a page that was not found. */
  readonly value: Value | null
  readonly lastModified: number
  /** The lifetimes of the page, in seconds. They tell the other instances how long it is fresh. */
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number } | undefined
}

/** The last argument of `get` and `set`. */
export interface CallContext extends Pick<Entry, 'cacheControl'> {
  readonly kind?: string
  readonly isFallback?: boolean
  readonly tags?: readonly string[]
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
 * Marks an entry as stale for Next.js, by `STALE_TAG`: a shorter lifetime would change the page's Cache-Control. For a fetch the
 * tag goes into `context`, which Next.js reads after the `get`. Returns null, a miss, for the Pages Router, which ignores tags,
 * and if the tags manifest of Next.js is missing.
 */
export function asStale(entry: Entry, context: CallContext, modules: NextModules | undefined): Entry | null {
  const [{ value }, revalidated, now] = [entry, modules?.get('tags'), timestamp()]
  if (value === null || value.kind === 'PAGES' || revalidated === undefined) return null
  revalidated.set(STALE_TAG, { stale: Infinity })
  // Next.js would discard an entry from before an expiry that this process has made.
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

/** A new shell without the results of `'use cache'` and `fetch()` that it carries for renders and prefetches. */
export function withoutData(shell: Entry): Entry {
  const state = shell.value!.postponed!
  const postponed = `${state.slice(0, state.indexOf(':') + 1 + Number.parseInt(state, 10))}null`
  return { ...shell, lastModified: timestamp(), value: { ...shell.value, postponed, segmentData: new Map() } }
}

/**
 * The value to store. Its texts become plain bytes, because base64 compresses badly, and so does the UTF-16 that V8 writes
 * beside the same text in UTF-8.
 */
export function packed(value: Value | null): Value | null {
  const [tags, body] = [tagsOf(value), value?.data?.body]
  // After a failed render, Next.js passes the stale page back.
  if (tags.at(-1) === STALE_TAG) return packed(withTags(value!, tags.slice(0, -1)))
  if (typeof value?.html === 'string') {
    // The props are stored as JSON, which is what the browser gets. V8 would ignore `toJSON`.
    const props = value.pageData !== undefined && { pageData: Buffer.from(JSON.stringify(value.pageData)) }
    return { ...value, html: Buffer.from(value.html), ...props }
  }
  if (typeof body !== 'string') return value
  const bytes = Buffer.from(body, 'base64')
  return bytes.toString('base64') === body ? { ...value, data: { ...value!.data, body: bytes } } : value
}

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
