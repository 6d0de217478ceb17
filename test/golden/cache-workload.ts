/** The calls with which `cache/` and `cache-retired/` were written. README.md describes how. */
import type { Concord, Value } from '../../runtime/index.ts'
import { until } from '../support/until.ts'

export type Part = 'snapshot' | 'log'

/** Values by their keys, one for each way in which an item is stored. */
export const ITEMS: Readonly<Record<string, Value>> = {
  small: { at: new Date(0) },
  large: 'x'.repeat(5000),
  bytes: [Buffer.from('buffer'), new Uint8Array([1, 2])],
  ['long key '.repeat(30)]: 'hashed',
}

/** Fills the cache named `part`. The key `ticket/PART` has a ticket from before its invalidations. */
export async function writePart(db: Concord, part: Part): Promise<void> {
  const cache = db.cache(part)
  for (const key of ['many', 'deleted']) await cache.set(key, 1)
  await db.caches.deleteMany({ name: part, keys: ['many'] })
  await db.put(`ticket/${part}`, (await cache.lookup('any')).ticket)
  for (const [key, value] of Object.entries(ITEMS)) await cache.set(key, value)
  await cache.set('expiring', 1, { ttl: 3600 })
  await cache.getOrSet('tagged', () => 'loaded', { tags: ['valid'] })
  await db.caches.delete({ name: part, key: 'deleted', writeId: 'cancelled' })
  await cache.set('invalidated', 1, { tags: ['invalid'] })
  await db.cache(`cleared-${part}`).set('cleared', 1)
}

/** Begins two sweeps, which the node finishes within a second. */
export async function beginSweeps(db: Concord, part: Part): Promise<void> {
  await db.cache(part).invalidate({ tags: ['invalid'] })
  await db.cache(`cleared-${part}`).clear()
}

/** Stores an item, and retires the slice. The node marks the caches as outdated within a second. */
export async function setAndRetire(db: Concord, part: Part): Promise<void> {
  const cache = db.cache('pages')
  await until(
    'the item is served',
    async () => (await cache.set(part, 'old')) && (await cache.get(part)) === 'old',
  )
  await db.cluster.retire('cache')
}
