// What a plugin can measure of its node: the figures that it reads, and the events of the log.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { type Context, type NodeFigures, type TelemetryEvents, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

type Heard = { [E in keyof TelemetryEvents]?: TelemetryEvents[E][] }

const HEARD = ['log.append', 'log.commit', 'log.replicate', 'read.confirmed', 'operation.apply'] as const

const gauge = definePlugin({
  name: 'gauge',
  version: '1.0.0',
  apiVersion: 1,
  setup(ctx) {
    const heard: Heard = {}
    const hear = (name: (typeof HEARD)[number]) =>
      ctx.telemetry.on(name, (payload) => void (heard[name] ??= []).push(payload as never))
    HEARD.forEach(hear)
    const early = attempt(ctx)
    return { figures: () => ctx.figures(), heard, early }
  },
})

declare module '../../../engine/plugin.ts' {
  interface PluginRegistry {
    gauge: typeof gauge
  }
}

function attempt(ctx: Pick<Context, 'figures'>): string {
  try {
    ctx.figures()
    return 'figures'
  } catch (error) {
    return (error as { code: string }).code
  }
}

const config = { use: [gauge], plugins: { gauge: true } }

describe('the figures of a node', () => {
  test('are available as soon as the node runs, and not before', async () => {
    const cluster = await testCluster({ nodes: 1, config })
    const { db } = await cluster.leader()
    const { early, figures } = db.plugin(gauge)
    assert.equal(early, 'NOT_READY')
    const before = figures().store
    await db.put('small', 1)
    await db.put('large', 'x'.repeat(100_000))
    const { store, raft, log } = figures()
    assert.equal(store.keys, 2)
    assert.equal(store.revision, 2)
    assert.ok(store.valueBytes - before.valueBytes >= 100_000, `${store.valueBytes} bytes of values`)
    assert.ok(store.memoryBytes >= store.valueBytes)
    await db.delete('large')
    assert.ok(figures().store.valueBytes < 100_000, 'the memory of a deleted value is released')
    assert.deepEqual(
      { role: raft.role, ready: raft.isReady, pending: raft.pendingCommands, changes: raft.leaderChanges },
      { role: 'leader', ready: true, pending: 0, changes: 1 },
    )
    assert.ok(
      log.diskBytes! > 100_000 && log.volumeFreeBytes! > 0 && log.volumeBytes! >= log.volumeFreeBytes!,
    )
    await cluster.close()
  })

  test('count waiting commands, and reads that the leader had to confirm', async () => {
    const cluster = await testCluster({ config })
    const { db } = await cluster.leader()
    const { figures, heard } = db.plugin(gauge)
    const writes = Promise.all([db.put('a', 1), db.put('b', 2), db.put('c', 3)])
    assert.equal(figures().raft.pendingCommands, 3)
    assert.ok(figures().raft.pendingBytes > 0)
    await writes
    assert.equal(figures().raft.pendingCommands, 0)
    const { confirmed } = figures().reads
    await db.get('a', { consistency: 'strong' })
    assert.equal(figures().reads.confirmed, confirmed + 1)
    assert.equal(heard['read.confirmed']!.at(-1)!.consistency, 'strong')
    await cluster.close()
  })

  test('count commands by their outcome', async () => {
    const cluster = await testCluster({ config })
    const { db } = await cluster.leader()
    const { figures } = db.plugin(gauge)
    const before = figures().raft.proposals
    const since = (): NodeFigures['raft']['proposals'] => {
      const { applied, notApplied, unknown } = figures().raft.proposals
      return {
        applied: applied - before.applied,
        notApplied: notApplied - before.notApplied,
        unknown: unknown - before.unknown,
      }
    }
    await db.put('a', 1)
    await db.putIf('a', 2, { ifRevision: 99 })
    assert.deepEqual(since(), { applied: 2, notApplied: 0, unknown: 0 })
    for (const { name } of cluster.nodes) if (cluster.node(name).db !== db) cluster.crash(name)
    await assert.rejects(cluster.settle(db.put('a', 3, { timeoutMs: 50 })), { outcome: 'unknown' })
    assert.deepEqual(since(), { applied: 2, notApplied: 0, unknown: 1 })
    await cluster.advance(3000)
    await assert.rejects(cluster.settle(db.put('a', 4, { timeoutMs: 50 })), { outcome: 'not-applied' })
    assert.deepEqual(since(), { applied: 2, notApplied: 1, unknown: 1 })
    await cluster.close()
  })

  test('show on the leader how far each member is behind', async () => {
    const cluster = await testCluster({ config })
    const leader = await cluster.leader()
    const lost = cluster.nodes.find(({ name }) => name !== leader.name)!.name
    cluster.crash(lost)
    for (let at = 0; at < 5; at++) await leader.db.put('k', at)
    const { members } = leader.db.plugin(gauge).figures()
    const of = (name: string) => members.find((member) => member.name === name)!
    assert.equal(members.length, 3)
    assert.ok(of(lost).lagEntries! >= 5)
    assert.deepEqual([of(leader.name).isSelf, of(leader.name).isLeader], [true, true])
    assert.equal(of(leader.name).lagEntries, null)
    const third = members.find(({ name }) => name !== lost && name !== leader.name)!
    assert.ok(third.lagEntries! < 5)
    const seen = cluster.node(third.name).db.plugin(gauge).figures().members
    assert.deepEqual([...new Set(seen.map(({ lagEntries }) => lagEntries))], [null])
    await cluster.close()
  })

  test('count reruns of transactions', async () => {
    const cluster = await testCluster({ nodes: 1, config })
    const { db } = await cluster.leader()
    const { figures } = db.plugin(gauge)
    let runs = 0
    await db.txn(async (tx) => {
      const seen = (await tx.get<number>('n')) ?? 0
      if (runs++ === 0) await db.put('n', 10)
      tx.put('n', seen + 1)
    })
    assert.equal(runs, 2)
    assert.deepEqual(figures().transactions satisfies NodeFigures['transactions'], { reruns: 1, waiting: 0 })
    await cluster.close()
  })
})

