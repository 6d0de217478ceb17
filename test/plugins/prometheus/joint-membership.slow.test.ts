// During a change of the voters, writes need a majority of the old voters and a majority of the new ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { read, valueOf } from './page.ts'

holdTimeDuringRealWork()

test('while three voters become five, only one failure is tolerated', async (t) => {
  const contexts = new Map<string, Context>()
  const manual = definePlugin({
    name: 'manual',
    version: '1.0.0',
    apiVersion: 1,
    managesMembers: true,
    setup: (ctx) => void contexts.set(ctx.node.id, ctx),
  })
  const config = { use: [manual], plugins: { manual: true, prometheus: { listen: false } } }
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  t.diagnostic(`seed ${cluster.seed}`)
  for (const name of ['n4', 'n5']) await (await cluster.start(name)).db.ready({ timeoutMs: 30_000 })
  await cluster.advance(11_000)
  const leader = await cluster.leader()
  const membership = contexts.get(leader.name)!.membership!
  const votersAndTolerated = async (): Promise<number[]> => {
    const metrics = read(await leader.db.plugin('prometheus').text())
    const voters = valueOf(metrics, 'concord_raft_members', { role: 'voter' })
    return [voters, valueOf(metrics, 'concord_raft_failures_tolerated')]
  }
  assert.deepEqual(await cluster.settle(votersAndTolerated()), [3, 1])

  // Scrape as soon as the leader has five voters, which is before the change is committed.
  let during: Promise<number[]> | undefined
  membership.onChange(() => {
    if (membership.view().members.every(({ role }) => role === 'voter')) during ??= votersAndTolerated()
  })
  const { index, members } = membership.view()
  const promote = members.filter(({ role }) => role === 'learner').map(({ id }) => id)
  await cluster.settle(membership.change({ expected: index, promote }))
  assert.deepEqual(await cluster.settle(during!), [5, 1])
  assert.deepEqual(await cluster.settle(votersAndTolerated()), [5, 2])
})
