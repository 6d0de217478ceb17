/** When a leader delays its heartbeats, and what must not suffer from that. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'

interface Idle {
  readonly cluster: TestCluster
  readonly leader: string
  readonly follower: string
  readonly context: (name: string) => Context
  /** The longest time that the follower is without contact in the next two seconds. `work` runs every 100 ms. */
  readonly longestSilenceMs: (work?: () => Promise<unknown>) => Promise<number>
}

/** A cluster that has had no call for two seconds. */
async function idle(t: TestContext, config: TestClusterOptions['config'] = {}): Promise<Idle> {
  const contexts = new Map<string, Context>()
  const probe = definePlugin({
    name: 'probe',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void contexts.set(ctx.node.id.split('/')[0]!, ctx),
  })
  const plugins = { ...config.plugins, probe: true }
  const cluster = await testCluster({
    config: { ...config, use: [probe], plugins },
  })
  t.after(() => cluster.close())
  await cluster.advance(2000)
  const { name: leader } = await cluster.leader()
  const follower = leader === 'n1' ? 'n2' : 'n1'
  const context = (name: string): Context => contexts.get(name)!
  const longestSilenceMs: Idle['longestSilenceMs'] = async (work) => {
    let longestMs = 0
    for (let passedMs = 0; passedMs < 2000; passedMs += 10) {
      if (passedMs % 100 === 0) await work?.()
      await cluster.advance(10)
      longestMs = Math.max(longestMs, context(follower).contactMs())
    }
    return longestMs
  }
  return { cluster, leader, follower, context, longestSilenceMs }
}

function assertBetween(found: number, least: number, most: number): void {
  assert.ok(found >= least && found <= most, `expected ${least} to ${most} ms, found ${found}`)
}

for (const autopilot of [false, true]) {
  test(`an unused leader beats every 200 ms, and counts no lapse, ${autopilot ? 'with' : 'without'} autopilot`, async (t) => {
    const { leader, context, longestSilenceMs } = await idle(t, {
      plugins: { autopilot: autopilot && { ephemeral: true } },
    })
    const { leaseLapses, term } = context(leader).figures().raft
    assertBetween(await longestSilenceMs(), 150, 260)
    const after = context(leader).figures().raft
    assert.deepEqual([after.leaseLapses, after.term], [leaseLapses, term])
  })
}

test('reads at the leader or at a follower keep the lease renewed', async (t) => {
  const { cluster, leader, follower, context, longestSilenceMs } = await idle(t)
  for (const name of [leader, follower]) {
    const { withoutLease } = context(leader).figures().reads
    await longestSilenceMs(() => cluster.node(name).db.get('k'))
    assert.ok(context(leader).figures().reads.withoutLease <= withoutLease + 1)
    await cluster.advance(2000)
  }
})

test('the first read or write does not wait for a heartbeat, and a write restores the usual interval', async (t) => {
  const { cluster, leader, follower, context } = await idle(t)
  const { db } = cluster.node(leader)
  const { clock } = context(leader)
  for (const call of [() => db.get('k'), () => db.put('k', 2)]) {
    await cluster.advance(2000)
    while (context(follower).contactMs() < 155) await cluster.advance(1)
    const startedMs = clock.monotonicMs()
    await call()
    assertBetween(clock.monotonicMs() - startedMs, 0, 25)
  }
  for (let step = 0; step < 50; step++) {
    await cluster.advance(10)
    assertBetween(context(follower).contactMs(), 0, 70)
  }
})

test('a quiet leader expires a key on time', async (t) => {
  const { cluster, leader, context } = await idle(t)
  for (const ttlMs of [2000, 2070, 2140]) {
    await cluster.node(leader).db.put('lock', 1, { ttl: ttlMs / 1000 })
    await cluster.advance(ttlMs + 30)
    assert.equal(context(leader).figures().store.keys, 0)
  }
})

test('a leader is not quiet while a member is silent', async (t) => {
  const { cluster, leader, longestSilenceMs } = await idle(t)
  cluster.pause(leader === 'n3' ? 'n2' : 'n3')
  await cluster.advance(500)
  assertBetween(await longestSilenceMs(), 0, 70)
})

test('a quiet leader does not step down after a stall that is shorter than the election timeout', async (t) => {
  const { cluster, leader, follower, context } = await idle(t)
  const { term } = context(leader).figures().raft
  const followers = ['n1', 'n2', 'n3'].filter((name) => name !== leader)
  // The followers cannot elect another leader, so only its own decision can end the term.
  for (let restedMs = 20; restedMs < 200; restedMs += 20) {
    await cluster.advance(2000)
    while (Math.abs(context(follower).contactMs() - restedMs) > 1) await cluster.advance(1)
    cluster.pause(leader)
    cluster.partition([followers[0]!], [followers[1]!])
    await cluster.advance(920)
    cluster.resume(leader)
    cluster.heal()
    await cluster.node(leader).db.put('k', restedMs)
    assert.equal(context(leader).figures().raft.term, term, `after a rest of ${restedMs} ms`)
  }
})

test('a quiet leader that is cut off serves no read after its lease, and steps down an election timeout after its rest', async (t) => {
  for (const reads of [false, true]) {
    const { cluster, leader, follower, context } = await idle(t)
    const { db } = cluster.node(leader)
    while (Math.abs(context(follower).contactMs() - 160) > 1) await cluster.advance(1)
    const heardAtMs = cluster.now - 160
    cluster.partition(
      [leader],
      ['n1', 'n2', 'n3'].filter((name) => name !== leader),
    )
    if (reads)
      await assert.rejects(db.get('k', { consistency: 'leader', timeoutMs: 100 }), { code: 'NO_LEADER' })
    while ((await db.status()).role === 'leader' && cluster.now - heardAtMs < 2000) await cluster.advance(5)
    // The longest rest is 250 ms.
    assertBetween(cluster.now - heardAtMs, 1230, 1270)
  }
})

test('a short election timeout or auth.staleMs shortens the delay', async (t) => {
  const auth = { bootstrapToken: `sk_concord_${'a1b2'.repeat(10)}`, staleMs: 400 }
  const short = await idle(t, { raft: { electionTimeoutMs: 400 } })
  assertBetween(await short.longestSilenceMs(), 70, 115)
  const strict = await idle(t, { plugins: { auth } })
  assertBetween(await strict.longestSilenceMs(), 70, 115)
})

test('followers that tolerate little silence keep their leader in use', async (t) => {
  const { longestSilenceMs } = await idle(t, { raft: { electionTimeoutMs: 390 } })
  assertBetween(await longestSilenceMs(), 0, 70)
})
