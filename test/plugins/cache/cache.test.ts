// The calls of a cache on one node.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Cache } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'

const opened = async (t: TestContext, maxBytes = 2 ** 23) =>
  (await memoryNode(t, { plugins: { cache: { maxBytes } } })).cache('pages')

/** A `getOrSet` whose load has begun, and ends by `finish`. */
async function loading(cache: Cache, key = 'k') {
  const [begun, loaded] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()]
  const result = cache.getOrSet(key, () => (begun.resolve(), loaded.promise), { tags: ['tag'] })
  await begun.promise
  return { finish: (value: unknown) => (loaded.resolve(value), result) }
}

test('any string is a key and a tag', async (t) => {
  const cache = await opened(t)
  const long = '😀'.repeat(5000)
  const keys = [
    '',
    '\0',
    '\ud800',
    '\udc00',
    '\uffffd800',
    '__proto__',
    'a',
    'a/',
    'a\nb',
    '語'.repeat(223),
    `x${long}1`,
    `x${long}2`,
  ]
  for (const [at, key] of keys.entries()) assert.equal(await cache.set(key, at, { tags: [key] }), true)
  assert.deepEqual((await cache.keys()).sort(), keys.toSorted())
  assert.deepEqual(await cache.keys({ prefix: `x${long}2` }), [`x${long}2`])
  for (const [at, key] of keys.entries()) {
    assert.equal(await cache.get(key), at)
    await cache.invalidate({ tags: [key] })
    assert.equal(await cache.get(key), undefined)
  }
})

test('a value that is too large is not cached, and the earlier one is gone', async (t) => {
  const cache = await opened(t)
  for (const bytes of [2 ** 20, 5 * 2 ** 20, 17 * 2 ** 20]) {
    await cache.set('k', 'earlier')
    assert.equal(await cache.set('k', Buffer.alloc(bytes)), false)
    assert.equal(await cache.get('k'), undefined)
    assert.equal((await cache.getOrSet('k', () => Buffer.alloc(bytes))).length, bytes)
  }
})

test('a value that fits the budget only without its records removes the earlier one', async (t) => {
  const cache = await opened(t, 65_536)
  await Promise.all([cache.set('k', 'earlier'), cache.set('other', 1)])
  assert.equal(await cache.set('k', 'x'.repeat(32_700)), false)
  assert.deepEqual([await cache.get('k'), await cache.keys()], [undefined, ['other']])
})

test('concurrent calls share one load, get copies of its value, and do not cache its error', async (t) => {
  const cache = await opened(t)
  await assert.rejects(
    cache.getOrSet('k', () => Promise.reject(new Error('no source'))),
    /no source/,
  )
  const first = await loading(cache)
  const others = Array.from({ length: 20 }, () => cache.getOrSet('k', () => assert.fail(), { tags: ['tag'] }))
  await cache.delete('unrelated')
  const value = {
    z: Buffer.from('page'),
    a: new Uint8Array(2),
    parts: new Map([
      ['z', Buffer.alloc(5000)],
      ['a', new Uint8Array(1)],
    ]),
  }
  const all = await Promise.all([first.finish(value), ...others])
  assert.equal(new Set(all).size, 21)
  for (const each of [...all, await cache.get('k')]) assert.deepEqual(each, value)
})

const INVALIDATIONS: Record<string, (cache: Cache) => Promise<unknown>> = {
  delete: (cache) => cache.delete('k'),
  invalidate: (cache) => cache.invalidate({ tags: ['tag'] }),
  clear: (cache) => cache.clear(),
  'a set without room': (cache) => cache.set('k', 'x'.repeat(32_700)),
  'a delete that is forgotten since': (cache) =>
    Promise.all(['k', ...Array(100).keys()].map((key) => cache.delete(String(key)))),
}

for (const [name, invalidate] of Object.entries(INVALIDATIONS))
  test(`a load that began before ${name} is neither stored nor shared`, async (t) => {
    const cache = await opened(t, 65_536)
    const old = await loading(cache)
    await invalidate(cache)
    const later = await loading(cache)
    assert.equal(await old.finish('old'), 'old')
    assert.equal(await cache.get('k'), undefined)
    assert.equal(await later.finish('new'), 'new')
    assert.equal(await cache.get('k'), 'new')
  })

