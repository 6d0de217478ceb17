// A restore into an empty store frees its staged parts as it reads them, and gets them back if it is refused.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'

import type { Concord } from '../../../runtime/index.ts'
import { collect } from '../../support/garbage.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const MiB = 1024 * 1024
const LONG = { timeoutMs: 120_000 }

async function fill(db: Concord, sizeMiB: number): Promise<void> {
  for (let at = 0; at < sizeMiB; at++)
    await db.putMany(
      Array.from({ length: 64 }, (_, i) => ({ key: `k/${at}/${i}`, value: randomBytes(MiB / 64) })),
    )
}

/** The second collection waits until the buffers of the first are freed. */
async function liveBufferBytes(): Promise<number> {
  await collect()
  await collect()
  return process.memoryUsage().arrayBuffers
}

test('a restore at founding holds little more than the data', async (t) => {
  const sizeMiB = 40
  /** For the newest entries of the log, and the buffers of a node. */
  const spareMiB = 60
  const plugins = { autopilot: true, backup: { dir: await temporary(t), level: 1 } }
  const cluster = await localCluster(t, ['a'], { plugins, ...LONG, pluginTimeoutMs: 120_000 })
  const first = await cluster.start('a')
  await fill(first, sizeMiB)
  await first.close()
  cluster.wipe('a')
  const limitBytes = (await liveBufferBytes()) + (sizeMiB + spareMiB) * MiB
  const second = await cluster.start('a')
  const isRestored = async (): Promise<boolean> => {
    if (process.memoryUsage().arrayBuffers > limitBytes) assert.ok((await liveBufferBytes()) < limitBytes)
    return (await second.status()).ready
  }
  await until('the backup is restored', isRestored, LONG.timeoutMs)
  assert.equal((await second.status()).keys, sizeMiB * 64)
})

test('a restore into an empty store that is refused at its last key changes nothing, also after a restart', async (t) => {
  const plugins = { backup: { dir: await temporary(t), level: 1 }, query: true }
  const cluster = await localCluster(t, ['a', 'b'], { plugins, ...LONG })
  const source = await cluster.start('a', { cluster: null })
  await fill(source, 6)
  for (const key of ['user/1', 'user/2']) await source.put(key, { email: 'same' })
  const { name } = await source.backup.create()
  let db = await cluster.start('b', { cluster: null })
  await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email', unique: true })

  // Read the hash throughout: members compare it by index, so it must not change while the parts are taken out.
  const hashes = new Map<number, string>()
  const refused = assert.rejects(db.backup.restore({ name }), { code: 'NOT_UNIQUE' })
  while ((await Promise.race([refused, nextTurn('runs')])) === 'runs') {
    const { index, hash } = (await db.status()).stateHash
    assert.equal(hash, hashes.get(index) ?? hash)
    hashes.set(index, hash)
  }
  const { revision, keys } = await db.status()
  assert.equal(keys, 0)
  // Each part was written once, and was there to be deleted.
  assert.ok(revision >= 2 * 24, `revision ${revision}`)
  await db.close()
  db = await cluster.start('b', { cluster: null })
  assert.equal((await db.status()).revision, revision)

  await db.indexes.drop({ name: 'email' })
  assert.equal((await db.backup.restore({ name })).restored, 6 * 64 + 2)
  assert.deepEqual(await db.get('k/5/63'), await source.get('k/5/63'))
})
