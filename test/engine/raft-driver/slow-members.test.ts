/** Members with a busy event loop or a slow link: which calls succeed, what waits in memory, and who is ready. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import type { Message } from '../../../core/raft/index.ts'
import { decodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { HeldCluster, type HeldMember, type Options } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

const VALUE = 'x'.repeat(1000)
const LONG = { timeoutMs: 60_000 }
/** Each put of `VALUE` is an entry, and a `Ready` has one of them. */
const SMALL: Options = {
  limits: { entryBytes: 1024, queueBytes: 40_000 },
  raft: { maxReadyBytes: 1, maxMessageBytes: 4000, inflightBytes: 16_000 },
}

async function start(t: TestContext, options?: Options) {
  const cluster = new HeldCluster(3, options)
  t.after(() => cluster.stop())
  const leader = await cluster.elect()
  await cluster.clock.advance(100)
  const [follower, other] = cluster.followers(leader) as [HeldMember, HeldMember]
  const sleep = (ms: number) => new Promise<void>((resolve) => cluster.clock.after(ms, resolve))
  /** One pass of the event loop, in which the application works for `busyMs`. */
  const busyPass = async (busyMs: number): Promise<void> => {
    cluster.clock.tick(busyMs)
    await cluster.clock.pass()
  }
  /** Makes each entry cost the member this time to apply. Returns a function that ends this. */
  const slowApplying = ({ raftNode: { applier } }: HeldMember, entryMs: number): (() => void) => {
    const add = applier.add.bind(applier)
    applier.add = (...args) => ((cluster.clock.nowMs += entryMs), add(...args))
    return () => void (applier.add = add)
  }
  return { cluster, clock: cluster.clock, leader, follower, other, sleep, busyPass, slowApplying }
}

/** Passes the messages for a member through `filter`, which may deliver them later or never. */
function filterMessages(
  { raftNode }: HeldMember,
  filter: (message: Message, deliver: () => void) => void,
): void {
  const receive = raftNode.receive.bind(raftNode)
  raftNode.receive = (from, message) => filter(message, () => receive(from, message))
}

const hasEntries = (message: Message): boolean =>
  message.type === 'appendEntries' && message.entries.length > 0
const readinessOf = ({ raftNode }: HeldMember) => raftNode.status().readiness

function unappliedCount({ raftNode }: HeldMember): number {
  const { lastIndex, appliedIndex } = raftNode.status()
  return lastIndex - appliedIndex
}

test('a member in a busy application applies all that arrives, and its calls succeed', async (t) => {
  const { cluster, leader, follower, busyPass } = await start(t, {
    raft: { maxReadyBytes: 1 },
    limits: { entryBytes: 1024 },
  })
  const puts = []
  for (let pass = 0; pass < 60; pass++) {
    for (let at = 0; at < 20; at++) outcome(leader.db.put('k', VALUE))
    puts.push(outcome(follower.db.put('own', pass)))
    await busyPass(100)
    for (const member of cluster.nodes) assert.ok(unappliedCount(member) < 200)
  }
  assert.ok(puts.slice(0, 45).every(({ value }) => value !== undefined))
})

test('catching up takes a quarter of the time that the application has taken, and at most 50 ms', async (t) => {
  const { clock, leader, slowApplying } = await start(t, {
    raft: { maxReadyBytes: 1 },
    limits: { entryBytes: 1024 },
  })
  slowApplying(leader, 1)
  for (let at = 0; at < 500; at++) outcome(leader.db.put('k', VALUE))
  while (leader.db.local.get('k') === undefined) await clock.pass()
  const turnMsAfter = (busyMs: number): number => {
    const startMs = (clock.nowMs += busyMs)
    leader.raftNode.turns.run()
    return clock.nowMs - startMs
  }
  assert.deepEqual([0, 40, 100, 900, 0].map(turnMsAfter), [1, 10, 25, 50, 1])
})

