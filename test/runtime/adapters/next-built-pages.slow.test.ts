// What `next build` has rendered. test/system/packaging/next-reference.test.ts compares the handler with Next.js itself.
import assert from 'node:assert/strict'
import { cpSync, utimesSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { serialize } from 'node:v8'
import { cacheHandler, type RequestCacheHandler } from '../../../runtime/adapters/next.ts'
import type { Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import {
  FETCH,
  LIB,
  PAGE,
  fetched,
  invalidationsOf,
  manyTags,
  openStore,
  page,
  render,
  result,
  serverDirOf,
  serverIn,
  stateOf,
  warningsOf,
} from './next-build.ts'

const SMALL = { plugins: { cache: { maxBytes: 2 ** 18 } } }
const PAGES = { 'server/%2Fa': serialize(page('a')), 'server/%2Fb': serialize(page('b')) }

async function duringBuild<R>(dir: string, work: (request: RequestCacheHandler) => Promise<R>): Promise<R> {
  process.env['NEXT_PHASE'] = 'phase-production-build'
  try {
    return await work(serverIn(dir, () => assert.fail('the build has opened the store'))())
  } finally {
    delete process.env['NEXT_PHASE']
  }
}

/** A build with the pages /a and /b and one fetch. It starts and ends between what the test does before and after it. */
async function build(t: TestContext, { aheadMs = 0, files = {} } = {}): Promise<string> {
  const nowMs = Math.max(Date.now(), result('').timestamp) + 3
  const dir = serverDirOf(t, 'build', (nowMs + aheadMs) / 1000, { ...PAGES, ...files })
  await duringBuild(dir, (request) => render(request, 'built', fetched('built'), FETCH))
  utimesSync(join(dir, '../prerender-manifest.json'), new Date(), new Date(nowMs + 1))
  await until('the build has ended', () => Math.min(Date.now(), result('').timestamp) > nowMs + 2)
  return dir
}

/** Those of /a and /b on an instance that starts now. */
async function statesOf(dir: string, db: Store): Promise<string[]> {
  const request = serverIn(dir, () => db)
  return [await stateOf(request(), '/a'), await stateOf(request(), '/b')]
}

/** Waits until the history has copied all invalidations so far: the time of a later one then stands still. */
async function historyIsCurrent(db: Store): Promise<void> {
  for (const tag of ['in this round', 'after the head of that round']) {
    await db.cache('next').invalidate({ tags: [tag] })
    await until('the history has the tag', async () => {
      const askedMs = Date.now()
      return (await invalidationsOf(db, [tag]))[0]!.wallMs < askedMs
    })
  }
}

test('revalidations since the start of a build concern its pages, also in a later copy; earlier ones do not', async (t) => {
  const db = await openStore(t)
  const old = serverIn(await build(t), () => db)
  assert.deepEqual((await old().get('/a', PAGE))?.value, page('a'))
  await old().revalidateTag(['a', 'b'])
  await historyIsCurrent(db)
  const dir = await build(t)
  await old().revalidateTag('a')
  await historyIsCurrent(db)
  const copy = serverDirOf(t, 'replaced')
  cpSync(dirname(dir), dirname(copy), { recursive: true })
  assert.deepEqual(await statesOf(copy, db), ['miss', 'fresh'])
  await render(serverIn(dir, () => db)(), '/a', page('a'))
  assert.deepEqual(await statesOf(copy, db), ['fresh', 'fresh'], 'copies share their pages')
})

test('a revalidation holds although the clock of the build was ahead', async (t) => {
  const [db, dir] = [await openStore(t), await build(t, { aheadMs: 3_600_000 })]
  assert.deepEqual(await statesOf(dir, db), ['fresh', 'fresh'])
  await db.cache('next').invalidate({ tags: ['a'] })
  assert.deepEqual(await statesOf(dir, db), ['miss', 'fresh'])
})

test('eviction, a clear and the invalidations of other caches change no built page', async (t) => {
  const [db, dir] = [await openStore(t, SMALL), await build(t)]
  const request = serverIn(dir, () => db)
  await request().revalidateTag('a', { expire: 3600 })
  const other = db.cache('other')
  for (let round = 0; round < 4; round++) {
    await other.invalidate({ tags: manyTags(20, `${round}/`) })
    await historyIsCurrent(db)
    for (const key of manyTags(100))
      await Promise.all([other.set(key, 'x'.repeat(5000)), other.delete(`gone/${key}`)])
  }
  assert.deepEqual(await statesOf(dir, db), ['stale', 'fresh'])
  await render(request(), '/a', page('a'))
  await db.cache('next').clear()
  assert.deepEqual(await statesOf(dir, db), ['miss', 'fresh'], 'a replaced page does not come back as stale')
})

test('revalidations that the history has missed expire the pages of earlier builds', async (t) => {
  const tooMany = ['a', ...manyTags(10_000)]
  for (const revalidate of [
    // More than the slice remembers.
    (db: Store) => db.cache('next').invalidate({ tags: tooMany.slice(0, 200) }),
    (db: Store) => db.cache('next').invalidate({ tags: tooMany }),
    (db: Store) => db.caches.invalidate({ name: 'next', tags: tooMany }),
    (db: Store) => cacheHandler(() => db).updateTags(tooMany),
  ]) {
    const [db, dir] = [await openStore(t, SMALL), await build(t)]
    assert.deepEqual(await statesOf(dir, db), ['fresh', 'fresh'])
    await historyIsCurrent(db)
    await revalidate(db)
    assert.deepEqual(await statesOf(dir, db), ['miss', 'miss'])
    await historyIsCurrent(db)
    assert.deepEqual(await statesOf(dir, db), ['miss', 'miss'])
    assert.deepEqual(await statesOf(await build(t), db), ['fresh', 'fresh'])
  }
})

test('a built page outlasts revalidations of 40,000 other tags', async (t) => {
  const [db, dir] = [await openStore(t), serverDirOf(t, 'build', 1000, PAGES)]
  const request = serverIn(dir, () => db)
  await request().revalidateTag('a')
  for (let round = 0; round < 8; round++) {
    await request().revalidateTag(manyTags(5000, `${round}/`))
    await historyIsCurrent(db)
  }
  assert.deepEqual(await statesOf(dir, db), ['miss', 'fresh'])
})

test('a full history stops growing, and a page whose tag it has dropped stays expired', async (t) => {
  const [db, dir] = [await openStore(t, { limits: { memoryBytes: 2 ** 21 } }), await build(t)]
  const request = serverIn(dir, () => db)
  await request().revalidateTag('a')
  const isKnown = async () => (await invalidationsOf(db, ['a'])).length > 0
  for (let round = 0; await isKnown(); round++) {
    assert.ok(round < 200)
    await historyIsCurrent(db)
    await request().revalidateTag(manyTags(70, `${round}/`))
  }
  assert.equal((await statesOf(dir, db))[0], 'miss')
})

test('after a restore, also into a new store, only a later build is served as built', async (t) => {
  const dir = await build(t)
  const options = { plugins: { cache: true, backup: { dir: join(dir, 'backups') } } }
  const [db, replacement] = [await openStore(t, options), await openStore(t, options)]
  const { name } = await db.backup.create()
  await serverIn(dir, () => db)().revalidateTag('a')
  for (const store of [db, replacement]) {
    await store.backup.restore({ name })
    assert.deepEqual(await statesOf(dir, store), ['miss', 'miss'])
    await historyIsCurrent(store)
    assert.deepEqual(await statesOf(dir, store), ['miss', 'miss'])
    assert.deepEqual(await statesOf(await build(t), store), ['fresh', 'fresh'])
  }
})

test('an instance whose store was replaced by an empty one expires its build for all', async (t) => {
  const dir = await build(t)
  let db = await openStore(t)
  const client = {
    cache: (name: string) => db.cache(name),
    get caches() {
      return db.caches
    },
  }
  const request = serverIn(dir, () => client as Store)
  await request().revalidateTag('a')
  assert.equal(await stateOf(request(), '/b'), 'fresh')
  await historyIsCurrent(db)
  db = await openStore(t)
  assert.equal(await stateOf(request(), '/a'), 'miss')
  assert.deepEqual(await statesOf(dir, db), ['miss', 'miss'])
})

test('without the store, a built page that was never checked is not served: it may have been revalidated', async (t) => {
  warningsOf(t)
  assert.equal(
    await stateOf(serverIn(await build(t), () => Promise.reject(new Error('down')))(), '/a'),
    'miss',
  )
})

/** An instance whose link to the store can be cut. `link.onAnswer` runs before each lookup resolves. */
function linkedServer(t: TestContext, db: Store) {
  const link = { isDown: false, onAnswer: async (_tags: string[]): Promise<void> => undefined }
  const cache = db.cache('next')
  const linked = {
    set: cache.set.bind(cache),
    invalidate: (input: { tags: string[] }) =>
      link.isDown ? Promise.reject(new Error('down')) : cache.invalidate(input),
    async lookup(key: string, options?: { tags: string[] }) {
      const found = link.isDown ? { ticket: '' } : await cache.lookup(key, options)
      await link.onAnswer(options?.tags ?? [])
      return found
    },
  }
  const store = { caches: db.caches, cache: () => linked } as unknown as Store
  const request = serverIn(serverDirOf(t, 'build', 1000, PAGES), () => store)
  return {
    link,
    request,
    states: async () => [await stateOf(request(), '/a'), await stateOf(request(), '/b')],
  }
}

test('an outage serves a built page for a minute after it was last found fresh', async (t) => {
  const clock = stopSystemClock(t)
  const { link, request, states } = linkedServer(t, await openStore(t))
  await states()
  await clock.advance(1000)
  await request().get('/b', PAGE)
  link.isDown = true
  await clock.advance(58_999)
  assert.deepEqual(await states(), ['fresh', 'fresh'])
  await clock.advance(1)
  assert.deepEqual(await states(), ['miss', 'fresh'])
})

const OUTDATING: Record<string, (server: ReturnType<typeof linkedServer>, db: Store) => Promise<unknown>> = {
  'was revalidated here': ({ request }) => request().revalidateTag('a', {}),
  'was rendered again': ({ request }) => render(request(), '/a', page('a')),
  'was found revalidated': async ({ states }, db) => {
    await db.cache('next').invalidate({ tags: ['a'] })
    await states()
  },
  'was revalidated during its check': async ({ link, request }) => {
    link.onAnswer = async (tags) => (tags.includes('a') ? request().revalidateTag('a') : undefined)
    assert.equal(await stateOf(request(), '/a'), 'fresh')
  },
  'has a failed revalidation': ({ link, request }) => {
    link.isDown = true
    return request().revalidateTag('a')
  },
  'has a failed res.revalidate(), which rejects': ({ link, request }) => {
    link.isDown = true
    return assert.rejects(request({ 'x-prerender-revalidate': 'secret' }).get('/a', PAGE), /down/)
  },
}

for (const [what, outdate] of Object.entries(OUTDATING)) {
  test(`an outage serves the other built pages, but not one that ${what}`, async (t) => {
    stopSystemClock(t)
    warningsOf(t)
    const db = await openStore(t)
    const server = linkedServer(t, db)
    await server.states()
    await outdate(server, db)
    server.link.isDown = true
    assert.deepEqual(await server.states(), ['miss', 'fresh'])
  })
}

test('an expired empty shell is served without its data, and Next.js gets one attempt to render it', async (t) => {
  const db = await openStore(t)
  const shell = { ...page('a'), html: '', postponed: '5:statedata' }
  const files = { 'server/empty': serialize(shell), 'server/full': serialize({ ...shell, html: 'text' }) }
  const request = serverIn(await build(t, { files }), () => db)
  const context = { ...PAGE, isFallback: true }
  for (const origin of ['built', 'stored']) {
    assert.deepEqual((await request().get('empty', context))?.value, shell, origin)
    await request().revalidateTag('a')
    assert.equal(await stateOf(request(), 'full', context), 'miss')
    assert.equal(await stateOf(request(), 'empty', context), 'stale')
    const bare = { ...shell, postponed: '5:statenull', segmentData: new Map() }
    assert.deepEqual((await request().get('empty', context))?.value, bare)
    await render(request(), 'empty', shell, context)
  }
})

test('the fetches of a build serve its workers and its servers, but not the next build', async (t) => {
  const [db, dir] = [await openStore(t), await build(t)]
  const inBuild = () => duringBuild(dir, (worker) => stateOf(worker, 'built', FETCH))
  assert.equal(await inBuild(), 'fresh')
  const request = serverIn(dir, () => db)
  assert.deepEqual((await request().get('built', FETCH))?.value, fetched('built'))
  await request().revalidateTag('data')
  assert.equal(await request().get('built', FETCH), null)
  utimesSync(join(dir, '../package.json'), new Date(), new Date())
  assert.equal(await inBuild(), 'miss')
})

test('a build uses only those data of an older one that were fetched after it', async (t) => {
  const [db, oldDir] = [await openStore(t), await build(t)]
  const old = serverIn(oldDir, () => db)
  for (const key of ['before', 'built']) await render(old(), key, fetched('old'), FETCH)
  const dir = await build(t)
  const next = serverIn(dir, () => db)
  await render(old(), 'after', fetched('old'), FETCH)
  await render(old(), 'computed', fetched('old', ''), FETCH)
  const values = ['before', 'built', 'after', 'computed'].map(
    async (key) => (await next().get(key, FETCH))?.value,
  )
  assert.deepEqual(await Promise.all(values), [undefined, fetched('built'), fetched('old'), undefined])
  await render(old(), 'built', fetched('newer than the build', ''), FETCH)
  assert.equal(await next().get('built', FETCH), null)
})

test("a build uses no result of 'use cache' from an older one", async (t) => {
  const db = await openStore(t)
  const files = { BUILD_ID: 'V1StGXR8_Z5jdHi6B-myT' }
  const [old, next] = [await build(t, { files }), await build(t, { files })]
  const found = []
  for (const serverDistDir of [old, old, next, next]) {
    const Handler = cacheHandler(() => db)
    new Handler({ serverDistDir }).resetRequestCache()
    found.push((await Handler.get('key', [])) !== undefined)
    await Handler.set('key', Promise.resolve(result('a')))
  }
  assert.deepEqual(found, [false, true, false, true])
})

test('the 404 of the build holds until the page is rendered, and a failed render does not bring it back', async (t) => {
  const db = await openStore(t)
  const request = serverIn(await build(t), () => db)
  await render(request(), '/missing', null)
  await db.cache('next').clear()
  assert.equal(await stateOf(request(), '/missing'), 'miss')
  await render(request(), '/missing', null)
  await render(request(), '/missing', page())
  await db.cache('next').clear()
  await render(request(), '/missing', (await request().get('/missing', PAGE))!.value as object)
  assert.equal(await stateOf(request(), '/missing'), 'expired')
})

test('before Next.js 16.4, a listed page never misses, and an instance learns the lifetime of a page', async (t) => {
  const db = await openStore(t)
  const dir = await build(t, { files: { 'node_modules/next/package.json': '{ "version": "16.3.8" }' } })
  const request = serverIn(dir, () => db)
  assert.deepEqual(
    [await stateOf(request(), '/listed/a'), await stateOf(request(), '/listed/b')],
    ['expired', 'miss'],
  )
  assert.equal(await stateOf(serverIn(await build(t), () => db)(), '/listed/a'), 'miss')
  const cacheControl = { revalidate: 60, expire: 600 }
  await render(request(), '/c', page('c'), { ...PAGE, cacheControl })
  await request().get('/c', PAGE)
  const { SharedCacheControls } = createRequire(dir)(
    `./${LIB}/incremental-cache/shared-cache-controls.external.js`,
  )
  assert.deepEqual(SharedCacheControls.cacheControls.get('/c'), cacheControl)
})

test('without the private modules of Next.js, pages are rendered again and expire at once, with a warning for each', async (t) => {
  const [db, warnings] = [await openStore(t), warningsOf(t)]
  const files = {
    [`${LIB}/incremental-cache/file-system-cache.js`]: 'require("./moved")',
    [`${LIB}/incremental-cache/tags-manifest.external.js`]: 'exports.tagsManifest = {}',
  }
  const request = serverIn(serverDirOf(t, 'build', 1000, { ...PAGES, ...files }), () => db)
  assert.equal(await stateOf(request(), '/a'), 'miss')
  await render(request(), '/a', page('a'))
  assert.equal(await stateOf(request(), '/a'), 'fresh')
  await request().revalidateTag('a', {})
  assert.equal(await stateOf(request(), '/a'), 'miss')
  assert.equal(warnings().length, 2)
  assert.match(warnings().join(), /file-system-cache.*rendered again.*tags-manifest.*at once/)
})

test('a built fetch does not come back after res.revalidate() has replaced it without a read', async (t) => {
  const db = await openStore(t)
  const request = serverIn(await build(t), () => db)
  const revalidation = request({ 'x-prerender-revalidate': 'secret' })
  await revalidation.get('/a', PAGE)
  await revalidation.set('built', fetched('new'), FETCH)
  await db.cache('next').clear()
  assert.equal(await request().get('built', FETCH), null)
})

test('a render does not replace a built page whose check went unanswered', async (t) => {
  const [db, dir] = [await openStore(t), await build(t)]
  const cache = db.cache('next')
  const lookup = (key: string, options?: object) => (options ? { ticket: '' } : cache.lookup(key))
  const failing = { caches: db.caches, cache: () => ({ lookup, set: cache.set.bind(cache) }) }
  await render(serverIn(dir, () => failing as unknown as Store)(), '/a', page('rendered'))
  assert.deepEqual((await serverIn(dir, () => db)().get('/a', PAGE))?.value, page('a'))
})

test('a revalidation holds that has arrived before all members had the plugin', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1, config: { plugins: { cache: true } } })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const other = cluster.nodes.find((node) => node.name !== name)!.name
  const request = serverIn(serverDirOf(t, 'build', 1000, PAGES), () => db)
  async function restart(cache: boolean): Promise<void> {
    await cluster.stop(other)
    await cluster.start(other, {}, { plugins: { cache } })
    await cluster.advance(3000)
  }
  await restart(false)
  await cluster.settle(request().revalidateTag('a'))
  await restart(true)
  assert.equal(await cluster.settle(db.cache('other').set('key', 1)), true)
  assert.equal(await cluster.settle(stateOf(request(), '/a')), 'miss')
})

