// The preview of a restore counts a key whose expiry would change, even if its value stays the same.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

/** The TTL of each key before and after the backup. A key with one TTL is written only once. */
const TTLS: Readonly<Record<string, readonly (number | null)[]>> = {
  'becomes-permanent': [null, 600],
  'begins-to-expire': [600, null],
  'expires-earlier': [600, 900],
  'expires-later': [900, 600],
  'has-expired': [5, null],
  'is-gone': [5],
  'stays-expiring': [600],
  'stays-permanent': [null, null],
}

test('the preview of a restore compares the expiry of keys', async (t) => {
  const place = memoryPlace()
  const cluster = await testCluster({ nodes: 1, config: { plugins: { backup: { place: () => place } } } })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  for (const [key, [ttl]] of Object.entries(TTLS)) await db.put(key, 'same', { ttl })
  const { name } = await db.backup.create()
  for (const [key, [, ttl]] of Object.entries(TTLS)) if (ttl !== undefined) await db.put(key, 'same', { ttl })
  await cluster.advance(60_000)
  const preview = async (options: { prefix?: string; keepTtl?: boolean }): Promise<string> => {
    const { added, changed, removed } = await db.backup.restore({ name, dryRun: true, ...options })
    return `+${added} ~${changed} -${removed}`
  }

  const previews = []
  for (const prefix of Object.keys(TTLS)) previews.push(`${prefix} ${await preview({ prefix })}`)
  assert.deepEqual(previews, [
    'becomes-permanent +0 ~1 -0',
    'begins-to-expire +0 ~1 -0',
    'expires-earlier +0 ~1 -0',
    'expires-later +0 ~1 -0',
    'has-expired +0 ~0 -1',
    'is-gone +0 ~0 -0',
    'stays-expiring +0 ~0 -0',
    'stays-permanent +0 ~0 -0',
  ])
  assert.equal(await preview({}), '+0 ~4 -1')
  assert.equal(await preview({ keepTtl: true }), '+1 ~6 -0')
  await db.backup.restore({ name })
  assert.equal(await preview({}), '+0 ~0 -0')
})
