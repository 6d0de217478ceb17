// Metrics about the other members: the same series on each node, whichever node leads or is down.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import type { TestNode } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type Metric, read, seriesIn, valueOf } from './page.ts'

holdTimeDuringRealWork()

test('every member exports every series, and all others show a lost one', async (t) => {
  const plugins = { prometheus: { listen: false } } as const
  const cluster = await testCluster({ nodes: 3, config: { plugins } })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  const scrape = async ({ db }: TestNode): Promise<Map<string, Metric>> =>
    read(await cluster.settle(db.plugin('prometheus').text()))
  const leader = await cluster.leader()
  await cluster.settle(leader.db.put('a', 1))
  await cluster.advance(11_000)

  const pages = await Promise.all(cluster.nodes.map(scrape))
  const withoutNode = (metrics: Map<string, Metric>): Set<string> =>
    new Set([...seriesIn(metrics)].map((series) => series.replace(/node(_id)?=n\d/, '')))
  for (const metrics of pages) {
    assert.deepEqual(withoutNode(metrics), withoutNode(pages[0]!))
    assert.equal(valueOf(metrics, 'concord_raft_members', { role: 'voter' }), 3)
    assert.equal(valueOf(metrics, 'concord_raft_failures_tolerated'), 1)
    assert.equal(valueOf(metrics, 'concord_keys'), 1)
    for (const member of ['n1', 'n2', 'n3']) {
      assert.equal(valueOf(metrics, 'concord_member_reachable', { member }), 1)
      assert.equal(valueOf(metrics, 'concord_member_lag_entries', { member }), 0)
      assert.ok(Math.abs(valueOf(metrics, 'concord_clock_skew_seconds', { member })) < 0.05)
    }
  }
  assert.equal(
    pages.reduce((sum, metrics) => sum + valueOf(metrics, 'concord_raft_is_leader'), 0),
    1,
  )

  cluster.crash(leader.name)
  const next = await cluster.leader()
  for (let i = 0; i < 5; i++) await cluster.settle(next.db.put('b', i))
  await cluster.advance(12_000)
  const gone = { member: leader.name }
  for (const left of cluster.nodes.filter(({ name }) => name !== leader.name)) {
    const metrics = await scrape(left)
    assert.deepEqual(withoutNode(metrics), withoutNode(pages[0]!))
    assert.equal(valueOf(metrics, 'concord_member_reachable', gone), 0)
    assert.ok(valueOf(metrics, 'concord_member_lag_entries', gone) >= 5)
    assert.equal(valueOf(metrics, 'concord_raft_failures_tolerated'), 0)
    assert.ok(valueOf(metrics, 'concord_raft_leader_changes_total') >= 2)
  }
})

test('members show as reachable soon after start and bootstrap', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: { plugins: { prometheus: { listen: false } } } })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  const leader = await cluster.leader()
  const { clusterId } = await cluster.settle(leader.db.status())
  const check = async ({ db }: TestNode): Promise<void> => {
    const metrics = read(await cluster.settle(db.plugin('prometheus').text()))
    assert.equal(valueOf(metrics, 'concord_raft_failures_tolerated'), 1)
    assert.equal(valueOf(metrics, 'concord_build_info', { cluster_id: clusterId }), 1)
  }
  await cluster.advance(2000)
  for (const node of cluster.nodes) await check(node)

  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  cluster.crash(name)
  await cluster.advance(2000)
  await cluster.start(name)
  await cluster.advance(3000)
  await check(cluster.nodes.find((node) => node.name === name)!)
})

test('a hanging member is unreachable and delays no scrape', async (t) => {
  const cluster = await testCluster({ config: { plugins: { prometheus: { listen: false } } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const member = cluster.nodes.find(({ name }) => name !== leader.name)!.name
  cluster.pause(member)
  await cluster.advance(12_000)
  const before = cluster.now
  const metrics = read(await cluster.settle(leader.db.plugin('prometheus').text()))
  assert.ok(cluster.now - before < 50, `${cluster.now - before} ms`)
  assert.equal(valueOf(metrics, 'concord_member_reachable', { member }), 0)
})

// test/system/tools/dashboard-panels.test.ts shows that the dashboard marks the member by these values.
test('a member that is cut off reaches only itself, and the others reach only each other', async (t) => {
  const cluster = await testCluster({ config: { plugins: { prometheus: { listen: false } } } })
  t.after(() => cluster.close())
  await cluster.leader()
  cluster.partition(['n3'])
  await cluster.advance(14_000)
  const reached: string[] = []
  for (const { db } of cluster.nodes) {
    const metrics = read(await cluster.settle(db.plugin('prometheus').text()))
    const isReached = (member: string) => valueOf(metrics, 'concord_member_reachable', { member }) === 1
    reached.push(['n1', 'n2', 'n3'].filter(isReached).join())
  }
  assert.deepEqual(reached, ['n1,n2', 'n1,n2', 'n3'], `seed ${cluster.seed}`)
})
