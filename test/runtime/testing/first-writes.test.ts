/** The writes of a member that has just started, and has yet to catch up with its leader. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

for (const auth of [undefined, false])
  test(`writes keep their order while a restarted member catches up (auth: ${auth})`, async (t) => {
    const cluster = await testCluster({ seed: 1, config: { plugins: auth === undefined ? {} : { auth } } })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
    await cluster.stop(name)
    const { db } = await cluster.start(name)
    const writes = []
    for (let value = 0; value < 150; value++) {
      writes.push(db.put('k', value))
      await cluster.advance(0.5)
    }
    const revisions = (await cluster.settle(Promise.all(writes))).map(({ revision }) => revision)
    assert.deepEqual(
      revisions,
      revisions.toSorted((a, b) => a - b),
    )
  })

test('writes that wait for a leader are bounded by limits.queueBytes', async (t) => {
  const cluster = await testCluster({ config: { limits: { queueBytes: 16 * 2 ** 20 } } })
  t.after(() => cluster.close())
  for (const name of ['n1', 'n2', 'n3']) await cluster.stop(name)
  const { db } = await cluster.start('n1')
  const writes = Array.from({ length: 40 }, () => db.put('k', 'x'.repeat(2 ** 19)).catch(({ code }) => code))
  const codes = await cluster.settle(Promise.all(writes))
  assert.deepEqual([codes[0], codes.at(-1)], ['NO_LEADER', 'OVERLOADED'])
})
