/** When the node takes snapshots, what they contain, and what happens when one fails. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MemoryLimits } from '../../../core/api/status.ts'
import { ConcordError } from '../../../core/errors.ts'
import { snapshotLoader } from '../../../core/machine/index.ts'
import { type Held, heldNode } from '../../support/held/node.ts'

const VALUE = 'x'.repeat(400)

/** Puts once, and returns how that ended. */
async function put({ clock, db }: Held, key = 'k', value = VALUE): Promise<string> {
  let ended = 'pending'
  db.put(key, value).then(
    () => (ended = 'done'),
    (error: ConcordError) => (ended = error.code),
  )
  await clock.settle()
  // The answer is delayed while a snapshot lags.
  if (ended === 'pending') await clock.advance(50)
  return ended
}

/** Puts until writes are refused. */
async function putUntilRefused(held: Held): Promise<string> {
  let ended = 'done'
  for (let n = 0; n < 200 && ended === 'done'; n++) ended = await put(held)
  return ended
}

test('H41: a snapshot contains the state at its index, whatever is written while it begins', async () => {
  const held = await heldNode()
  const { clock, raftNode, snapshots } = held
  await put(held, 'before')
  const { appliedIndex } = raftNode.machine
  snapshots.held = 'create'
  const taking = raftNode.snapshot()
  await put(held, 'after')
  snapshots.letGo()
  await clock.settle()
  assert.equal((await taking).index, appliedIndex)
  const loader = snapshotLoader()
  for (const chunk of snapshots.taken?.chunks ?? []) loader.push(chunk)
  const machine = loader.finish()
  assert.deepEqual([machine.appliedIndex, machine.users.count], [appliedIndex, 1])
})

test('H76: writes are refused while a snapshot is far behind, and the log since then counts for the next one', async () => {
  const held = await heldNode({ snapshotLogBytes: 4096 })
  const { clock, snapshots } = held
  snapshots.held = 'write'
  assert.equal(await putUntilRefused(held), 'OVERLOADED')
  assert.equal(snapshots.tried, 1)
  snapshots.letGo()
  await clock.settle()
  assert.equal(snapshots.tried, 2, 'the log since the first snapshot is long enough for another')
  assert.equal(await put(held), 'done')
})

test('with little spare memory, writes wait earlier for a snapshot', async () => {
  const accepted = async (capacityBytes: number): Promise<number> => {
    const memory = { quotaBytes: 2 ** 30, heapQuotaBytes: 2 ** 30, capacityBytes }
    const held = await heldNode({ snapshotLogBytes: 4096, memory })
    held.snapshots.held = 'write'
    assert.equal(await putUntilRefused(held), 'OVERLOADED')
    return held.raftNode.machine.revision
  }
  const [withMuch, withLittle] = [await accepted(2 ** 30), await accepted(1024)]
  assert.ok(withMuch > 3 * withLittle && withMuch <= 4 * withLittle, `${withMuch} and ${withLittle} writes`)
})

test('H37: after snapshots that found no space, another is tried even without new writes', async () => {
  const held = await heldNode({ snapshotLogBytes: 4096 })
  const { clock, snapshots, failures } = held
  snapshots.failure = new ConcordError('STORAGE_FULL', 'no space')
  assert.equal(await putUntilRefused(held), 'OVERLOADED')
  await clock.advance(20_000)
  assert.ok(snapshots.tried > 2 && snapshots.tried < 7, `tried ${snapshots.tried} times`)
  snapshots.failure = undefined
  await clock.advance(6000)
  assert.equal(await put(held), 'done')
  assert.deepEqual(failures, [])
})

test('H37: on a full volume a snapshot is taken once when it can free log space, and each change is reported once', async () => {
  const held = await heldNode()
  const { clock, log, snapshots, spaces } = held
  const large = 'x'.repeat(300_000)
  for (let n = 0; n < 5; n++) void held.db.put('k', large)
  await clock.settle()
  assert.equal(snapshots.tried, 0, 'the log is far from long')
  log.roomBytes = 0
  for (let n = 0; n < 3; n++) assert.equal(await put(held), 'STORAGE_FULL')
  assert.deepEqual([snapshots.tried, spaces], [1, [true]])
  await clock.advance(60_000)
  assert.equal(await put(held), 'STORAGE_FULL')
  assert.deepEqual([snapshots.tried, spaces], [1, [true]], 'another snapshot would free no space')
  log.roomBytes = Infinity
  assert.equal(await put(held), 'done')
  assert.deepEqual(spaces, [true, false])
})

