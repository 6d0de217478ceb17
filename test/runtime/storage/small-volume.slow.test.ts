// H37: on a real volume that its own Raft log has filled, a node frees that log and accepts writes again.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { suite, test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'
import { localCluster, makeLeader } from '../../support/local-cluster.ts'
import { canMount, mounted } from '../../support/mount.ts'
import { fileNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const HISTORY = { plugins: { 'event-stream': true } }

/** Overwrites one key, and waits whenever the volume is full. */
async function overwrite(db: Concord, kib: number, times: number, key = 'page'): Promise<void> {
  const put = (): Promise<unknown> =>
    db.put(key, 'x'.repeat(kib * 1024)).catch(({ code }) => assert.equal(code, 'STORAGE_FULL'))
  for (let n = 0; n < times; n++) await until('the store has room', put)
}

suite('a small volume', { skip: !canMount() && 'needs root and tmpfs', concurrency: true }, () => {
  for (const kib of [300, 400, 900]) {
    test(`writes of ${kib} KiB go on when only smaller ones would fit`, async (t) => {
      await overwrite(await fileNode(t, (await mounted(t, 16)).path), kib, 40_000 / kib)
    })
  }

  test('writes go on when the data has outgrown the ballast beside a long history', async (t) => {
    const db = await fileNode(t, (await mounted(t, 16)).path, HISTORY)
    await overwrite(db, 64, 300)
    for (let n = 0; n < 45; n++) await overwrite(db, 64, 1, `page:${n}`)
    await overwrite(db, 64, 300)
  })

  test('a flood of writes leaves a running snapshot its space', async (t) => {
    const db = await fileNode(t, (await mounted(t, 64)).path)
    const caller = async (first: number): Promise<void> => {
      for (let n = first; n < 1600; n += 16) await overwrite(db, 64, 1, `page:${n % 208}`)
    }
    await Promise.all(Array.from({ length: 16 }, (_, first) => caller(first)))
  })

  test('followers free their logs for the large writes of a leader that has space', async (t) => {
    const volumes = { b: await mounted(t, 16), c: await mounted(t, 16) }
    const cluster = await localCluster(t, ['a', 'b', 'c'], HISTORY)
    const [leader] = await Promise.all([
      cluster.start('a'),
      ...Object.entries(volumes).map(([name, { path }]) =>
        cluster.start(name, { storage: { dir: join(path, 'data') } }),
      ),
    ])
    await leader.ready(TIMEOUT_BY_CLOCK)
    await makeLeader(leader, 'a')
    await overwrite(leader, 900, 45)
  })

  for (const restarts of [false, true]) {
    test(`the log behind a snapshot is freed when the volume fills later; restarts: ${restarts}`, async (t) => {
      const volume = await mounted(t, 256)
      const config = { storage: { dir: join(volume.path, 'data'), segmentBytes: 2 ** 20 } }
      let db = await fileNode(t, volume.path, config)
      // The data is larger than the prepared segments, so filling them makes no snapshot due.
      for (let n = 0; n < 64; n++) await overwrite(db, 64, 3, `page:${n}`)
      await db.cluster.snapshot()
      if (restarts) {
        await db.close()
        db = await fileNode(t, volume.path, config)
      }
      volume.fill()
      await overwrite(db, 64, 100)
    })
  }
})
