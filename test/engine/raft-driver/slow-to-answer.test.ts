/** New nodes must not take the members of a busy cluster for nodes that are gone. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

const OLD = ['n1', 'n2', 'n3']
const NEW = ['m1', 'm2', 'm3']

test('as many new nodes as cluster.expect join a cluster that is slow to answer, and found no second one', async (t) => {
  const cluster = await testCluster({ discovery: { expect: 3 } })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('owner', 'old')
  for (const name of OLD) cluster.pause(name)
  await Promise.all(NEW.map((name) => cluster.start(name)))
  await cluster.advance(4000)
  for (const name of OLD) cluster.resume(name)
  for (const name of NEW) assert.equal(await cluster.node(name).db.get('owner', { timeoutMs: 60_000 }), 'old')
})
