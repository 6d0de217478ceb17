/** A node keeps its process alive while a caller waits for it, and no longer. */
import assert from 'node:assert/strict'
import { performance } from 'node:perf_hooks'
import { test } from 'node:test'
import { Ticker } from '../../../engine/node/ticker.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { HeldClock } from '../../support/clock.ts'
import { heldNode } from '../../support/held/node.ts'
import { outcome } from '../../support/outcome.ts'

/** A tick that was scheduled before the last call ended may still follow. */
const TICK_MS = 60

test('the process stays alive while a write or a read is pending, and may end afterwards', async () => {
  const { clock, log, db } = await heldNode()
  await clock.advance(TICK_MS)
  assert.equal(clock.keepsAlive, false, 'no caller waits')
  log.held = true
  const put = outcome(db.put('a', 1))
  await clock.settle()
  assert.equal(clock.keepsAlive, true, 'for a write')
  log.letGo()
  await clock.settle()
  await clock.advance(TICK_MS)
  assert.ok(put.value)
  assert.equal(clock.keepsAlive, false)
  const read = outcome(db.get('a', { minRevision: 100, timeoutMs: 300 }))
  await clock.settle()
  assert.equal(clock.keepsAlive, true, 'for a revision')
  await clock.advance(300 + TICK_MS)
  assert.equal(read.error?.code, 'TIMEOUT')
  assert.equal(clock.keepsAlive, false)
})

test('the process stays alive while a call waits for a leader', async () => {
  const { clock, db } = await heldNode({}, 3)
  await clock.advance(TICK_MS)
  assert.equal(clock.keepsAlive, false, 'without a leader and without a call')
  const read = outcome(db.get('a', { timeoutMs: 300 }))
  await clock.settle()
  assert.equal(clock.keepsAlive, true)
  await clock.advance(300 + TICK_MS)
  assert.equal(read.error?.code, 'NO_LEADER')
  assert.equal(clock.keepsAlive, false)
})

test('the process stays alive while the function of a transaction runs', async () => {
  const { clock, db } = await heldNode()
  const txn = outcome(db.txn(() => new Promise(() => {}), { timeoutMs: 300 }))
  await clock.advance(TICK_MS)
  assert.equal(clock.keepsAlive, true)
  await clock.advance(400)
  assert.equal(txn.error?.code, 'TIMEOUT')
  assert.equal(clock.keepsAlive, false)
})

test('consecutive calls do not delay the ticks', async () => {
  const { clock, db } = await heldNode()
  await clock.advance(TICK_MS)
  const brief = outcome(db.get('none', { minRevision: 1000, timeoutMs: 1 }))
  for (let ms = 0; ms < TICK_MS; ms += 10) {
    const put = outcome(db.put('a', ms))
    await clock.settle()
    assert.ok(put.value)
    await clock.advance(10)
  }
  assert.equal(brief.error?.code, 'TIMEOUT')
})

test('a call that begins during a tick does not start a second series of ticks', async () => {
  const clock = new HeldClock()
  let isAwaited = false
  const ticker = new Ticker(clock, {
    deadlineMs: () => Infinity,
    isAwaited: () => isAwaited,
    stall: () => undefined,
    tick() {
      isAwaited = true
      ticker.reschedule()
    },
  })
  ticker.start()
  await clock.advance(TICK_MS)
  assert.equal(clock.pending, 1)
  ticker.stop()
  assert.equal(clock.pending, 0)
})

test('an idle single node ticks five times a second, and expires a key when it is due', async (t) => {
  const { clock, db, raftNode } = await heldNode()
  const put = outcome(db.put('a', 1, { ttl: 10.1 }))
  await clock.advance(1000)
  const after = t.mock.method(clock, 'after')
  await clock.advance(9000)
  assert.equal(after.mock.callCount(), 9 * 5)
  await clock.advance(99)
  assert.equal(raftNode.machine.revision, put.value!.revision)
  await clock.advance(2)
  assert.equal(raftNode.machine.revision, put.value!.revision + 1)
})

test('a stall is reported in full if it begins long before the tick of an idle node', async () => {
  const { clock, raftNode } = await heldNode()
  let busyMs = 0
  Object.assign(clock, { busyMs: () => busyMs })
  await clock.advance(1000)
  assert.deepEqual(clock.delaysMs, [200])
  clock.nowMs += 300
  busyMs += 300
  await clock.advance(0)
  assert.deepEqual(raftNode.status().stalls, { count: 1, worstMs: 300 })
  assert.deepEqual(clock.delaysMs, [50], 'a node does not rest in a busy process')
})

test('a tick that follows another at once does not let a node rest in a busy process', async () => {
  const clock = new HeldClock()
  Object.assign(clock, { busyMs: () => clock.nowMs })
  // The first tick comes just before a deadline of Raft, as when a timer fires early.
  const deadlineMs = clock.nowMs + 51
  const ticker = new Ticker(clock, {
    deadlineMs: () => (clock.nowMs < deadlineMs ? deadlineMs : Infinity),
    restsUntilMs: () => Infinity,
    isAwaited: () => false,
    tick: () => undefined,
    stall: () => undefined,
  })
  ticker.start()
  await clock.advance(51)
  // Short tasks, then one of 100 ms.
  await clock.advance(140)
  clock.nowMs += 100
  await clock.advance(0)
  assert.deepEqual(ticker.stalls, { count: 0, worstMs: 0 })
  ticker.stop()
})

test('all time counts as work on a runtime that does not measure idle time, like Deno', (t) => {
  t.mock.getter(performance.nodeTiming, 'idleTime', () => undefined)
  const { clock } = systemPorts
  assert.ok(clock.monotonicMs() <= clock.busyMs!())
})
