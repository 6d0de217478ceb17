// A node is cut off for so long that every member which it knew is gone, and the cluster has dropped its tombstone.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../../runtime/testing/index.ts'

const PATIENT = { timeoutMs: 60_000 }
/** More than the membership has tombstones. */
const REPLACED = 280

test('a learner that no member remembers finds the cluster by discovery, and rejoins', async (context) => {
  const plugins = { autopilot: { ephemeral: true, failoverMs: 500, removeAfterMs: 1000 } }
  const t = await testCluster({
    nodes: 1,
    discovery: true,
    voters: 1,
    config: { storage: 'memory', plugins },
  })
  context.after(() => t.close())
  const join = async (name: string) => {
    const { db } = await t.start(name)
    if (name !== 'away') t.partition(['away'])
    await db.ready(PATIENT)
    return db
  }
  const away = await join('away')
  const before = await away.status()
  const heir = await join('heir')
  await t.until(async () => (await heir.cluster.members()).every(({ name }) => name !== 'away'))
  await t.stop('n1')
  t.remove('n1')
  for (let count = 0; count < REPLACED; count++) {
    await join(`m${count}`)
    await heir.cluster.removeMember(`m${count}`)
    t.remove(`m${count}`)
  }
  await heir.put('key', 1)

  t.heal()
  await t.until(async () => (await away.status(PATIENT)).node.id !== before.node.id)
  assert.deepEqual([(await away.status()).clusterId, away.local.get('key')], [before.clusterId, 1])
})
