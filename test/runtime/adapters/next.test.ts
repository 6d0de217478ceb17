// The handler, called as Next.js calls it. test/system/packaging/next-cache.ts runs it in Next.js itself.
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import {
  type CachedResult,
  cacheHandler,
  type NextCacheHandler,
  type RequestCacheHandler,
} from '../../../runtime/adapters/next.ts'
import { open, type Store } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const PAGE = { kind: 'APP_PAGE' }
const FETCH = { kind: 'FETCH', tags: ['data'] }

const page = (...tags: string[]) => ({
  ...PAGE,
  rscData: Buffer.from('payload'),
  segmentData: new Map([['/_tree', Buffer.from('tree')]]),
  headers: { 'x-next-cache-tags': tags.join() },
})

const result = (value: string): CachedResult => ({
  value: new Blob([value]).stream(),
  tags: ['tag'],
  timestamp: performance.timeOrigin + performance.now(),
  stale: 300,
  revalidate: 900,
  expire: 0xfffffffe,
})

const manyTags = (length: number): string[] => Array.from({ length }, (_, at) => `tag${at}`)

async function openStore(t: TestContext): Promise<Store> {
  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins: { cache: true } })
  atEnd(t, () => db.close())
  return db
}

function setVariable(t: TestContext, name: string, value: string): void {
  process.env[name] = value
  t.after(() => delete process.env[name])
}

/** `.next/server` of a build that ended at a time, in seconds. */
function serverDirOf(t: TestContext, buildId: string, builtAt = 1000): string {
  const dir = mkdtempSync(join(tmpdir(), 'concord-next-'))
  t.after(() => rmSync(dir, { recursive: true }))
  writeFileSync(join(dir, 'BUILD_ID'), buildId)
  utimesSync(join(dir, 'BUILD_ID'), builtAt, builtAt)
  writeFileSync(
    join(dir, 'prerender-manifest.json'),
    '{ "notFoundRoutes": [], "preview": { "previewModeId": "secret" } }',
  )
  return join(dir, 'server')
}

/** A server of a build. The function that it returns begins a request. */
function server(
  t: TestContext,
  store: () => Store | Promise<Store>,
  buildId = 'build',
): (headers?: object) => RequestCacheHandler {
  const serverDistDir = serverDirOf(t, buildId)
  const Handler: NextCacheHandler = cacheHandler(store)
  return (headers = {}) => new Handler({ serverDistDir, _requestHeaders: headers })
}

async function render(
  request: RequestCacheHandler,
  key: string,
  value: object,
  context: object = PAGE,
): Promise<void> {
  await request.get(key, context)
  await request.set(key, value, context)
}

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

test('without its store it misses and warns once; a failed revalidation rejects, and is applied later', async (t) => {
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
  await assert.rejects(cutOff().revalidateTag('a'), /down/)
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[0]),
    ['Next.js cannot use the cache "next": Error: down'],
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
  const store = t.mock.fn(() => openStore(t))
  const Handler = cacheHandler(store)
  await render(new Handler({ serverDistDir: 'not/written/yet' }), '/a', page('a'))
  await Handler.get('key', [])
  await Handler.set('key', Promise.resolve(result('built')))
  await Handler.updateTags(['a'])
  assert.equal(store.mock.callCount(), 0)
})

test('bad arguments are refused at once', async (t) => {
  const db = await openStore(t)
  assert.throws(() => cacheHandler(db as never), { code: 'INVALID_ARGUMENT', message: /store.*a function/ })
  assert.throws(() => cacheHandler(() => db, { cache: '' }), { message: /cache/ })
  assert.throws(() => cacheHandler(() => db, { prefix: 'a/' } as never), { code: 'INVALID_OPTION' })
})
