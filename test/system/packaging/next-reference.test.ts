// Turning the cache handler on must not change a site: the reference is the same application with Next.js' own cache.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { variants } from '../../support/repeats.ts'
import { seeds } from '../../support/seeds.ts'
import { installNext } from './installations.ts'
import { type Build, build } from './next-builds.ts'
import { differences, recordOf, sequence } from './next-sequence.ts'
import { HOUR_MS, type Revalidation, Site } from './next-site.ts'

type Store = Awaited<ReturnType<typeof connect>>

const CURRENT = '16'
const CACHE_BYTES = 1024 * 1024

/** Pages of the build, each with another way to expire it. */
const REVALIDATED: Record<string, Revalidation> = {
  '/static/fetched-built': { call: 'revalidateTag', tag: 'fetched-built', profile: { expire: 0 } },
  '/static/used-built': { call: 'updateTag', tag: 'used-built' },
  '/static/uncached-built': { call: 'revalidatePath', path: '/static/uncached-built' },
  '/static-route/timed-route': { call: 'revalidatePath', path: '/static-route', type: 'layout' },
  '/posts/post-built': { call: 'res.revalidate', path: '/posts/post-built' },
  '/posts/post-missing': { call: 'res.revalidate', path: '/posts/post-missing' },
}
/** Pages of the build that none of those revalidations concerns. */
const UNTOUCHED = ['/', '/version', '/static/timed-built', '/listed/fetched-listed', '/posts/post-timed']

let temp = ''
let plain: Build
let concord: Build

