// Guards in a cluster. test/system/contract/guards.ts has every write on every surface.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

test('the first guards and the first Buffer need only a majority, also after a crash of all members', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  for (const { name } of cluster.nodes) cluster.crash(name)
  await cluster.start('n1')
  await cluster.start('n2')
  const { db } = await cluster.leader()
  const guardOf = async (key: string) => ({ key, createRevision: (await db.put(key, 1)).revision })
  const [outer, inner] = [await guardOf('outer'), await guardOf('inner')]
  await db.put('one', 1, { guard: outer })
  await db.with({ guard: outer }).put('two', Buffer.from('hi'), { guard: inner })
  await cluster.start('n3')
  assert.deepStrictEqual(await cluster.node('n3').db.getMany(['one', 'two']), [1, Buffer.from('hi')])
})
