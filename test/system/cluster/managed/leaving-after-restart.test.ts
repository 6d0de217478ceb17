// `close()` of a voter that has had no leader since its start, in a cluster whose members the autopilot manages.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { testCluster } from '../../../../runtime/testing/index.ts'

test('a voter that closes right after its start waits for an election, and hands its vote over', async (t) => {
  const cluster = await testCluster({
    nodes: 2,
    discovery: true,
    config: { plugins: { autopilot: { ephemeral: true } } },
  })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('kept', 1)
  for (const name of ['n1', 'n2']) cluster.crash(name)
  const { closed } = (await cluster.start('n1')).db
  const stopped = cluster.stop('n1')
  await cluster.advance(1500)
  const other = await cluster.start('n2')
  await stopped
  cluster.remove('n1')
  assert.equal(await other.db.get('kept'), 1)
  assert.equal((await closed).keptVote, undefined)
})