test('events are emitted when an entry is on disk, when it is committed, and when it is applied', async () => {
  const cluster = await testCluster({ config })
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  const { heard } = leader.db.plugin(gauge)
  for (const { db } of [leader, follower]) {
    const entries = heard['log.commit']?.length ?? 0
    await db.put('k', 1)
    const committed = heard['log.commit']!.slice(entries)
    assert.equal(committed.length, 1, 'forwarded commands count, too')
    const { index, durationMs } = committed[0]!
    assert.ok(durationMs >= 0)
    assert.ok(heard['log.append']!.some(({ lastIndex }) => lastIndex >= index))
    assert.ok(heard['operation.apply']!.some((applied) => applied.index === index))
  }
  assert.equal(follower.db.plugin(gauge).heard['log.commit'], undefined)
  await cluster.close()
})

test('the leader reports the replication time of every follower', async () => {
  const cluster = await testCluster({ config })
  const leader = await cluster.leader()
  const { heard } = leader.db.plugin(gauge)
  const followers = (await leader.db.cluster.members()).filter((member) => !member.leader)
  const late = followers[0]!
  const reachedBy = (index: number) => heard['log.replicate']!.filter((event) => event.index === index)
  cluster.partition([late.name])
  await leader.db.put('k', 1)
  const { index, term } = heard['log.commit']!.at(-1)!
  assert.deepEqual(
    reachedBy(index).map(({ follower }) => follower),
    [followers[1]!.id],
  )
  await cluster.advance(300)
  cluster.heal()
  await cluster.until(() => reachedBy(index).length > 1)
  const [, last] = reachedBy(index)
  assert.deepEqual([last!.follower, last!.term], [late.id, term])
  assert.ok(last!.durationMs >= 300)
  await cluster.close()
})
