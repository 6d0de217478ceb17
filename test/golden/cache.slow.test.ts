/** The items, invalidations and tickets of an earlier node's caches still hold. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../support/until.ts'
import { ITEMS } from './cache-workload.ts'
import { reopen } from './reopen.ts'

const PLUGINS = { cache: true }
const KEYS = [...Object.keys(ITEMS), 'expiring', 'tagged'].toSorted()

for (const part of ['snapshot', 'log'] as const) {
  test(`the valid items of the ${part} are served, and found by their tags`, async (t) => {
    const db = await reopen(t, 'cache', PLUGINS, 1000)
    const cache = db.cache(part)
    assert.equal(await cache.get('invalidated'), undefined)
    assert.equal(await db.cache(`cleared-${part}`).get('cleared'), undefined)
    assert.deepEqual((await cache.keys()).toSorted(), KEYS)
    for (const [key, value] of Object.entries(ITEMS)) assert.deepEqual(await cache.get(key), value)
    await cache.invalidate({ tags: ['valid'] })
    assert.equal(await cache.get('tagged'), undefined)
  })

  test(`the invalidations of the ${part} refuse earlier loads and a cancelled set`, async (t) => {
    const db = await reopen(t, 'cache', PLUGINS, 1000)
    const cache = db.cache(part)
    const ticket = (await db.get<string>(`ticket/${part}`))!
    assert.equal(await cache.set('deleted', 2, { ticket }), false)
    assert.equal(await cache.set('new', 2, { ticket, tags: ['invalid'] }), false)
    assert.equal(await db.cache(`cleared-${part}`).set('new', 2, { ticket }), false)
    const cancelled = await db.caches.set({ name: part, key: 'deleted', value: 2, writeId: 'cancelled' })
    assert.equal(cancelled.stored, false)
    assert.equal(await cache.set('new', 2, { ticket }), true)
  })
}

test('expired and invalidated items are removed', async (t) => {
  const db = await reopen(t, 'cache', PLUGINS, 3_601_000)
  await until('both caches count only their valid items', async () => {
    const { caches } = await db.caches.list()
    return caches.filter(({ items }) => items === KEYS.length - 1).length === 2
  })
  for (const part of ['snapshot', 'log']) assert.equal(await db.cache(part).get('expiring'), undefined)
})

test('a retired cache comes back without its items', async (t) => {
  const cache = (await reopen(t, 'cache-retired', PLUGINS, 1000)).cache('pages')
  await until('an item is served', async () => (await cache.set('new', 1)) && (await cache.get('new')) === 1)
  assert.deepEqual(await cache.keys(), ['new'])
})
