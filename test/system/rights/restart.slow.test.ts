// Tokens while all members of a cluster restart.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulated } from './fixture.ts'
import { outcomeOf } from './operations.ts'

test('after all members restart, eventual reads never go by the tokens of an old snapshot', async (t) => {
  const cluster = await simulated(t, { config: { plugins: { auth: { embedded: 'trusted' } } } })
  const { db } = await cluster.leader()
  const revoked = await db.tokens.create({ name: 'revoked', roles: ['viewer'] })
  for (const node of cluster.nodes) {
    await node.db.get('k', { token: revoked.token })
    await node.db.cluster.snapshot()
  }
  await db.tokens.revoke({ id: revoked.id })
  const valid = await db.tokens.create({ name: 'valid', roles: ['viewer'] })
  for (const { name } of cluster.nodes) cluster.crash(name)
  await Promise.all(cluster.nodes.map(({ name }) => cluster.start(name)))

  const outcomes = (token: string): Promise<string[]> =>
    Promise.all(cluster.nodes.map((node) => outcomeOf(node.db.get('k', { token, consistency: 'eventual' }))))
  for (let isBack = false; !isBack; await cluster.advance(0.5)) {
    const [ofRevoked, ofValid] = await Promise.all([outcomes(revoked.token), outcomes(valid.token)])
    assert.ok(!ofRevoked.includes('done'), 'the revoked token has read')
    assert.ok(!ofValid.includes('UNAUTHORIZED'), 'the valid token was refused')
    isBack = ofValid.every((outcome) => outcome === 'done')
    assert.ok(cluster.now < 60_000)
  }
})
