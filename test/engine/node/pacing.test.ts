/** Callers that write faster than snapshots are taken are slowed down, and refused only if snapshots fail or are stuck. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import { decodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import type { Kv } from '../../../engine/calls/store/kv.ts'
import type { HeldClock } from '../../support/clock.ts'
import { HeldCluster } from '../../support/held/cluster.ts'
import { type Held, heldNode } from '../../support/held/node.ts'
import { outcome } from '../../support/outcome.ts'

const KIB = 1024
const MIB = 1024 * KIB
/** Writes are refused at 2 MiB of log. */
const LIMITS = { snapshotLogBytes: 256 * KIB }
/** The default deadline of a call is 5 s. */
const SNAPSHOT_MS = 7000
const BATCH_BYTES = 64 * KIB

/** Makes each snapshot of the node take this long. */
function slowSnapshots({ ports }: RaftNode, durationMs: number): void {
  const create = ports.snapshots.create.bind(ports.snapshots)
  ports.snapshots.create = async (meta) => {
    await sleep(ports.clock, durationMs)
    return create(meta)
  }
}

const batch = (bytes = BATCH_BYTES): { key: string; value: Uint8Array }[] =>
  ['a', 'b'].map((key) => ({ key, value: new Uint8Array(bytes / 2) }))

/** Makes one call after another. Resolves with the duration of the slowest. */
async function repeat(
  clock: HeldClock,
  times: number,
  call: (n: number) => Promise<unknown>,
): Promise<number> {
  let slowestMs = 0
  for (let n = 0; n < times; n++) {
    const startedMs = clock.nowMs
    await call(n)
    slowestMs = Math.max(slowestMs, clock.nowMs - startedMs)
  }
  return slowestMs
}

const load = (clock: HeldClock, db: Kv, bytes: number): Promise<number> =>
  repeat(clock, bytes / BATCH_BYTES, () => db.putMany(batch()))

/** Lets time pass until `work` has settled. */
async function run<T>(clock: HeldClock, work: Promise<T>): Promise<T> {
  const state = { isOver: false }
  const end = (): boolean => (state.isOver = true)
  work.then(end, end)
  await clock.settle()
  while (!state.isOver) await clock.advance(100)
  return work
}

/** A node whose snapshot waits, and the first answer that it delays by seconds. */
async function delayedWrite(signal?: AbortSignal): Promise<Held & { write: ReturnType<typeof outcome> }> {
  const held = await heldNode(LIMITS)
  held.snapshots.held = 'write'
  const write = outcome(held.db.putMany(batch(2000 * KIB), { signal }))
  await held.clock.advance(100)
  assert.deepEqual(write, {})
  assert.notEqual(held.db.local.get('a'), undefined, 'the write has been applied')
  return { ...held, write }
}

test('H76: a caller that awaits each batch is not refused, although a snapshot takes longer than its deadline', async () => {
  const { clock, db, raftNode } = await heldNode(LIMITS)
  slowSnapshots(raftNode, SNAPSHOT_MS)
  const slowestMs = await run(clock, load(clock, db, 5 * MIB))
  assert.ok(slowestMs > 0 && slowestMs <= 2500, `${slowestMs} ms`)
})

test('several callers that await each batch are not refused', async () => {
  const { clock, db, raftNode } = await heldNode(LIMITS)
  slowSnapshots(raftNode, 1000)
  await run(clock, Promise.all([1, 2, 3].map(() => load(clock, db, 2 * MIB))))
})

test('a caller of a follower is slowed down by the snapshots of the leader', async () => {
  const cluster = new HeldCluster(3, { limits: { snapshotLogBytes: 512 * KIB } })
  const leader = await cluster.elect()
  slowSnapshots(leader.raftNode, SNAPSHOT_MS)
  const { db } = cluster.followers(leader)[0]!
  const slowestMs = await run(cluster.clock, load(cluster.clock, db, 5 * MIB))
  assert.ok(slowestMs > 0 && slowestMs <= 2500, `${slowestMs} ms`)
  await run(cluster.clock, cluster.stop())
})

test('a follower forwards writes to a leader that does not know the question about its lag', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const answer = leader.raftNode.answer.bind(leader.raftNode)
  let questions = 0
  leader.raftNode.answer = (request) => {
    if (decodeCall(request).kind !== 'lag') return answer(request)
    questions++
    return answer(Uint8Array.of(1, 255))
  }
  assert.equal(await run(cluster.clock, load(cluster.clock, cluster.followers(leader)[0]!.db, MIB)), 0)
  assert.equal(questions, 4)
  await cluster.stop()
})

test('a small write does not wait behind a delayed batch', async () => {
  const { clock, db, write } = await delayedWrite()
  const smallWrites = repeat(clock, 3, (n) => db.put('lock', n, { ttl: 10 }))
  assert.ok((await run(clock, smallWrites)) < 10)
  assert.deepEqual(write, {})
})

test('an answer is delayed by half of its deadline at most', async () => {
  const { clock, write } = await delayedWrite()
  await clock.advance(2399)
  assert.deepEqual(write, {})
  await clock.advance(1)
  assert.ok(write.value)
})

const ENDS: Record<string, (held: Held, abort: AbortController) => unknown> = {
  'the snapshot is complete': ({ snapshots }) => snapshots.letGo(),
  'the snapshot fails': ({ snapshots }) => {
    snapshots.failure = new ConcordError('STORAGE_FULL', 'no space')
    snapshots.letGo()
  },
  'its signal aborts': (_, abort) => abort.abort(),
  'the node drains': ({ raftNode }) => raftNode.drain(1000),
  'the node fails': ({ raftNode }) => raftNode.fail(new Error('the disk is on fire')),
}

for (const [when, end] of Object.entries(ENDS)) {
  test(`a delayed write succeeds at once when ${when}`, async () => {
    const abort = new AbortController()
    const held = await delayedWrite(abort.signal)
    void end(held, abort)
    await held.clock.settle()
    assert.ok(held.write.value)
  })
}

test('H76: a snapshot that is stuck ends in a refusal that says so', async () => {
  const { clock, db, snapshots } = await heldNode({ snapshotLogBytes: MIB })
  snapshots.held = 'write'
  const startedMs = clock.nowMs
  await assert.rejects(run(clock, load(clock, db, 9 * MIB)), {
    code: 'OVERLOADED',
    outcome: 'not-applied',
    message: /exceeds 8388608 bytes, and no snapshot has advanced for 30 s/,
  })
  assert.ok(clock.nowMs - startedMs < 35_000)
})

test('H76: snapshots that fail delay no write, and the refusal names their error', async () => {
  const { clock, db, snapshots } = await heldNode(LIMITS)
  snapshots.failure = new ConcordError('STORAGE_FULL', 'no space')
  const startedMs = clock.nowMs
  await assert.rejects(run(clock, load(clock, db, 3 * MIB)), {
    code: 'OVERLOADED',
    message: /the last attempt has failed: no space/,
  })
  assert.equal(clock.nowMs, startedMs)
})
