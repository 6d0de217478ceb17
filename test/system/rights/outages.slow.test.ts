// A node that is cut off ends the streams that have a token. What follows such a stream must go on after the outage.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { ConcordError } from '../../../engine/plugin.ts'
import { simulated } from './fixture.ts'

const config = { plugins: { coordination: true, auth: { embedded: 'trusted' } } } as const

/** `caller` has a token, and uses the follower that `cutOff` isolates. `db` is the leader's store. */
async function setUp(t: TestContext) {
  const cluster = await simulated(t, { nodes: 3, config })
  const { db, name: leader } = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader)!
  await db.tokens.create({ name: 'owner', roles: ['admin'] })
  const { token, id } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
  const cutOff = async (): Promise<void> => {
    cluster.partition([follower.name])
    await cluster.advance(3000)
  }
  return { cluster, db, caller: follower.db.with({ token }), id, cutOff }
}

test('observers, candidates, waiters, subscriptions and schedules outlast an outage', async (t) => {
  const { cluster, db, caller, cutOff } = await setUp(t)
  const events = new Set<string>()
  const note = (event: string) => (): void => void events.add(event)
  const first = await db.elect('job', { value: 'first', ttl: 60 })
  const held = await db.lock('door', { ttl: 60 })
  const observer = await caller.observeLeader('job')
  const services = await caller.services('api')
  await caller.elect('job', { value: 'second', ttl: 60 })
  await caller.subscribe('news', note('message'))
  await caller.schedule('report', '0 0 1 1 *', note('run'))
  const waiting = caller.lock('door', { ttl: 60 }, note('lock'))
  await cluster.advance(500)

  await cutOff()
  assert.deepEqual([observer.leader?.value, observer.isStale], ['first', true])
  await Promise.all([first.close(), held.release(), db.publish('news', 1)])
  await db.register('api', { address: 'a' })
  await db.schedules.run({ name: 'report' })
  cluster.heal()
  await cluster.until(() => observer.leader?.value === 'second' && !observer.isStale)
  await cluster.until(() => services.size === 1 && events.size === 3)
  await waiting
})

test('an observer ends if its token was revoked during an outage', async (t) => {
  const { cluster, db, caller, id, cutOff } = await setUp(t)
  const codes: string[] = []
  await caller.observeLeader('job', { onError: (error) => codes.push((error as ConcordError).code) })
  await cutOff()
  await db.tokens.revoke({ id })
  cluster.heal()
  await cluster.until(() => codes.length > 0)
  assert.deepEqual(codes, ['UNAUTHORIZED'])
})
