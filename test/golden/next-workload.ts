/** The calls with which `next/` was written. README.md describes how. */
import type { TestContext } from 'node:test'
import { serialize } from 'node:v8'
import { cacheHandler } from '../../runtime/adapters/next.ts'
import type { Concord } from '../../runtime/index.ts'
import {
  FETCH,
  PAGE,
  fetched,
  manyTags,
  page,
  render,
  result,
  serverDirOf,
  serverIn,
} from '../runtime/adapters/next-build.ts'

export const PLUGINS = { cache: true }
export const PARTS = ['snapshot', 'log'] as const
export const LIFETIMES = { revalidate: 60, expire: 7200 }
/** The tags of pages, each named after the state that its revalidation leaves. */
export const STATES = ['fresh', 'stale', 'miss']

/** A value and its context for each way in which the handler stores an item. */
export const ITEMS: readonly (readonly [key: string, value: object | null, context: object])[] = [
  ['small', { ...page('valid'), html: '<p>Grüße</p>' }, PAGE],
  ['compressed', { ...page('valid'), html: 'text '.repeat(60_000) }, PAGE],
  ['props', { kind: 'PAGES', html: '<p>post</p>', pageData: { id: 1 } }, { kind: 'PAGES' }],
  ['not-found', null, { kind: 'PAGES' }],
  ['fetch', fetched('menu', 'http://source.test/menu'), FETCH],
  ['image', { kind: 'IMAGE', buffer: Buffer.of(1, 2) }, { kind: 'IMAGE' }],
]

/** A server whose build began at `startedAtMs`, and has the pages `/PART/built/NAME` with the tags `PART/NAME`. */
export function serverOf(
  t: TestContext,
  db: Concord,
  part: string,
  startedAtMs = 1000,
): ReturnType<typeof serverIn> {
  const files: Record<string, string | Buffer> = {
    'server/pages/concord-build-start.txt': String(startedAtMs),
  }
  for (const name of [...STATES, 'replaced'])
    files[`server/${encodeURIComponent(`/${part}/built/${name}`)}`] = serialize(page(`${part}/${name}`))
  return serverIn(serverDirOf(t, 'golden', startedAtMs / 1000 + 1, files), () => db)
}

export async function writePart(db: Concord, part: string, t: TestContext): Promise<void> {
  const request = serverOf(t, db, part)
  await render(request(), `/${part}/built/replaced`, page('rendered'))
  for (const [key, value, context] of ITEMS)
    await render(request(), `/${part}/${key}`, value, { ...context, cacheControl: LIFETIMES })
  for (const state of STATES) await render(request(), `/${part}/rendered/${state}`, page(`${part}/${state}`))
  await request().revalidateTag(`${part}/stale`, { expire: 3600 })
  await request().revalidateTag(`${part}/miss`)

  const functions = cacheHandler(() => db)
  await functions.get(part, [])
  await functions.set(part, Promise.resolve({ ...result(part), revalidate: 0xfffffffe }))

  const wide = db.cache(part)
  for (const key of ['valid', 'invalid']) await wide.set(key, 1, { tags: [...manyTags(300), key] })
  await wide.invalidate({ tags: ['invalid'] })
}
