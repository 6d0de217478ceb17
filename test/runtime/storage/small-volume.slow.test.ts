// H37: on a real volume that its own Raft log has filled, a node frees that log and accepts writes again.

import assert from 'node:assert/strict'
import { suite, test, type TestContext } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { canMount } from '../../support/mount.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { Volume } from '../../system/chaos/volume.ts'

async function mounted(t: TestContext): Promise<Volume> {
  const volume = Volume.mount(await temporary(t), 16)
  assert.ok(volume instanceof Volume)
  atEnd(t, async () => volume.unmount())
  return volume
}

/** Overwrites one key, and waits whenever the volume is full. */
async function overwrite(db: Concord, kib: number, times: number): Promise<void> {
  const put = (): Promise<unknown> =>
    db.put('page', 'x'.repeat(kib * 1024)).catch(({ code }) => assert.equal(code, 'STORAGE_FULL'))
  for (let n = 0; n < times; n++) await until('the store has room', put)
}

suite('a volume of 16 MiB', { skip: !canMount() && 'needs root and tmpfs', concurrency: true }, () => {
  for (const kib of [300, 400]) {
    test(`writes of ${kib} KiB go on when only smaller ones would fit`, async (t) => {
      await overwrite(await fileNode(t, (await mounted(t)).path), kib, 40_000 / kib)
    })
  }

  for (const restarts of [false, true]) {
    test(`the log behind a snapshot is freed when the volume fills later; restarts: ${restarts}`, async (t) => {
      const volume = await mounted(t)
      let db = await fileNode(t, volume.path)
      await overwrite(db, 64, 100)
      await db.cluster.snapshot()
      if (restarts) {
        await db.close()
        db = await fileNode(t, volume.path)
      }
      volume.fill()
      await overwrite(db, 64, 40)
    })
  }
})
