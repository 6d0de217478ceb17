/**
 * The undocumented ways in which Next.js and a handler for pages signal to each other. All differences between the
 * versions of Next.js that concern pages are here:
 *
 *   before 16.3   It serves an entry that it is told to render again, so a placeholder needs the old content.
 *   before 16.4   It ignores the `cacheControl` of an entry, and answers a miss with 404 if `dynamicParams = false`.
 */
import type { Build } from './build.ts'
import type { CallContext, Entry } from './response-values.ts'

/** Next.js renders a page again if its entry has this `lastModified`. */
const RENDER_AGAIN = -1

/** Removes the prefix that Next.js may have added to the key of a page. */
export const pathOf = (key: string): string => key.replace(/^\/route-cache\/.*?\/\$(?=\/)/, '')

/** Makes sure that Next.js knows the `cacheControl` of a page that it is about to get. */
export function publishLifetimes({ modules }: Build, key: string, { cacheControl }: Entry): void {
  if (cacheControl === undefined || !modules.isBefore(16, 4)) return
  // The earliest versions look it up by the path: `/`, not `/index`.
  modules.get('lifetimes')?.set(key === '/index' ? '/' : key, cacheControl)
}

/** Whether Next.js would turn a plain miss for this page into a 404, instead of rendering the page. */
export function needsPlaceholder(build: Build, key: string, { kind }: CallContext): boolean {
  const lacksFallback = kind === 'APP_PAGE' && build.withoutFallback.has(pathOf(key))
  return (lacksFallback && build.modules.isBefore(16, 4)) || build.notFound.has(pathOf(key))
}

/** Returns an entry that makes Next.js render the page. It has `isExpired`, because Next.js may pass it back to `set`. */
export async function placeholder({ modules }: Build, readOld: () => Promise<Entry | null>): Promise<Entry> {
  if (!modules.isBefore(16, 3)) return { value: { isExpired: true }, lastModified: RENDER_AGAIN }
  modules.warnOnce(
    'Next.js before 16.3 serves an expired page once more if it has dynamicParams = false, or was not found by the build. Upgrade Next.js',
  )
  const oldValue = (await readOld())?.value
  return { value: oldValue ? { ...oldValue, isExpired: true } : null, lastModified: RENDER_AGAIN }
}