before(async () => {
  temp = mkdtempSync(join(tmpdir(), 'concord-next-'))
  await installNext(join(temp, CURRENT), CURRENT)
  plain = await build(join(temp, CURRENT), 'plain')
  concord = await build(join(temp, CURRENT), 'concord')
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

async function assertShows(site: Site, instance: number, path: string, expected: string): Promise<void> {
  const { status, text } = await site.request(instance, path)
  assert.deepEqual({ path, status, text }, { path, status: 200, text: expected })
}

/** Changes the record of each page to `changed`, and revalidates it on the first instance. */
async function publish(site: Site, pages: Record<string, Revalidation>): Promise<void> {
  for (const [path, revalidation] of Object.entries(pages)) {
    site.source.texts.set(recordOf(path), 'changed')
    assert.equal((await site.revalidate(0, revalidation)).status, 200)
  }
}

async function assertPublished(site: Site, instance: number): Promise<void> {
  for (const path of Object.keys(REVALIDATED)) await assertShows(site, instance, path, 'changed')
}

async function assertServedAsBuilt(site: Site, instance: number): Promise<void> {
  for (const path of UNTOUCHED) {
    site.source.failing.add(recordOf(path))
    const { status, text, requests } = await site.request(instance, path)
    assert.deepEqual({ path, status, text, requests }, { path, status: 200, text: 'original', requests: {} })
  }
}

async function storeOf(t: TestContext, site: Site): Promise<Store> {
  const db = await connect(site.dataDir, { timeoutMs: 60_000 })
  t.after(() => db.close())
  return db
}

/** Writes three times the budget of the cache. */
async function evict(db: Store): Promise<void> {
  for (let item = 0; item < 48; item++)
    await db.cache('next').set(`filler/${item}`, randomBytes(CACHE_BYTES / 16))
}

test('the build asks the source as often as without the handler', () => {
  assert.equal(plain.requests['fetched-menu'], 1)
  assert.deepEqual(concord.requests, plain.requests)
})

for (const seed of seeds(4)) {
  test(`two instances answer as one server without the handler, seed ${seed}`, async (t) => {
    const reference = await Site.start(t, plain, { instances: 1 })
    const tested = await Site.start(t, concord, { instances: 2 })
    const found = await differences(sequence(seed), reference, tested)
    assert.ok(found.length === 0, found.join('\n\n'))
  })
}

test('through an outage and a restore, two instances show what one server shows without the handler', async (t) => {
  const reference = await Site.start(t, plain, { instances: 1 })
  const tested = await Site.start(t, concord, { instances: 2, hasNode: true })
  const revalidated = '/static/used-built'
  const others = [
    ...Object.keys(REVALIDATED),
    '/dynamic/used-live',
    '/static/fetched-later',
    '/listed/fetched-listed_not',
  ]

  /** A page that the handler may render again asks its source more often. */
  async function compare(
    instance: number,
    paths: readonly string[],
    { mayRender = false } = {},
  ): Promise<void> {
    for (const path of paths) {
      const [expected, actual] = await Promise.all([
        reference.request(0, path),
        tested.request(instance, path),
      ])
      assert.deepEqual(
        { path, ...actual },
        { path, ...expected, ...(mayRender && { requests: actual.requests }) },
      )
    }
  }

  await compare(0, [...others, ...UNTOUCHED])
  await tested.duringOutage(async () => {
    for (const site of [reference, tested]) await publish(site, { [revalidated]: REVALIDATED[revalidated]! })
    await compare(0, UNTOUCHED)
    await compare(0, others, { mayRender: true })
  })
  await compare(1, UNTOUCHED)
  await compare(1, others, { mayRender: true })
  await tested.restore()
  for (const instance of [0, 1])
    await compare(instance, [...others, '/listed/fetched-listed'], { mayRender: true })
})

test('a route with an empty shell shows current data in an outage, after a restore and after a revalidation', async (t) => {
  const site = await Site.start(t, await build(join(temp, CURRENT), 'shell'), { instances: 1, hasNode: true })
  async function assertCurrent(text: string): Promise<void> {
    site.source.texts.set('used-shell', text)
    for (const id of ['built', text, `${text}-too`, 'built'])
      await assertShows(site, 0, `/articles/${id}`, `${id} ${text}`)
  }

  await site.duringOutage(() => assertCurrent('away'))
  await assertShows(site, 0, '/articles/built', 'built original')
  await site.restore()
  await assertCurrent('restored')
  assert.match((await site.request(0, '/articles/built')).cacheControl!, /^s-maxage=86400,/)
  await site.revalidate(0, { call: 'revalidateTag', tag: 'used-shell', profile: { expire: 0 } })
  await assertCurrent('revalidated')
})

test('revalidations hold on an instance that starts later, which serves the other pages as built', async (t) => {
  const site = await Site.start(t, concord, { instances: 1 })
  const stale = '/static/memoized-built'
  await publish(site, {
    ...REVALIDATED,
    [stale]: { call: 'revalidateTag', tag: recordOf(stale), profile: 'max' },
  })
  const later = await site.addInstance()
  await assertPublished(site, later)
  await assertShows(site, later, stale, 'original')
  await assertShows(site, later, stale, 'changed')
  await assertServedAsBuilt(site, later)
})

const LOSSES: Record<string, (db: Store, backup: string) => Promise<unknown>> = {
  eviction: evict,
  'clear()': (db) => db.cache('next').clear(),
  'a restore': (db, name) => db.backup.restore({ name }),
}

for (const [loss, lose] of Object.entries(LOSSES)) {
  test(`after ${loss}, a revalidated page does not show the text of the build`, async (t) => {
    const site = await Site.start(t, concord, { instances: 1, maxBytes: CACHE_BYTES })
    const db = await storeOf(t, site)
    for (const path of Object.keys(REVALIDATED)) await site.request(0, path)
    const { name } = await db.backup.create()
    await publish(site, REVALIDATED)
    await assertPublished(site, 0)
    // The second instance has seen nothing of the revalidations.
    for (const instance of [0, await site.addInstance()]) {
      await site.request(0, '/posts/witness')
      await lose(db, name)
      await site.pass(1000)
      assert.deepEqual((await site.request(0, '/posts/witness')).requests, { witness: 1 })
      await assertPublished(site, instance)
    }
  })
}

test('after eviction, pages that were never revalidated are served as built while the source is down', async (t) => {
  const site = await Site.start(t, concord, { instances: 1, maxBytes: CACHE_BYTES })
  await assertServedAsBuilt(site, 0)
  await publish(site, REVALIDATED)
  await evict(await storeOf(t, site))
  assert.deepEqual((await site.request(0, '/posts/post-built')).requests, { 'post-built': 1 })
  await assertServedAsBuilt(site, 0)
})

test('the standalone output runs a store with thread: true, for the handler and for a route', async (t) => {
  const site = await Site.start(t, concord, { instances: 1, thread: true })
  assert.equal(await (await fetch(`${site.urlOf(0)}/api/hits`, { method: 'POST' })).json(), 1)
  await assertShows(site, 0, '/static/fetched-later', 'original')
  site.source.failing.add('fetched-later')
  await assertShows(site, 0, '/static/fetched-later', 'original')
})

// Before 16.4, Next.js takes a miss of a listed page for a 404, and does not read lifetimes from the handler.
for (const version of variants([CURRENT], ['16.3.8'])) {
  test(`two instances of Next.js ${version}`, async (t) => {
    if (version !== CURRENT) await installNext(join(temp, version), version)
    const built = version === CURRENT ? concord : await build(join(temp, version), 'concord')
    const site = await Site.start(t, built, { instances: 2 })

    // Not compared with the plain server, whose cache refuses a fetch of this size.
    await t.test('share a fetch of 2 MB', async () => {
      const loaded = await site.request(0, '/dynamic-route/fetched-huge')
      assert.match(loaded.text!, /^original /)
      assert.deepEqual(await site.request(1, '/dynamic-route/fetched-huge'), { ...loaded, requests: {} })
    })

    await t.test('serve the pages of a route with a fixed list, also after a revalidation', async () => {
      for (const [path, call] of [
        ['/listed/fetched-listed', 'revalidatePath'],
        ['/listed-posts/post-listed', 'res.revalidate'],
      ] as const) {
        for (const instance of [1, 0]) await assertShows(site, instance, path, 'original')
        await publish(site, { [path]: { call, path } })
        for (const instance of [1, 0]) await assertShows(site, instance, path, 'changed')
        assert.equal((await site.request(1, `${path}_not`)).status, 404)
      }
    })

    await t.test('agree on the lifetime of a page that one has rendered on demand', async () => {
      for (const path of ['/static/timed-later', '/static-route/timed-other', '/posts/post-timed-later']) {
        const rendered = await site.request(0, path)
        assert.match(rendered.cacheControl!, /^s-maxage=86400,/)
        site.source.texts.set(recordOf(path), 'changed')
        await site.pass(23 * HOUR_MS)
        assert.deepEqual(await site.request(1, path), { ...rendered, requests: {} })
        await site.pass(2 * HOUR_MS)
        assert.deepEqual(await site.request(1, path), rendered)
        assert.deepEqual(await site.request(0, path), { ...rendered, text: 'changed', requests: {} })
      }
    })
  })
}
