// The handler, called as Next.js calls it. test/system/packaging/next-cache.ts runs it in Next.js itself.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { cacheHandler } from '../../../runtime/adapters/next.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import {
  FETCH,
  PAGE,
  fetched,
  manyTags,
  openStore,
  page,
  render,
  result,
  server,
  serverDirOf,
  setVariable,
  stateOf,
  warningsOf,
} from './next-build.ts'

test('builds share data and revalidations, but no pages', async (t) => {
  const db = await openStore(t)
  const [old, next] = [server(t, () => db, 'old'), server(t, () => db, 'new')]
  await render(old(), '/a', page('a'))
  await render(old(), 'url', FETCH, FETCH)
  assert.deepEqual((await old().get('/a', PAGE))?.value, page('a'))
  assert.equal(await next().get('/a', PAGE), null)
  assert.deepEqual((await next().get('url', FETCH))?.value, FETCH)

  setVariable(t, 'NEXT_DEPLOYMENT_ID', 'later')
  assert.equal(await server(t, () => db, 'old')().get('/a', PAGE), null)

  await next().revalidateTag('a')
  assert.equal(await old().get('/a', PAGE), null)
})

test('builds with the same configured id share no pages and no results of functions; copies of one build do', async (t) => {
  const db = await openStore(t)
  /** Whether an instance finds the page and the result. It then stores its own. */
  async function finds(buildId: string, builtAt: number): Promise<boolean[]> {
    const Handler = cacheHandler(() => db)
    const request = new Handler({ serverDistDir: serverDirOf(t, buildId, builtAt) })
    const found = [await request.get('/a', PAGE), await Handler.get('key', [])]
    await request.set('/a', page('a'), PAGE)
    await Handler.set('key', Promise.resolve(result('a')))
    return found.map(Boolean)
  }
  await finds('constant', 1000.5)
  assert.deepEqual(await finds('constant', 1000), [true, true], 'tar keeps whole seconds')
  assert.deepEqual(await finds('constant', 2000), [false, false])

  await finds('V1StGXR8_Z5jdHi6B-myT', 1000)
  assert.deepEqual(await finds('V1StGXR8_Z5jdHi6B-myT', 2000), [true, true], 'a random id needs no time')
  assert.deepEqual(await finds('Uakgb_J5m9g-0JDMbcJqL', 3000), [false, true], 'Next.js decides by the key')
  setVariable(t, 'NEXT_DEPLOYMENT_ID', 'constant')
  await finds('V1StGXR8_Z5jdHi6B-myT', 1000)
  assert.deepEqual(await finds('Uakgb_J5m9g-0JDMbcJqL', 3000), [false, false])
})

test('res.revalidate() reaches other builds and renders in progress, but only with the secret', async (t) => {
  const db = await openStore(t)
  const [old, next] = [server(t, () => db, 'old'), server(t, () => db, 'new')]
  await render(old(), '/a', page('old'))
  await next({ 'x-prerender-revalidate': 'wrong' }).get('/a', PAGE)
  const slow = old()
  assert.ok(await slow.get('/a', PAGE))
  await render(next({ 'x-prerender-revalidate': 'secret' }), '/a', page('new'))
  await slow.set('/a', page('slow'), PAGE)
  assert.equal(await old().get('/a', PAGE), null)
  assert.deepEqual((await next().get('/a', PAGE))?.value, page('new'))
})

test('a read after a revalidation does not make an earlier call of a cached function fresh', async (t) => {
  const db = await openStore(t)
  const handler = cacheHandler(() => db)
  await handler.get('key', [])
  const early = result('early')
  await cacheHandler(() => db).updateTags(['tag'])
  await handler.get('key', [])
  await handler.set('key', Promise.resolve(early))
  assert.equal(await handler.get('key', []), undefined)
})

test('a read waits for the pending result and the revalidations of its process; a broken result is dropped', async (t) => {
  const db = await openStore(t)
  const handler = cacheHandler(() => db)
  await handler.get('another key', [])
  void handler.set('key', Promise.resolve(result('whole')))
  assert.equal(await text((await handler.get('key', ['soft']))!.value), 'whole')
  void handler.updateTags(['soft'])
  assert.equal(await handler.get('key', ['soft']), undefined)

  const value = new ReadableStream<Uint8Array>({
    pull: (stream) => stream.error(new Error('the render failed')),
  })
  await handler.set('broken', Promise.resolve({ ...result(''), value }))
  assert.equal(await handler.get('broken', []), undefined)
})

test('pages and revalidations may have any number of tags', async (t) => {
  const db = await openStore(t)
  const request = server(t, () => db)
  for (const [ofPage, revalidated] of [
    [manyTags(300), ['tag299']],
    [['tag299'], manyTags(300)],
    [['tag19999'], manyTags(20_000)],
  ] as const) {
    await render(request(), '/a', page(...ofPage))
    assert.ok(await request().get('/a', PAGE))
    await request().revalidateTag(revalidated)
    assert.equal(await request().get('/a', PAGE), null)
  }
})