test('a snapshot is taken and sent in few passes of a busy event loop', async (t) => {
  const { cluster, clock, leader, follower, other, busyPass } = await start(t, { raft: { retainBytes: 0 } })
  cluster.network.groups = [[leader.id, other.id]]
  for (let at = 0; at < 4000; at++) outcome(leader.db.put(`k${at}`, VALUE))
  await clock.advance(1500)
  const passesUntil = async (isDone: () => boolean): Promise<number> => {
    let passes = 0
    for (; !isDone() && passes < 200; passes++) await busyPass(100)
    return passes
  }
  // The snapshot has over 60 chunks.
  const snapshot = outcome(leader.raftNode.snapshot())
  assert.ok((await passesUntil(() => snapshot.value !== undefined)) < 10)

  const { snapshots } = leader.raftNode.ports
  const latest = snapshots.latest.bind(snapshots)
  snapshots.latest = async () => {
    const reader = (await latest())!
    const read = reader.read.bind(reader)
    reader.read = (...args) => new Promise((resolve) => clock.soon(() => resolve(read(...args))))
    return reader
  }
  cluster.network.groups = []
  assert.ok((await passesUntil(() => follower.installed.length > 0)) < 35)
})

test('a follower that cannot keep up holds a bounded backlog, lags, and returns by itself', async (t) => {
  const { clock, leader, follower, busyPass, slowApplying } = await start(t, SMALL)
  const speedUp = slowApplying(follower, 60)
  const puts = []
  for (let pass = 0; pass < 120; pass++) {
    for (let at = 0; at < 4; at++) puts.push(outcome(leader.db.put('k', VALUE)))
    await busyPass(40)
    assert.ok(unappliedCount(follower) < 80, `${unappliedCount(follower)} entries wait`)
  }
  assert.deepEqual(
    puts.filter(({ error }) => error !== undefined),
    [],
  )
  assert.match(
    follower.raftNode.status().waitsFor!,
    /^time to apply the writes: it has been behind the log for \d+ s$/,
  )
  assert.deepEqual([readinessOf(leader), readinessOf(follower)], ['ready', 'lagging'])
  speedUp()
  await clock.advance(1000)
  assert.equal(readinessOf(follower), 'ready')
})

test('a leader that cannot keep up holds a bounded backlog, and hands over when it can', async (t) => {
  const { leader, follower, other, busyPass, slowApplying } = await start(t, SMALL)
  const writeFor = async (passes: number): Promise<void> => {
    for (let pass = 0; pass < passes && leader.raftNode.leads; pass++) {
      for (let at = 0; at < 6; at++) outcome(follower.db.put('k', VALUE))
      await busyPass(10)
      assert.ok(unappliedCount(leader) < 120, `${unappliedCount(leader)} entries wait`)
    }
  }
  let mayTakeOver = false
  for (const member of [follower, other])
    filterMessages(member, ({ type }, deliver) => (mayTakeOver || type !== 'timeoutNow') && deliver())
  slowApplying(leader, 60)
  await writeFor(120)
  assert.equal(leader.raftNode.leads, true)
  mayTakeOver = true
  await writeFor(120)
  assert.equal(leader.raftNode.leads, false)
})

test('a follower behind a narrow link lags after five seconds, and stays so until it has caught up', async (t) => {
  const { clock, leader, follower } = await start(t)
  const queued: (() => void)[] = []
  filterMessages(follower, (message, deliver) => (hasEntries(message) ? queued.push(deliver) : deliver()))
  leader.raftNode.ports.network.hasEntriesInTransit = (to) => to === follower.id && queued.length > 0
  const states = []
  // The link carries half of the writes, so the follower is five seconds behind after ten.
  for (let step = 1; step <= 60; step++) {
    outcome(leader.db.put('k', step))
    await clock.advance(250)
    if (step % 2 === 0) queued.shift()!()
    states.push(readinessOf(follower))
  }
  assert.deepEqual(new Set(states.slice(0, 37)), new Set(['ready']))
  assert.deepEqual(new Set(states.slice(44)), new Set(['lagging']))
  assert.match(follower.raftNode.status().waitsFor!, /^writes from its leader/)
  for (const deliver of queued.splice(0)) deliver()
  await clock.advance(300)
  assert.equal(readinessOf(follower), 'ready')
})

test('a leader whose entries never arrive steps down, and the others take writes', async (t) => {
  const { clock, leader, follower, other } = await start(t)
  const { network } = leader.raftNode.ports
  const send = network.send.bind(network)
  network.send = (to, message) => void (hasEntries(message) || send(to, message))
  const put = outcome(follower.db.put('k', 1))
  await clock.advance(4900)
  assert.equal(leader.raftNode.leads, false)
  assert.ok(put.value)
  assert.equal(other.db.local.get('k'), 1)
})

