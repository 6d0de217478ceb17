// The half of a container that is left to the application takes no room from the versions that `keep` saves.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { displace, keeping, wholeHistory } from './keeping.ts'

const MiB = 1024 * 1024

test('kept versions may take 1/32 of the undivided quota, on every member', async (t) => {
  t.mock.method(process, 'constrainedMemory', () => 32 * MiB)
  const cluster = await testCluster({ nodes: 2, config: { plugins: keeping({ versions: 30 }) } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  // Together they take more than 1/32 of the quota of 4 MiB.
  for (let n = 0; n < 20; n++) await db.put('flags/a', `${n}`.padEnd(8000))
  await cluster.advance(3000)
  await displace(db)
  await cluster.advance(3000)
  assert.equal((await wholeHistory(db, 'flags/a', 30)).length, 20)

  const members = await db.cluster.status()
  for (const memory of [(await db.status()).memory, ...members.map(({ state }) => state!.memory!)])
    assert.deepEqual([memory.quotaBytes, memory.undividedQuotaBytes], [4 * MiB, 8 * MiB])
})