test('H37: a write that is larger than the remaining space makes one snapshot due', async () => {
  const { clock, db, log, snapshots, spaces } = await heldNode()
  const large = 'x'.repeat(300_000)
  for (let n = 0; n < 5; n++) void db.put('k', large)
  await clock.settle()
  log.roomBytes = 200_000
  log.earlySnapshotBytes = 0
  for (let n = 0; n < 3; n++) {
    await assert.rejects(db.put('k', large), { code: 'STORAGE_FULL' })
    await clock.settle()
  }
  assert.deepEqual([snapshots.tried, spaces], [1, []])
})

test('a failed snapshot reports its cause, even if its files cannot be removed', async () => {
  const { raftNode, snapshots, failures } = await heldNode()
  snapshots.held = 'write'
  snapshots.abortFailure = new Error('cannot remove it')
  const taking = assert.rejects(raftNode.snapshot(), /the disk is on fire/)
  await new Promise((resolve) => setImmediate(resolve))
  snapshots.failure = new Error('the disk is on fire')
  snapshots.letGo()
  await taking
  assert.match(failures[0]?.message ?? '', /on fire/)
})

/** A node with about 200 KB of data and a snapshot of it. Its log may grow beyond 4 KiB. */
async function largeNode(memory?: MemoryLimits): Promise<Held> {
  const held = await heldNode({ snapshotLogBytes: 4096, mayExtendLog: true, memory })
  for (let n = 0; n < 10; n++) await put(held, `large/${n}`, 'x'.repeat(20_000))
  const taking = held.raftNode.snapshot()
  await held.clock.settle()
  await taking
  return held
}

async function putsUntilSnapshot(held: Held, value: string): Promise<number> {
  const { tried } = held.snapshots
  let puts = 0
  for (; held.snapshots.tried === tried && puts < 1000; puts++)
    assert.equal(await put(held, 'k', value), 'done')
  return puts
}

test('the log grows to half of the data, but not until its replay takes longer than loading a snapshot', async () => {
  const held = await largeNode()
  const largePuts = await putsUntilSnapshot(held, 'x'.repeat(5000))
  assert.ok(largePuts >= 20 && largePuts <= 22, `${largePuts} puts`)
  // Half of the data would be 800 of these entries, and 4 KiB would be 32.
  const smallPuts = await putsUntilSnapshot(held, '')
  assert.ok(smallPuts >= 50 && smallPuts <= 60, `${smallPuts} puts`)
})

test('the log does not grow into a heap that is nearly full', async () => {
  const held = await largeNode({ quotaBytes: 2 ** 30, heapQuotaBytes: 5000, capacityBytes: 2 ** 30 })
  const puts = await putsUntilSnapshot(held, 'x'.repeat(5000))
  assert.ok(puts > 1 && puts < 8, `${puts} puts`)
})

test('when a grown log no longer fits the quota, writes go on during the snapshot, up to the usual limit', async () => {
  const held = await largeNode()
  const { raftNode, snapshots } = held
  const { tried } = snapshots
  for (let n = 0; n < 15; n++) await put(held, 'k', 'x'.repeat(5000))
  assert.equal(snapshots.tried, tried)
  snapshots.held = 'write'
  const limits = { quotaBytes: 250_000, heapQuotaBytes: 2 ** 30, capacityBytes: 2 ** 30 }
  raftNode.memory.setOthers([{ name: 'small', limits }])
  const { revision } = raftNode.machine
  assert.equal(await putUntilRefused(held), 'OVERLOADED')
  assert.equal(snapshots.tried, tried + 1)
  // The limit is 7 times `snapshotLogBytes` beyond the point at which the snapshot became due.
  const accepted = raftNode.machine.revision - revision
  assert.ok(accepted >= 50 && accepted <= 60, `${accepted} puts`)
})