test('a leader whose entries are slow stays leader, but is not ready', async (t) => {
  const { cluster, clock, leader } = await start(t)
  const queued: (() => void)[] = []
  for (const member of cluster.followers(leader))
    filterMessages(member, (message, deliver) => (hasEntries(message) ? queued.push(deliver) : deliver()))
  leader.raftNode.ports.network.hasEntriesInTransit = () => queued.length > 0
  const put = outcome(leader.db.put('k', 1, LONG))
  await clock.advance(8000)
  assert.match(leader.raftNode.status().waitsFor!, /^a majority to store its writes: it has waited for 7 s$/)
  assert.equal(queued.length, 2, 'each follower is sent the entry once')
  for (const deliver of queued.splice(0)) deliver()
  await clock.advance(100)
  assert.ok(put.value)
  assert.equal(readinessOf(leader), 'ready')
})

test('a read at a follower waits for a slow answer of the leader until its own deadline', async (t) => {
  const { cluster, clock, follower, sleep } = await start(t)
  const { network } = follower.raftNode.ports
  const call = network.call.bind(network)
  const timedOut = () => Promise.reject(new ConcordError('TIMEOUT', 'no answer in time'))
  network.call = (to, request, options) =>
    Promise.race([call(to, request, options), sleep(options.deadlineMs - clock.nowMs).then(timedOut)])
  cluster.network.intercept = async (_, deliver) => (await Promise.all([deliver(), sleep(12_000)]))[0]
  const patient = outcome(follower.db.get('k', LONG))
  const hasty = outcome(follower.db.get('k', { timeoutMs: 2000 }))
  await clock.advance(11_000)
  assert.deepEqual([patient, hasty.error?.code], [{}, 'NO_LEADER'])
  assert.match(follower.raftNode.status().waitsFor!, /^its leader to confirm its reads/)
  await clock.advance(1100)
  assert.deepEqual(patient, { value: undefined })
  await clock.advance(1100)
  assert.equal(readinessOf(follower), 'ready')
})

test('a leader confirms the read of a follower although its heartbeats take over a second', async (t) => {
  const { cluster, clock, leader, follower } = await start(t, { raft: { heartbeatMs: 200 } })
  // The delay grows slowly, so that the leader keeps hearing from its followers.
  const slowSinceMs = clock.nowMs
  filterMessages(leader, (_, deliver) => clock.after(Math.min(1500, clock.nowMs - slowSinceMs), deliver))
  await clock.advance(3000)
  const get = outcome(follower.db.get('k', { consistency: 'strong' }))
  await cluster.clock.advance(1600)
  assert.deepEqual(get, { value: undefined })
})

test('a follower asks again when its request for a read point is lost', async (t) => {
  const { cluster, clock, follower } = await start(t)
  cluster.network.intercept = () => new Promise(() => {})
  const get = outcome(follower.db.get('k'))
  await clock.advance(500)
  cluster.network.intercept = undefined
  await clock.advance(600)
  assert.deepEqual(get, { value: undefined })
})

test('a forwarded write that needs 25 s for the link is sent once, and succeeds', async (t) => {
  const { clock, follower, sleep } = await start(t)
  const { network } = follower.raftNode.ports
  const call = network.call.bind(network)
  const timedOut = () => Promise.reject(new ConcordError('TIMEOUT', 'no answer in time'))
  let bulkLane: Promise<unknown> = Promise.resolve()
  let uploads = 0
  network.call = (to, request, options) => {
    if (decodeCall(request).kind === 'place') bulkLane = bulkLane.then(() => (uploads++, sleep(25_000)))
    else if (options.followsLargeCalls !== true) return call(to, request, options)
    const answer = bulkLane.then(() => call(to, request, options))
    return Promise.race([answer, sleep(options.deadlineMs - clock.nowMs).then(timedOut)])
  }
  const put = outcome(follower.db.put('k', VALUE, LONG))
  await clock.advance(24_000)
  assert.match(follower.raftNode.status().waitsFor!, /^its leader to take its writes/)
  await clock.advance(1100)
  assert.ok(put.value)
  assert.deepEqual([uploads, readinessOf(follower)], [1, 'ready'])
})
