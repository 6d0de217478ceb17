// A store with the autopilot that has filled its memory quota stops, and empty instances follow it.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'

import type { Concord, Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const MiB = 1024 * 1024
const FULL = { code: 'MEMORY_FULL' }

interface Stopped {
  readonly cluster: TestCluster
  readonly keys: number
  /** Of a backup that the full store has made on schedule. */
  readonly name: string
}

async function untilFull(write: (at: number) => Promise<unknown>): Promise<void> {
  await assert.rejects(async () => {
    for (let at = 0; ; at++) await write(at)
  }, FULL)
}

/** The container has room for this much data, which is twice the default quota. */
function useContainer(t: TestContext, dataMiB: number): void {
  // Of two mocks of one method, the first would stay after the test.
  t.mock.restoreAll()
  t.mock.method(process, 'constrainedMemory', () => 4 * dataMiB * MiB)
}

/** Fills the quota, and then most of what a plugin may store beyond it. */
async function stopFull(t: TestContext, limits: Config['limits'] = {}): Promise<Stopped> {
  const place = memoryPlace()
  const backup = { place: () => place, schedule: '* * * * *' }
  const plugins = { autopilot: true, coordination: true, backup }
  const cluster = await testCluster({ nodes: 0, discovery: { expect: 1 }, config: { plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.start('old', {}, { limits })
  for (const size of [100_000, 1000]) await untilFull((at) => db.put(`${size}/${at}`, 'x'.repeat(size)))
  for (let at = 0; at < 200; at++) await db.limit(`${at}`.padEnd(500), { limit: 5, window: 86_400 })
  const { keys, memory } = await db.status()
  assert.ok(memory.usedBytes > 1.02 * memory.quotaBytes)
  let name: string | undefined
  await cluster.until(async () => {
    name = (await db.backup.list()).find((info) => info.keys === keys)?.name
    return name !== undefined
  })
  await db.put('1000/0', 'last')
  await cluster.stop('old')
  cluster.remove('old')
  return { cluster, keys, name: name! }
}

/** Rejects with the reason if the restore fails. */
async function found(cluster: TestCluster, name: string, limits: Config['limits'] = {}): Promise<Concord> {
  const { db } = await cluster.start(name, {}, { limits })
  await cluster.until(async () => {
    const { ready, waitsFor } = await db.status()
    if (waitsFor?.includes('to be restored:') === true) throw new Error(waitsFor)
    return ready
  })
  return db
}

test('a full store makes its backups, and returns under a lower quota, which refuses writes and restores', async (t) => {
  const { cluster, keys, name } = await stopFull(t, { memoryBytes: 4 * MiB })
  const db = await found(cluster, 'new', { memoryBytes: 2 * MiB })
  assert.deepEqual([(await db.status()).keys, await db.get('1000/0')], [keys, 'last'])
  await assert.rejects(db.put('more', 1), FULL)
  await db.delete('100000/0')
  await assert.rejects(db.backup.restore({ name }), FULL)
})

test('a store that has filled its container returns in an equal one, and not in a smaller one', async (t) => {
  useContainer(t, 4)
  const { cluster, keys } = await stopFull(t, { memoryBytes: 4 * MiB })
  useContainer(t, 3)
  await assert.rejects(found(cluster, 'small'), /memory quota exceeded/)
  cluster.remove('small')
  useContainer(t, 4)
  assert.equal((await (await found(cluster, 'equal')).status()).keys, keys)
})
