/** The results of `fetch()` and `unstable_cache`, and images. All builds store them under the same keys. */
import { type Build, builtFetches } from './build.ts'
import type { RequestCache, StoredEntry } from './request-cache.ts'
import { type CallContext, type Entry, type Value, tagsOfRead } from './response-values.ts'

export const isData = (kind: string | undefined): boolean => kind === 'FETCH' || kind === 'IMAGE'

export async function getData(
  request: RequestCache,
  key: string,
  context: CallContext,
): Promise<Entry | null> {
  const [itemKey, tags] = [`data/${key}`, tagsOfRead(context)]
  const lookup = await request.lookup(itemKey, tags)
  const build = context.kind === 'FETCH' ? request.build : undefined
  if (build === undefined || lookup.ticket === undefined) return request.entryFor(lookup, context)
  if (lookup.freshness !== undefined) {
    if (lookup.value === undefined || !mayPredate(lookup.value, build))
      return request.entryFor(lookup, context)
    // A value that was requested since the build began may be older or newer than the built value, so neither is used.
    if (lookup.value.requestedAt >= build.startedAt) return null
  }
  const built = await readBuilt(request, key)
  return built && request.entryFor(await request.checkBuilt(itemKey, built, tags, lookup.ticket), context)
}

export async function setData(
  request: RequestCache,
  key: string,
  value: Value,
  context: CallContext,
): Promise<void> {
  const { tags = [] } = context
  await request.set(`data/${key}`, value, context, { tags, label: labelOf(key, value, tags) })
  // The file is read again, because `res.revalidate()` stores fetches without a `get`.
  if (value.kind === 'FETCH' && request.ticket && (await readBuilt(request, key)))
    await request.shared.replaceBuilt(request.build!, `data/${key}`)
}

/**
 * Reads a fetch that the build has stored. No tags are passed, because the default handler rewrites a file that lacks one of
 * them.
 */
async function readBuilt({ server, build }: RequestCache, key: string): Promise<Entry | null> {
  const files = build && builtFetches(server, build)
  return ((await files?.get(key, { kind: 'FETCH', tags: [] })) ?? null) as Entry | null
}

/**
 * Whether a previous deployment has stored data that may be older than the pages of this one. Computed data, which has no
 * URL, may be older whenever it was requested.
 */
const mayPredate = (stored: StoredEntry, build: Build): boolean =>
  stored.builtAt < build.startedAt && (!stored.value?.data?.url || stored.requestedAt < build.endedAt)

function labelOf(key: string, value: Value, tags: readonly string[]): string {
  if (value.kind === 'IMAGE') return `the image with the key ${key}`
  // The query is left out, because it may contain a secret.
  const url = value.data?.url?.split('?')[0]
  return url
    ? `the fetch of ${url}`
    : `a result of unstable_cache with the tags ${JSON.stringify(tags.slice(0, 5))}`
}