test('before Next.js 16.3, an expired listed page comes with its last value, and with one warning', async (t) => {
  const [db, warnings] = [await openStore(t), warningsOf(t)]
  const files = {
    'node_modules/next/package.json': '{ "version": "16.2.12" }',
    'server/%2Flisted%2Fa': serialize(page('a')),
  }
  const request = serverIn(await build(t, { files }), () => db)
  await request().revalidateTag('a')
  const entry = await request().get('/listed/a', PAGE)
  assert.partialDeepStrictEqual(entry, { value: page('a'), lastModified: -1 })
  await render(request(), '/listed/a', structuredClone(entry!.value as object))
  assert.equal(await stateOf(request(), '/listed/a'), 'expired')
  assert.equal(warnings().filter((text) => text.includes('before 16.3')).length, 1)
})

test('a stale built page that cannot be stored outlasts a failed render, but not a successful one', async (t) => {
  warningsOf(t)
  const db = await openStore(t, { plugins: { cache: true, auth: { embedded: 'trusted' } } })
  const { token } = await db.tokens.create({
    name: 'reader',
    grants: [{ prefix: 'cache/next', permissions: ['read'] }],
  })
  const dir = await build(t)
  const request = serverIn(dir, () => db.with({ token }))
  await serverIn(dir, () => db)().revalidateTag('a', {})
  const failing = request()
  await failing.set('/a', (await failing.get('/a', PAGE))!.value as object, PAGE)
  assert.equal(await stateOf(request(), '/a'), 'stale')
  await render(request(), '/a', page('a'))
  assert.equal(await stateOf(request(), '/a'), 'miss')
})