test('the one handler of images goes on storing after the cache was cleared', async (t) => {
  const db = await openStore(t)
  const images = server(t, () => db)()
  const image = { kind: 'IMAGE', buffer: Buffer.from('pixels') }
  await render(images, 'logo', image, image)
  await db.cache('next').clear()
  await render(images, 'logo', image, image)
  assert.deepEqual((await images.get('logo', image))?.value, image)
})

test('without its store it misses and warns once; a failed revalidation warns each minute, and is applied later', async (t) => {
  const clock = stopSystemClock(t)
  const warn = t.mock.method(process, 'emitWarning', () => undefined)
  const db = await openStore(t)
  let isDown = true
  const healthy = server(t, () => db)
  const cutOff = server(t, () => (isDown ? Promise.reject(new Error('down')) : db))
  await render(healthy(), '/a', page('a'))
  await render(healthy(), '/b', page('b'))
  await render(cutOff(), '/a', page('a'))
  assert.equal(await cutOff().get('/a', PAGE), null)
  await cutOff().revalidateTag('a')
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[0]),
    [
      'Next.js cannot use the cache "next": Error: down',
      'Next.js cannot revalidate the cache "next": Error: down',
    ],
  )
  warn.mock.resetCalls()
  await clock.advance(61_000)
  assert.equal(
    warn.mock.calls.filter((call) => /cannot revalidate/.test(String(call.arguments[0]))).length,
    1,
  )

  isDown = false
  await clock.advance(1000)
  await until('the revalidation has arrived', async () => (await healthy().get('/a', PAGE)) === null)
  await until('it reads again', () => cutOff().get('/b', PAGE))
})

test('only the first requests wait for a store that does not open', async (t) => {
  const clock = stopSystemClock(t)
  const request = server(t, () => new Promise(() => undefined))
  const first = request().get('/a', PAGE)
  await clock.advance(5000)
  assert.equal(await first, null)
  assert.equal(await request().get('/a', PAGE), null)
})

test('next build opens no store', async (t) => {
  setVariable(t, 'NEXT_PHASE', 'phase-production-build')
  const warnings = warningsOf(t)
  const store = t.mock.fn(() => openStore(t))
  const Handler = cacheHandler(store)
  await render(new Handler({ serverDistDir: 'not/written/yet' }), '/a', page('a'))
  await Handler.get('key', [])
  await Handler.set('key', Promise.resolve(result('built')))
  await Handler.updateTags(['a'])
  assert.equal(store.mock.callCount(), 0)
  assert.match(warnings().join(), /next build runs without a cache: .*ENOENT/)
})

test('a revalidation with a profile makes pages, fetches and results stale on every instance, until they are stored again', async (t) => {
  const db = await openStore(t)
  const [one, other, functions] = [server(t, () => db), server(t, () => db), cacheHandler(() => db)]
  const data = { ...FETCH, tags: ['tag'] }
  const states = async () => [
    await stateOf(other(), '/a'),
    await stateOf(other(), 'url', data),
    (await functions.get('key', []))?.revalidate,
  ]
  async function renderAll(): Promise<void> {
    await render(one(), '/a', page('tag', 'second'))
    await render(one(), 'url', FETCH, data)
    await functions.get('key', [])
    await functions.set('key', Promise.resolve(result('a')))
    assert.deepEqual(await states(), ['fresh', 'fresh', 900])
  }
  for (const expire of [
    () => one().revalidateTag('tag'),
    () => one().revalidateTag('tag', { expire: 0 }),
    () => db.cache('next').invalidate({ tags: ['tag'] }),
  ]) {
    await renderAll()
    await one().revalidateTag([...manyTags(600), 'tag'], { expire: 3600 })
    assert.deepEqual(await states(), ['stale', 'stale', -1])
    await expire()
    assert.deepEqual(await states(), ['miss', 'miss', undefined])
  }
  await renderAll()
  await Promise.all([one().revalidateTag('second'), one().revalidateTag('tag', {})])
  assert.deepEqual(await states(), ['miss', 'stale', -1], 'one round has both kinds')
  await one().revalidateTag('tag', { expire: 0.05 })
  await until('the profile has expired', async () => (await states())[1] === 'miss')
})

test("a result of 'use cache' is served until it expires, also after its refresh has failed", async (t) => {
  const db = await openStore(t)
  const functions = cacheHandler(() => db)
  await functions.get('key', [])
  await functions.set('key', Promise.resolve({ ...result('old'), revalidate: 1, expire: 60 }))
  let nowMs = performance.now() + 2000
  t.mock.method(performance, 'now', () => nowMs)
  await functions.set('key', Promise.reject(new Error('the source is down')))
  const due = await functions.get('key', [])
  assert.deepEqual([due?.revalidate, due && (await text(due.value))], [1, 'old'])
  nowMs += 60_000
  assert.equal(await functions.get('key', []), undefined)
})

