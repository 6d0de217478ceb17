// A follower takes a snapshot while it is still saving one that it has received for the same index.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

test('a follower whose log has overtaken a received snapshot takes its own, and keeps running', async (t) => {
  const cluster = await testCluster({ seed: 1, config: { snapshot: { keepBytes: 0 } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [follower, successor] = cluster.nodes.filter(({ name }) => name !== leader.name)
  await leader.db.put('kept', 1)
  await cluster.advance(200)
  // The new leader sends its first entry, compacts it without an answer, and so sends its snapshot too.
  cluster.pause(follower!.name)
  await leader.db.cluster.transferLeadership(successor!.name)
  await cluster.advance(5)
  const { index } = await successor!.db.cluster.snapshot()
  await cluster.advance(10)

  const slowDisk = Promise.withResolvers<void>()
  let renames = 0
  const { rename } = CrashDisk.prototype
  t.mock.method(CrashDisk.prototype, 'rename', async function (this: CrashDisk, from: string, to: string) {
    if (to.endsWith('.snap') && ++renames === 1) await slowDisk.promise
    return rename.call(this, from, to)
  })
  cluster.resume(follower!.name)
  await cluster.until(async () => renames === 1 && (await follower!.db.status()).appliedIndex === index)
  const [own] = await Promise.all([
    follower!.db.cluster.snapshot(),
    cluster.advance(100).then(() => slowDisk.resolve()),
  ])

  assert.deepEqual([own.index, renames], [index, 2])
  await follower!.db.put('after', 2)
  cluster.crash(follower!.name, { power: true })
  const { db } = await cluster.start(follower!.name)
  assert.deepEqual([await db.get('kept'), await db.get('after')], [1, 2])
})
