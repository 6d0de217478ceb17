/** Pacing with much data: see pacing.test.ts. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { NodeChangeLog } from '../../../engine/change-log/change-log.ts'
import { createMachine } from '../../../core/machine/index.ts'
import { connect } from '../../../runtime/index.ts'
import { openMemoryStorage } from '../../../runtime/storage/memory.ts'
import { HeldClock } from '../../support/clock.ts'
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

/** A node whose change log writes nothing until `disk` is resolved. */
async function withStalledHistory() {
  const clock = new HeldClock()
  const store = openMemoryStorage().changes
  const disk = Promise.withResolvers<void>()
  const append = store.append.bind(store)
  store.append = (block, bytes) => disk.promise.then(() => append(block, bytes))
  const changeLog = new NodeChangeLog({ retainBytes: 2 ** 30 }, { clock, store })
  await changeLog.recover({ machine: createMachine(), snapshot: { index: 0, term: 0 }, entries: [] })
  const { db, log } = await heldNode({ snapshotLogBytes: 2 ** 30 }, 1, clock, undefined, changeLog)
  return { clock, disk, changeLog, db, log }
}

// The change log holds 128 MiB for its disk, and then gives up the whole history.
test('a caller at full speed is slowed down while the disk of the change log stalls, so that no change is lost', async () => {
  const { clock, disk, changeLog, db, log } = await withStalledHistory()
  const value = new Uint8Array(1_000_000)
  const writeAll = async (): Promise<boolean> => {
    for (let n = 0; n < 80; n++) {
      await db.put('k', value)
      log.batches.length = 0
    }
    return true
  }
  const written = outcome(writeAll())
  await clock.advance(10_000)
  disk.resolve()
  await clock.advance(10_000)
  assert.deepEqual(written, { value: true })
  assert.partialDeepStrictEqual(changeLog.range, { oldest: 0, newest: 80 })
})

test('a caller that was slowed down goes on as soon as the change log has caught up', async (t) => {
  t.mock.method(process, 'constrainedMemory', () => 256 * MIB)
  const { clock, disk, db } = await withStalledHistory()
  const batch = [1, 2, 3, 4, 5, 6].map((at) => ({ key: `k/${at}`, value: new Uint8Array(1_000_000) }))
  const written = outcome(
    db
      .putMany(batch)
      .then(() => db.putMany(batch))
      .then(() => true),
  )
  await clock.advance(500)
  assert.deepEqual(written, {})
  disk.resolve()
  await clock.advance(100)
  assert.deepEqual(written, { value: true })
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
