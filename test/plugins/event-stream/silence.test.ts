/** A watch shows the difference between a quiet stream and a lost connection. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

const plugins = { 'event-stream': true } as const

test('a node that is cut off reports how long it has had no leader', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: { plugins } })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  const { name } = await cluster.leader()
  const { db } = cluster.node(name)
  const watch = db.watch({ heartbeatMs: 1000 })
  const next = async () => (await cluster.settle(watch.next())).value!
  await next()
  assert.equal((await next()).leaderlessMs, 0)
  cluster.partition([name])
  let leaderlessMs = 0
  while (leaderlessMs < 10_000) {
    const before = leaderlessMs
    leaderlessMs = (await next()).leaderlessMs!
    assert.ok(leaderlessMs - before <= 1100, `${before} is followed by ${leaderlessMs}`)
  }
  cluster.heal()
  await cluster.leader()
  const other = cluster.nodes.find((node) => node.name !== name)!
  const { revision } = await cluster.settle(other.db.put('a', 1))
  for (;;) {
    const batch = await next()
    if (batch.changes.length === 0) continue
    assert.equal(batch.revision, revision, 'what it has not heard of comes now')
    break
  }
  assert.equal((await next()).leaderlessMs, 0)
  await watch.return?.()
})

test('the time limit of calls does not end a watch', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins } })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  const watch = db.with({ timeoutMs: 500 }).watch({ heartbeatMs: 1000 })
  for (let i = 0; i < 3; i++) assert.equal((await cluster.settle(watch.next())).done, false)
  await db.put('a', 1)
  assert.equal((await cluster.settle(watch.next())).value?.changes[0]?.key, 'a')
  await watch.return?.()
})
