// The contracts of watches, mirrors, locks and catching up, on an old, busy store.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store } from '../../../runtime/index.ts'
import {
  AGED,
  RETAIN_BYTES,
  SESSIONS,
  addHistory,
  ageDirectory,
  agedCluster,
  writeSteadily,
} from '../../support/aged-store.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { mirrorTests } from './mirrors.ts'
import { changesOf } from './reads.ts'
import { selectionTests } from './selections.ts'
import { MAIN_SURFACES, type Surface, onEverySurface } from './surfaces.ts'

const aged = (surface: Surface): Surface => ({
  ...surface,
  name: `${surface.name}, aged`,
  async start(config, dir, end) {
    await ageDirectory(dir)
    const started = await surface.start(config, dir, end)
    assert.equal(await started.direct.count({ prefix: 'aged/sessions/', consistency: 'eventual' }), 0)
    end(writeSteadily(started.direct))
    return started
  },
})

/** Whether over a third of the expired sessions have yet to be removed. */
const hasManySessions = async (db: Store): Promise<boolean> => (await db.status()).keys > SESSIONS / 3

// Each contract gets a store of its own, so that it begins while the sessions are being removed.
for (const tests of [selectionTests, mirrorTests, lockTests, historyTests])
  onEverySurface(AGED, tests, MAIN_SURFACES.map(aged))

const keysOf = (found: readonly { readonly key: string }[]): string[] => found.map(({ key }) => key)

test('after a long stop, no member makes a range read or a lock wait for the expiry of other keys', async (t) => {
  const cluster = await agedCluster(t, async (db) => {
    await db.put('flags/on', true)
    await db.put('flags/over', true, { ttl: 3000 })
    await db.lock('job', { ttl: 3000 })
  })
  const prefix = 'flags/'
  for (const { db } of cluster.nodes) {
    const mirror = await db.mirror({ prefix })
    const found = {
      mirror: [...mirror.keys()],
      entries: keysOf(await db.entries({ prefix }).toArray()),
      range: keysOf(await db.query({ range: ['b', 'g'] }).toArray()),
      snapshot: keysOf(await changesOf(db, { prefix, snapshot: true }, 1)),
      listed: keysOf(await changesOf(db, { keys: ['absent', 'flags/on', 'flags/over'], snapshot: true }, 1)),
    }
    await mirror.close()
    for (const [read, keys] of Object.entries(found)) assert.deepEqual(keys, ['flags/on'], read)
    assert.equal(await db.count({ range: ['a', 'aged/r'] }), 1)
    await assert.rejects(db.watch({ after: 2 ** 40 }).next(), { code: 'REVISION_UNKNOWN' })
    await db.lock('job', { ttl: 60, waitMs: 0 }, () => {})
    assert.ok(await hasManySessions(db))
  }
})

test('snapshots that wait for the expiry of their keys do not hold up the snapshot of other keys', async (t) => {
  const cluster = await agedCluster(t, (db) => db.put('flags/on', true))
  const { db } = await cluster.leader()
  // A node reads only four snapshots at a time.
  const waiting = Array.from({ length: 4 }, () =>
    db.watch({ prefix: 'aged/sessions/', snapshot: true, timeoutMs: 600_000 }),
  )
  const begun = Promise.allSettled(waiting.map((watch) => watch.next()))
  assert.deepEqual(keysOf(await changesOf(db, { prefix: 'flags/', snapshot: true }, 1)), ['flags/on'])
  assert.ok(await hasManySessions(db))
  for (const watch of waiting) await watch.return?.()
  await begun
})

test('a member that catches up by a snapshot keeps its full history', async (t) => {
  const cluster = await agedCluster(t)
  const { db, name: leader } = await cluster.leader()
  const behind = cluster.nodes.find(({ name }) => name !== leader)!
  const { revision } = await db.put('mode', 'before')
  await behind.db.get('mode')
  await cluster.stop(behind.name)
  await db.put('mode', 'missed')
  await addHistory(db, RETAIN_BYTES / 4)
  await db.cluster.snapshot()
  await cluster.start(behind.name)
  await db.put('mode', 'after')
  for (const node of cluster.nodes) {
    const changes = await changesOf(node.db, { key: 'mode', after: revision - 1 }, 3)
    assert.deepEqual(
      changes.map(({ value }) => value),
      ['before', 'missed', 'after'],
    )
    await assert.rejects(changesOf(node.db, { after: 0 }, 1), { code: 'COMPACTED' })
  }
})
