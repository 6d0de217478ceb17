// Two instances of one production build of Next.js, with the cache handler of docs/guides/cache.md.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import { type NextServer, startNext } from './next-server.ts'

export const CACHE_BYTES = 2 * 1024 * 1024
/** Random, so that a page takes at least 150 kB however it is compressed. */
const LARGE_TEXT = randomBytes(150_000).toString('base64')

/** The number of the load whose result the page shows. */
async function shown(server: NextServer, path: string): Promise<string> {
  const response = await fetch(server.url + path)
  const html = await response.text()
  assert.equal(response.status, 200, `${path}: ${html}`)
  return /<main>(\w+)/.exec(html)?.[1] ?? assert.fail(html)
}

async function assertPrefetched(server: NextServer, path: string): Promise<void> {
  const headers = { rsc: '1', 'next-router-prefetch': '1', 'next-router-segment-prefetch': '/_tree' }
  const prefetch = await fetch(server.url + path, { headers })
  assert.equal(prefetch.headers.get('x-nextjs-cache'), 'HIT')
  assert.match(await prefetch.text(), /products/)
}

async function post(server: NextServer, route: string, body: object): Promise<unknown> {
  const response = await fetch(`${server.url}/api/${route}`, { method: 'POST', body: JSON.stringify(body) })
  assert.equal(response.status, 200)
  return response.json()
}

/** Next.js answers before it has revalidated. The next read of that instance waits for it. */
async function revalidate(server: NextServer, what: { tag: string } | { path: string }): Promise<void> {
  await post(server, 'revalidate', what)
  await shown(server, '/posts/other')
}

/** @param project the directory of the application, which has been built. */
export function testNextCache(project: () => string): void {
  const loads = new Map<string, number>()
  const slowLoad = Promise.withResolvers<void>()
  const origin = createServer((request, response) => {
    const name = request.url!.slice(1)
    loads.set(name, (loads.get(name) ?? 0) + 1)
    const text = `${loads.get(name)} ${name.startsWith('large') ? LARGE_TEXT : ''}`
    if (name === 'slow') void slowLoad.promise.then(() => response.end(text))
    else response.end(text)
  })
  const servers: NextServer[] = []
  let owner: NextServer
  let other: NextServer
  let db: Awaited<ReturnType<typeof connect>>
  const dataDir = (): string => join(project(), '../cache.data')

  async function start(env: NodeJS.ProcessEnv = {}): Promise<NextServer> {
    const ORIGIN = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`
    servers.push(await startNext(project(), { ORIGIN, DATA_DIR: dataDir(), ...env }))
    return servers.at(-1)!
  }

  const assertBothShow = async (path: string, load: string): Promise<void> =>
    assert.deepEqual([await shown(other, path), await shown(owner, path)], [load, load])

  before(async () => {
    await once(origin.listen(0, '127.0.0.1'), 'listening')
    for (let count = 0; count < 2; count++) {
      const { url } = await start()
      const state = async () =>
        (await fetch(`${url}/posts/other`, { method: 'HEAD' })).headers.get('x-nextjs-cache')
      await until('the instance has opened the store', async () => (await state()) === 'HIT')
    }
    ;[owner, other] = servers as [NextServer, NextServer]
    db = await connect(dataDir(), { timeoutMs: 60_000 })
  })

  after(async () => {
    await Promise.all(servers.map((server) => server.stop('SIGKILL')))
    origin.close().closeAllConnections()
    await db.close()
  })

  test('a page is served as built, and rendered once for both after revalidateTag and revalidatePath', async () => {
    const path = '/products/prerendered'
    await assertBothShow(path, 'built')
    await assertPrefetched(owner, path)
    await revalidate(owner, { tag: 'prerendered' })
    await assertBothShow(path, '1')
    await revalidate(owner, { path })
    await assertBothShow(path, '2')
    await assertPrefetched(owner, path)
  })

  for (const [what, path, tag, prefix] of [
    ["'use cache' in a dynamic page", '/live', 'live', 'function/'],
    ['fetch()', '/api/fetched', 'fetched', 'data/'],
  ] as const) {
    test(`${what} is shared, and revalidated by its tag and its path`, async () => {
      const cachedItems = async (): Promise<number> => (await db.cache('next').keys({ prefix })).length
      const itemsBefore = await cachedItems()
      assert.equal(await shown(other, path), '1')
      // Next.js stores these results after it has answered.
      await until('the result is stored', async () => (await cachedItems()) > itemsBefore)
      assert.equal(await shown(owner, path), '1')
      await revalidate(owner, { tag })
      assert.equal(await shown(other, path), '2')
      await revalidate(other, { path })
      assert.equal(await shown(owner, path), '3')
    })
  }

  test('a page is regenerated in the background when its time is over', async () => {
    assert.equal(await shown(owner, '/posts/timed'), '1')
    assert.equal(await shown(other, '/posts/timed'), '1')
    await until('the page is regenerated', async () => (await shown(other, '/posts/timed')) !== '1')
    assert.notEqual(await shown(owner, '/posts/timed'), '1')
  })

  test('res.revalidate() replaces a page for both', async () => {
    for (const { url } of servers)
      assert.equal((await fetch(`${url}/posts/late`, { method: 'HEAD' })).status, 404)
    await post(other, 'regenerate', { path: '/posts/late' })
    await assertBothShow('/posts/late', '1')
    await post(owner, 'regenerate', { path: '/posts/late' })
    await assertBothShow('/posts/late', '2')
  })

  test('a fallback page is shown until the browser has asked for the data', async () => {
    await assertBothShow('/drafts/draft', 'fallback')
    const build = readFileSync(join(project(), '.next/BUILD_ID'), 'utf8')
    await (await fetch(`${owner.url}/_next/data/${build}/drafts/draft.json`)).json()
    await assertBothShow('/drafts/draft', '1')
  })

  test('a render that began before a revalidation is not stored', async () => {
    const early = shown(other, '/products/slow')
    await until('the render has read its data', () => loads.has('slow'))
    await revalidate(owner, { tag: 'slow' })
    slowLoad.resolve()
    assert.equal(await early, '1')
    await assertBothShow('/products/slow', '2')
  })

  test('a crawl stays within the budget, and evicted pages do not fall back to the build', async () => {
    // This is over twice the budget.
    for (let page = 0; page < 30; page++)
      assert.equal(await shown(servers[page % 2]!, `/products/large${page}`), '1')
    const { bytes } = await db.caches.list()
    assert.ok(bytes > CACHE_BYTES / 2 && bytes <= CACHE_BYTES, `${bytes} bytes`)
    await assertBothShow('/products/prerendered', '3')
    await assertBothShow('/posts/late', '3')
    await assertBothShow('/products/large29', '1')
    await revalidate(owner, { tag: 'large29' })
    await assertBothShow('/products/large29', '2')
  })

  test('when the owner of the store is killed, the other instance answers, revalidates, and keeps the cache', async () => {
    await assertBothShow('/products/kept', '1')
    await assertBothShow('/products/changed', '1')
    await owner.stop('SIGKILL')
    await revalidate(other, { tag: 'changed' })
    assert.notEqual(await shown(other, '/products/changed'), '1')
    await until('the cached page is served again', async () => (await shown(other, '/products/kept')) === '1')
    assert.notEqual(await shown(other, '/products/changed'), '1')
  })

  test('an instance that cannot open the store renders its pages', async () => {
    const alone = await start({ DATA_DIR: '' })
    assert.deepEqual(
      [await shown(alone, '/products/alone'), await shown(alone, '/products/alone')],
      ['1', '2'],
    )
  })
}
