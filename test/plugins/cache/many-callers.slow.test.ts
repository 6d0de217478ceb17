// An outage in which more pairs of a cache and a token have a failed removal than there are backlogs.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

const TOLERANT = { onError() {} }

/** Cuts off a member, which fails to delete from `count` caches, and then fails to delete the item of a tenant. */
async function outage(t: TestContext, count: number) {
  const plugins = { cache: true, auth: { embedded: 'trusted' } } as const
  const cluster = await testCluster({ config: { plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [alone, third] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const { db } = alone!
  const { token } = await db.tokens.create({
    name: 'tenant',
    grants: [{ prefix: 'cache/tenant', permissions: ['write'] }],
  })
  await db.cache('tenant').set('plan', 'old')
  cluster.partition([alone!.name], [leader.name, third!.name])
  await Promise.all(Array.from({ length: count }, (_, at) => db.cache(`c${at}`, TOLERANT).delete('k')))
  await db.with({ token }).cache('tenant', TOLERANT).delete('plan')
  cluster.heal()
  return { cluster, here: db.cache('tenant'), elsewhere: leader.db.cache('tenant') }
}

test('a removal beyond the backlogs is applied with its own token', async (t) => {
  const { cluster, here, elsewhere } = await outage(t, 2100)
  assert.equal(await here.get('plan', { consistency: 'eventual' }), undefined)
  await cluster.advance(20_000)
  assert.equal(await elsewhere.get('plan'), undefined)
})

test('after a removal was dropped, a cache misses until its reader has cleared it', async (t) => {
  const { cluster, here, elsewhere } = await outage(t, 1024 + 16_384)
  await cluster.advance(20_000)
  assert.equal(await here.get('plan'), undefined)
  await cluster.advance(1000)
  assert.equal(await elsewhere.get('plan'), undefined)
  await here.set('plan', 'new')
  assert.equal(await here.get('plan'), 'new')
})
