// Tokens while all members of a cluster restart.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { localCluster } from '../../support/local-cluster.ts'
import { putAll, simulated, users } from './fixture.ts'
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

test('a revoked token never reads while real members replay a long log', async (t) => {
  const names = ['n1', 'n2', 'n3']
  const { start, startAll } = await localCluster(t, names, {
    plugins: { auth: { embedded: 'trusted' } },
  })
  const before = await startAll()
  const db = before[0]!
  const revoked = await db.tokens.create({ name: 'revoked', roles: ['viewer'] })
  for (const node of before) await node.get('k').then(() => node.cluster.snapshot())
  await putAll(db, users('user/', 20_000))
  await db.tokens.revoke({ id: revoked.id })
  const valid = await db.tokens.create({ name: 'valid', roles: ['viewer'] })
  for (const node of before) await node.get('k')
  await Promise.all(before.map((node) => node.close()))

  const seen = new Set<string>()
  await Promise.all(
    names.map(async (name) => {
      const node = await start(name)
      const read = ({ token }: typeof valid) => outcomeOf(node.get('k', { token, consistency: 'eventual' }))
      for (let ofValid = ''; ofValid !== 'done'; await setImmediate()) {
        seen.add(`revoked: ${await read(revoked)}`).add(`valid: ${(ofValid = await read(valid))}`)
      }
    }),
  )
  assert.ok(!seen.has('revoked: done') && !seen.has('valid: UNAUTHORIZED'), [...seen].join(', '))
})
