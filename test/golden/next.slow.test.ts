/** The pages and the tag history of an earlier handler for Next.js still hold. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { cacheHandler, type RequestCacheHandler } from '../../runtime/adapters/next.ts'
import { PAGE, page, stateOf } from '../runtime/adapters/next-build.ts'
import { textOf } from './files.ts'
import { ITEMS, LIFETIMES, PARTS, PLUGINS, STATES, serverOf } from './next-workload.ts'
import { reopen } from './reopen.ts'

const statesIn = (request: () => RequestCacheHandler, folder: string): Promise<string[]> =>
  Promise.all(STATES.map((state) => stateOf(request(), `${folder}/${state}`)))

for (const part of PARTS) {
  test(`the pages, fetches, images and results of the ${part} are served until they are revalidated`, async (t) => {
    const db = await reopen(t, 'next', PLUGINS, 1000)
    const request = serverOf(t, db, part)
    for (const [key, value, context] of ITEMS) {
      const entry = await request().get(`/${part}/${key}`, context)
      assert.deepEqual(entry, { ...entry, value, cacheControl: LIFETIMES })
    }
    const functions = cacheHandler(() => db)
    assert.equal(await text((await functions.get(part, []))!.value), part)
    await request().revalidateTag(['valid', 'tag'])
    assert.equal(await stateOf(request(), `/${part}/compressed`), 'miss')
    assert.equal(await functions.get(part, []), undefined)
  })

  test(`the revalidations of the ${part} hold for rendered and built pages, but not for a later build`, async (t) => {
    const db = await reopen(t, 'next', PLUGINS, 1000)
    const request = serverOf(t, db, part)
    assert.deepEqual(await statesIn(request, `/${part}/rendered`), STATES)
    assert.deepEqual(await statesIn(request, `/${part}/built`), STATES)
    const later = serverOf(t, db, part, Number(textOf('next/listed-at')))
    assert.deepEqual(await statesIn(later, `/${part}/built`), ['fresh', 'fresh', 'fresh'])

    const replaced = `/${part}/built/replaced`
    assert.deepEqual((await request().get(replaced, PAGE))?.value, page('rendered'))
    await db.cache('next').clear()
    assert.equal(await stateOf(request(), replaced), 'miss', 'the built page does not come back')
  })

  test(`an item of the ${part} with over 256 tags is served until one is invalidated`, async (t) => {
    const cache = (await reopen(t, 'next', PLUGINS, 1000)).cache(part)
    assert.deepEqual([await cache.get('valid'), await cache.get('invalid')], [1, undefined])
    await cache.invalidate({ tags: ['valid'] })
    assert.equal(await cache.get('valid'), undefined)
  })
}

test('a stale page expires an hour after its revalidation', async (t) => {
  const db = await reopen(t, 'next', PLUGINS, 3_601_000)
  for (const part of PARTS)
    for (const folder of ['rendered', 'built'])
      assert.deepEqual(await statesIn(serverOf(t, db, part), `/${part}/${folder}`), ['fresh', 'miss', 'miss'])
})
