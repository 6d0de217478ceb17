// The other members can revoke a token without a leader whose disk hangs, so that leader must stop accepting tokens.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

const STALE_MS = 1000

test('a leader that cannot apply a revocation refuses the token after staleMs', async (t) => {
  const plugins = { auth: { embedded: 'trusted', staleMs: STALE_MS } } as const
  const cluster = await testCluster({ seed: 5, config: { plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  const { id, token } = await leader.db.tokens.create({ name: 'app', roles: ['editor'] })
  const store = leader.db.with({ token })
  await store.put('a', 1)
  assert.equal(await store.get('a', { consistency: 'eventual' }), 1)

  cluster.slowDisk(leader.name, 60_000)
  await follower.db.tokens.revoke({ id })
  await cluster.advance(1.5 * STALE_MS)
  await assert.rejects(store.get('a', { consistency: 'eventual' }), {
    code: 'NOT_READY',
    message: /has been behind its log/,
  })
})
