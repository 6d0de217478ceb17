/** Handlers for Next.js of two builds on one cache, as during a deploy. */
import assert from 'node:assert/strict'
import { join, resolve } from 'node:path'
import type { TestContext } from 'node:test'
import { pathToFileURL } from 'node:url'
import type * as Adapter from '../../../runtime/adapters/next.ts'
import type { Store } from '../../../runtime/index.ts'
import {
  FETCH,
  PAGE,
  fetched,
  page,
  render,
  serverDirOf,
  stateOf,
} from '../../runtime/adapters/next-build.ts'
import { until } from '../../support/until.ts'

/** Throws unless each handler reads its items whole, and sees the revalidations of all. `from` has the earlier build. */
export async function checkNextHandlers(from: string, oldStores: Store[], newStores: Store[]): Promise<void> {
  const cleanups: (() => void)[] = []
  const serverDistDir = serverDirOf(
    { after: (run: () => void) => cleanups.push(run) } as unknown as TestContext,
    'build',
  )
  async function serversOf(build: string, stores: Store[]) {
    const { cacheHandler }: typeof Adapter = await import(
      pathToFileURL(resolve(build, 'dist/runtime/adapters/next.js')).href
    )
    return stores.map((db) => cacheHandler(() => db)).map((Handler) => () => new Handler({ serverDistDir }))
  }
  const servers = [
    ...(await serversOf(from, oldStores)),
    ...(await serversOf(join(import.meta.dirname, '../../..'), newStores)),
  ]
  const text = 'text '.repeat(60_000)
  const items = [
    ['/a', { ...page('data'), html: text }, PAGE],
    ['url', fetched(text), FETCH],
  ] as const
  for (const revalidating of servers) {
    for (const profile of [undefined, { expire: 3600 }]) {
      for (const [key, value, context] of items) {
        for (const request of servers) {
          // An election makes a read miss.
          const entry = await until('the item is stored', async () => {
            if ((await stateOf(request(), key, context)) === 'fresh') return request().get(key, context)
            await render(request(), key, value, context)
            return null
          })
          assert.deepEqual(entry.value, value)
        }
      }
      await revalidating().revalidateTag('data', profile)
      for (const [key, , context] of items)
        for (const request of servers)
          assert.match(await stateOf(request(), key, context), profile ? /miss|stale/ : /miss/)
    }
  }
  for (const cleanUp of cleanups) cleanUp()
}
