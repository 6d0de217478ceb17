/** Pacing with much data: see pacing.test.ts. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { heldNode } from '../../support/held/node.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { outcome } from '../../support/outcome.ts'

const MIB = 1024 * 1024

// A snapshot keeps the old version of each record that changes before it is written, and fails if these exceed 256 MiB.
test('a caller that overwrites much data is slowed down, so that the running snapshot does not fail', async () => {
  const { clock, db, log, snapshots, raftNode } = await heldNode({ snapshotLogBytes: 2 ** 30 })
  const value = new Uint8Array(1_000_000)
  const writeAll = async (): Promise<boolean> => {
    for (let n = 0; n < 280; n++) {
      await db.put(`k/${n}`, value)
      log.batches.length = 0
    }
    return true
  }
  const loaded = outcome(writeAll())
  await clock.settle()
  assert.deepEqual(loaded, { value: true })
  snapshots.held = 'create'
  const snapshot = outcome(raftNode.snapshot())
  const overwritten = outcome(writeAll())
  await clock.advance(10_000)
  snapshots.letGo()
  await clock.settle()
  assert.equal(snapshot.error, undefined)
  assert.ok(snapshot.value)
  assert.deepEqual(overwritten, { value: true })
})

test('a client that awaits each batch loads many times the limit of the log into files', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { snapshot: { logBytes: MIB, keepBytes: 0 } })
  const db = await connect(join(dir, 'data'), { timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  const value = new Uint8Array(MIB / 2)
  for (let n = 0; n < 16; n++) await db.putMany([1, 2, 3, 4].map((at) => ({ key: `${n}/${at}`, value })))
  assert.equal((await db.status()).keys, 64)
})
