/** When the node takes snapshots, what they contain, and what happens when one fails. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { snapshotLoader } from '../../../core/machine/index.ts'
import { type Held, heldNode } from '../../support/held/node.ts'

const VALUE = 'x'.repeat(400)

/** Puts once, and returns how that ended. */
async function put({ clock, db }: Held, key = 'k'): Promise<string> {
  let ended = 'pending'
  db.put(key, VALUE).then(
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