test('a load does not replace a value that was set meanwhile', async (t) => {
  const cache = await opened(t)
  const old = await loading(cache)
  await cache.set('k', null)
  await old.finish('old')
  assert.equal(await cache.getOrSet('k', () => assert.fail()), null)
})

test('an aborted caller leaves the load to the others', async (t) => {
  const cache = await opened(t)
  const controller = new AbortController()
  const load = () => (controller.abort(), 'value')
  const calls = [cache.getOrSet('k', load, { signal: controller.signal }), cache.getOrSet('k', () => 'other')]
  await assert.rejects(calls[0]!, { name: 'AbortError' })
  assert.equal(await calls[1], 'value')
  assert.equal(await cache.get('k'), 'value')
})

test('the tags of a read also apply to an item without them', async (t) => {
  const cache = await opened(t, 65_536)
  await cache.set('k', 1)
  await Promise.all(Array.from({ length: 100 }, (_, at) => cache.delete(`other${at}`)))
  assert.equal(await cache.get('k', { tags: ['path'] }), 1)
  await cache.invalidate({ tags: ['path'] })
  assert.deepEqual([await cache.get('k', { tags: ['path'] }), await cache.get('k')], [undefined, 1])
})

test('a set that arrives after the delete that gave it up is not stored', async (t) => {
  const { caches } = await memoryNode(t, { plugins: { cache: true } })
  const item = { name: 'pages', key: 'k', writeId: 'lost' }
  await caches.delete(item)
  assert.deepEqual(await caches.set({ ...item, value: 1 }), { stored: false })
})

test('bad input is named', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true } })
  const cache = db.cache('pages')
  const calls: [Promise<unknown>, RegExp][] = [
    [cache.get(7 as never), /key: found 7, expected a string/],
    [cache.set('k', 1, 60 as never), /options: found 60/],
    [cache.set('k', 1, { ttl: 0 }), /ttl: found 0/],
    [cache.set('k', 1, { tag: 'a' } as never), /found "tag".*tags/],
    [cache.set('k', 1, { tags: 'a' as never }), /cache\.set: tags: found "a"/],
    [
      cache.getOrSet('k', () => 1, { ttlMs: 5 } as never),
      /cache\.getOrSet: found "ttlMs".*"ttl", in seconds/,
    ],
    [cache.clear({ key: 'k' } as never), /cache\.clear: key: found "k".*delete\(key\)/],
    [cache.clear({ tags: ['a'] } as never), /cache\.clear: tags: .*invalidate/],
    [cache.clear({ prefix: 'a' } as never), /cache\.clear: found "prefix"/],
    [db.cache('a', { tll: 1 } as never).get('k'), /db\.cache: found "tll"/],
    [db.cache('a', { ttl: 0 }).get('k'), /ttl of db\.cache: found 0/],
    [db.cache('a', { onError: 1 as never }).get('k'), /onError: found 1/],
    [db.cache('a', { onTooLarge: 1 as never }).get('k'), /onTooLarge: found 1.*a function/],
    [cache.set('k', new URL('file:///')), /URL/],
    [cache.getOrSet('k', 1 as never), /load: found 1/],
    [cache.getOrSet('k', () => 1, { ttl: -1 }), /ttl: found -1/],
    [cache.invalidate({} as never), /tags: found undefined/],
    [db.cache('a\nb').clear(), /name: .*no control character/],
  ]
  await Promise.all(calls.map(([call, message]) => assert.rejects(call, message)))
})

test('onTooLarge gets the key of a value that exceeds half of the budget or the limit, and its error fails no call', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: { maxBytes: 2 ** 18 } } })
  const keys: string[] = []
  const onTooLarge = (key: string): never => {
    keys.push(key)
    throw new Error('from the callback')
  }
  const cache = db.cache('a', { onTooLarge })
  assert.equal(await cache.set('small', 'x'), true)
  assert.equal(await cache.set('budget \ud800', 'x'.repeat(2 ** 17)), false)
  assert.equal(await cache.set('limit', 'x'.repeat(2 ** 21)), false)
  assert.deepEqual(keys, ['budget \ud800', 'limit'])
})
