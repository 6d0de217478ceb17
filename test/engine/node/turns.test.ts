/** When a node runs its turns. Latency is counted in passes of the event loop, which are long in a busy application. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextPass } from 'node:timers/promises'
import { Turns } from '../../../engine/node/turns.ts'
import { memoryNode } from '../../support/node.ts'
import { HeldClock } from '../../support/clock.ts'
import { heldNode } from '../../support/held/node.ts'
import { HeldCluster } from '../../support/held/cluster.ts'

/** In a `HeldCluster`, a hop of the network takes one pass, and a write to the log none. */
async function passesOf(clock: HeldClock, call: () => Promise<unknown>): Promise<number> {
  await clock.settle()
  const state = { isDone: false }
  const done = call().finally(() => (state.isDone = true))
  let passes = 0
  for (await clock.endTick(); !state.isDone && passes < 20; passes++) await clock.pass()
  await clock.settle()
  await done
  return passes
}

test('a call takes one pass for each hop of the network, and no other', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const passes = []
  for (const { db } of [leader, cluster.followers(leader)[0]!]) {
    passes.push({
      put: await passesOf(cluster.clock, () => db.put('a', 1)),
      get: await passesOf(cluster.clock, () => db.get('a')),
      strong: await passesOf(cluster.clock, () => db.get('a', { consistency: 'strong' })),
    })
  }
  assert.deepEqual(passes, [
    { put: 2, get: 0, strong: 2 },
    { put: 4, get: 2, strong: 4 },
  ])
  await cluster.stop()
})

test('puts from many sockets in one pass share an entry and a write; a single caller gets its early turn back', async () => {
  const { clock, db, log, raftNode } = await heldNode()
  const entriesPerWrite = async (sockets: number): Promise<number[]> => {
    log.batches.length = 0
    const puts = []
    for (let socket = 0; socket < sockets; socket++) {
      puts.push(db.put(`k${socket}`, socket))
      await clock.endTick()
    }
    await clock.pass()
    await Promise.all(puts)
    return log.batches.map(({ entries }) => entries.length)
  }
  assert.deepEqual(await entriesPerWrite(64), [1, 1], 'the first put does not know of the others')
  assert.deepEqual(await entriesPerWrite(64), [1])
  assert.equal(await passesOf(clock, () => db.put('a', 1)), 1)
  assert.equal(await passesOf(clock, () => db.put('a', 2)), 0)
  await raftNode.stop()
})

test('the puts of one callback and its promise callbacks make one entry, within the same pass', async (t) => {
  const db = await memoryNode(t)
  const before = (await db.status()).appliedIndex
  await nextPass()
  const order: string[] = []
  await new Promise((resolve) =>
    setImmediate(() => {
      setImmediate(() => resolve(order.push('next pass')))
      const later = async (): Promise<unknown> => {
        for (let hop = 0; hop < 10; hop++) await Promise.resolve()
        return db.put('b', 2)
      }
      void Promise.all([db.put('a', 1), later()]).then(() => order.push('puts'))
    }),
  )
  assert.deepEqual(order, ['puts', 'next pass'])
  assert.equal((await db.status()).appliedIndex, before + 1)
})

test('callers that never wait for a disk let the event loop run', async (t) => {
  const db = await memoryNode(t)
  const state = { calls: 0, isOver: false }
  const callers = [0, 1, 2, 3].map(async (hops) => {
    while (!state.isOver && ++state.calls < 1000) {
      await (hops === 3 ? db.get('a', { consistency: 'strong' }) : db.put('a', hops))
      for (let hop = 0; hop < hops; hop++) await Promise.resolve()
    }
  })
  for (let pass = 0; pass < 10; pass++) await nextPass()
  state.isOver = true
  await Promise.all(callers)
  assert.ok(state.calls < 1000, `${state.calls} calls in 10 passes`)
})

test('events that cause further events get a limited number of turns in each pass', async () => {
  for (const next of [(turns: Turns) => turns.request('event'), (turns: Turns) => turns.runOrRequest()]) {
    const clock = new HeldClock()
    let count = 0
    const turns: Turns = new Turns(clock, () => {
      if (++count < 100) queueMicrotask(() => next(turns))
    })
    next(turns)
    await clock.endTick()
    assert.equal(count, 9)
    await clock.pass()
    assert.equal(count, 19)
  }
})

test('after a turn that has left work undone, no turn runs before the end of the pass', async () => {
  const clock = new HeldClock()
  let count = 0
  const turns = new Turns(clock, () => count++)
  turns.continueLater()
  turns.request('call')
  turns.request('event')
  turns.runOrRequest()
  await clock.endTick()
  assert.equal(count, 0)
  await clock.pass()
  assert.equal(count, 1)
})

test('with a fake process.nextTick, turns run at the end of the pass, and its queue does not grow', async () => {
  const clock = new HeldClock()
  const faked: unknown[] = []
  let count = 0
  const turns = new Turns(
    { soon: (run) => clock.soon(run), endOfTick: (run) => faked.push(run), after: () => assert.fail() },
    () => count++,
  )
  for (let pass = 0; pass < 3; pass++) {
    turns.request('call')
    await clock.pass()
  }
  assert.deepEqual([count, faked.length], [3, 1])
})

test('requests during a pause share one turn at its end', async () => {
  const clock = new HeldClock()
  let count = 0
  const turns = new Turns(clock, () => count++)
  turns.pause(20)
  turns.request('call')
  turns.runOrRequest()
  await clock.settle()
  await clock.advance(19)
  assert.equal(count, 0)
  await clock.advance(1)
  assert.equal(count, 1)
  turns.request('call')
  await clock.settle()
  assert.equal(count, 2)
})
