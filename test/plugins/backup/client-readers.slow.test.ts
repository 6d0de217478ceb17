// A client reads in pages, so its node cannot tell a slow loop from an idle one when a restore has replaced the state.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { ConcordError } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

ownTemporary()

const KEYS = 3000

/** Listings of 12 MB that were opened before a restore, and have not asked for a page in the minutes since. */
async function afterRestore(t: TestContext) {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const place = memoryPlace()
  const node = await fileNode(t, dir, {
    limits: { memoryBytes: 32 * 2 ** 20 },
    plugins: { backup: { place: () => place }, query: true },
  })
  const fill = async (keys: number): Promise<void> => {
    const value = Buffer.alloc(4000)
    for (let from = 0; from < keys; from += 100)
      await node.putMany(Array.from({ length: 100 }, (_, at) => ({ key: `k/${10_000 + from + at}`, value })))
  }
  await node.put('first', 1)
  const { name } = await node.backup.create()
  await fill(KEYS)
  const db = await clientOf(t, join(dir, 'data'))
  const listings = [db.entries(), db.query()]
  for (const listing of listings) await listing.next()
  await node.backup.restore({ name })
  const pass = async (minutes: number): Promise<void> => {
    for (let left = minutes; left > 0; left--) await clock.advance(60_000)
  }
  await pass(3)
  return { listings, fill, pass }
}

test("a client's slow loops keep the state from before a restore", async (t) => {
  const { listings } = await afterRestore(t)
  for (const listing of listings) assert.equal((await listing.toArray()).length, KEYS)
})

test("a client's idle listings lose the old state when the quota has no room for it", async (t) => {
  const { listings, fill, pass } = await afterRestore(t)
  await fill(2 * KEYS)
  await pass(1)
  for (const listing of listings) {
    await assert.rejects(listing.toArray(), ({ code, details }: ConcordError) => {
      assert.deepEqual([code, typeof details?.['cursor']], ['SNAPSHOT_TOO_OLD', 'string'])
      return true
    })
  }
})