test('a stale page that Next.js stores again after a failed render has its own tags', async (t) => {
  const db = await openStore(t)
  const request = server(t, () => db)
  await render(request(), '/a', page('a'))
  await request().revalidateTag('a', {})
  const failing = request()
  await failing.set('/a', (await failing.get('/a', PAGE))!.value as object, PAGE)
  assert.deepEqual((await request().get('/a', PAGE))?.value, page('a'))
})

test('a failed render does not put the old page back over the successful one of another instance', async (t) => {
  const db = await openStore(t)
  const request = server(t, () => db)
  await render(request(), '/a', page('old'))
  await request().revalidateTag('old', {})
  const [succeeding, failing] = [request(), request()]
  await succeeding.get('/a', PAGE)
  const stale = await failing.get('/a', PAGE)
  await succeeding.set('/a', page('new'), PAGE)
  await failing.set('/a', stale!.value as object, PAGE)
  assert.deepEqual((await request().get('/a', PAGE))?.value, page('new'))
})

test('visitors get the old page during res.revalidate(), whose render is dropped after another revalidation', async (t) => {
  const db = await openStore(t)
  const request = server(t, () => db)
  const onDemand = () => request({ 'x-prerender-revalidate': 'secret' })
  for (const overtake of [
    () => render(onDemand(), '/a', page('second')),
    () => request().revalidateTag('first'),
  ]) {
    await render(request(), '/a', page('old'))
    const first = onDemand()
    await first.get('/a', PAGE)
    assert.deepEqual((await request().get('/a', PAGE))?.value, page('old'))
    await overtake()
    await first.set('/a', page('first'), PAGE)
    assert.equal(await request().get('/a', PAGE), null)
  }
})

test('the props of a page come back as the browser gets them', async (t) => {
  const db = await openStore(t)
  const request = server(t, () => db)
  const value = { kind: 'PAGES', html: 'é', pageData: new Proxy({ link: new URL('http://a.test/') }, {}) }
  await render(request(), '/a', value)
  assert.deepEqual((await request().get('/a', PAGE))?.value, {
    ...value,
    pageData: { link: 'http://a.test/' },
  })
})

test('a page and a fetch of 2 MB of text are cached, and one warning names each that does not fit', async (t) => {
  const warnings = warningsOf(t)
  const db = await openStore(t)
  const request = server(t, () => db)
  const words = Array.from({ length: 4096 }, () => randomBytes(3).toString('hex'))
  const html = Array.from(new Uint16Array(randomBytes(600_000).buffer), (at) => words[at % 4096]).join(' ')
  const long = { ...page('a'), html: `${html} — ${html}`, rscData: Buffer.from(html) }
  await render(request(), '/long', long)
  await render(request(), 'url', fetched(html), FETCH)
  assert.deepEqual((await request().get('/long', PAGE))?.value, long)
  assert.deepEqual((await request().get('url', FETCH))?.value, fetched(html))
  assert.deepEqual(warnings(), [])
  const sizes = (await db.cache('next').keys()).map(
    async (key) => (await db.cache<Buffer>('next').get(key))!.length,
  )
  for (const bytes of await Promise.all(sizes)) assert.ok(bytes < 800_000, `${bytes} bytes leave no margin`)

  const noise = randomBytes(1_100_000)
  for (let count = 0; count < 2; count++) {
    await render(request(), '/long', { ...page('a'), rscData: noise })
    await render(request(), 'url', fetched(noise), FETCH)
  }
  await render(request(), '/huge', { ...page('a'), rscData: Buffer.alloc(2 ** 26) })
  assert.equal(await request().get('/long', PAGE), null)
  assert.equal(warnings().length, 3)
  assert.match(warnings()[0]!, /the page "\/long": its \d+ compressed bytes exceed limits\.valueBytes/)
  assert.match(warnings()[1]!, /the fetch of http:\/\/source.test\/menu: /)
  assert.match(warnings()[2]!, /"\/huge": it exceeds 64 MiB/)
})

test('an item that cannot be read is a miss, and is replaced', async (t) => {
  const warnings = warningsOf(t)
  const db = await openStore(t)
  const request = server(t, () => db)
  await render(request(), '/a', page('a'))
  const [key] = await db.cache('next').keys()
  await db.cache('next').set(key!, Uint8Array.of(0xff, 99))
  await render(request(), '/a', page('b'))
  assert.deepEqual((await request().get('/a', PAGE))?.value, page('b'))
  assert.match(warnings().join(), /deserialize/)
})

test('bad arguments are refused at once', async (t) => {
  const db = await openStore(t)
  assert.throws(() => cacheHandler(db as never), { code: 'INVALID_ARGUMENT', message: /store.*a function/ })
  assert.throws(() => cacheHandler(() => db, { cache: '' }), { message: /cache/ })
  assert.throws(() => cacheHandler(() => db, { prefix: 'a/' } as never), { code: 'INVALID_OPTION' })
})
