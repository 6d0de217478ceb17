// Which renewals of locks, registrations and runs have an entry.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { audited, entriesOf, inWords } from './log.ts'

const config = { plugins: { coordination: true } }
const ttl = 3600
const RENEWALS = ['locks.renew', 'serviceInstances.renew', 'schedules.renew']

const logged = async (db: Concord) =>
  (await entriesOf(db)).filter(({ operation, within }) => RENEWALS.includes(within ?? operation))

/** Takes a lease of each kind, and renews it once. */
async function renewAll(db: Concord): Promise<void> {
  const { token } = await db.locks.enqueue({ name: 'job', id: 'a', ttl })
  assert.notEqual((await db.locks.renew({ name: 'job', id: 'a', fencingToken: token, ttl })).state, 'lost')
  const { id } = await db.register('api', { address: 'a:1', ttl })
  assert.ok((await db.serviceInstances.renew({ service: 'api', id, ttl })).touched)
  const renewal = Promise.withResolvers<{ renewed: boolean }>()
  await db.schedule('job', '0 0 29 2 *', async ({ guard: { createRevision } }) => {
    renewal.resolve(db.schedules.renew({ name: 'job', createRevision, ttl }))
    await renewal.promise
  })
  await db.schedules.run({ name: 'job', wait: true })
  assert.ok((await renewal.promise).renewed)
}

test('a successful renewal has no entry, and neither has its write', async (t) => {
  const { db } = await audited(t, {}, config)
  await renewAll(db)
  assert.deepEqual(inWords(await logged(db), 'operation'), [])
})

test('with all reads logged, each renewal and its write have an entry', async (t) => {
  const { db } = await audited(t, { reads: 1 }, config)
  await renewAll(db)
  const entries = await logged(db)
  for (const name of RENEWALS) {
    assert.ok(
      entries.some(({ operation }) => operation === name),
      name,
    )
    assert.ok(
      entries.some(({ within }) => within === name),
      name,
    )
  }
})

test('a renewal that is refused, or finds its lease lost, has an entry', async (t) => {
  const { db } = await audited(t, { plainKeys: true }, config)
  await db.locks.renew({ name: 'job', id: 'a', fencingToken: 1, ttl })
  await db.serviceInstances.renew({ service: 'api', id: 'a', ttl })
  await db.schedules.renew({ name: 'job', createRevision: 1, ttl })
  await assert.rejects(db.locks.renew({ name: 'job', id: 'a', fencingToken: 1, ttl: -1 }))
  const entries = await logged(db)
  const calls = entries.filter(({ within }) => within === undefined)
  assert.deepEqual(inWords(calls, 'operation', 'result'), [
    ...RENEWALS.map((name) => `${name} ok`),
    'locks.renew error',
  ])
  assert.ok(entries.some(({ key }) => key === 'services/api/a'))
})

test('a renewal that sets the TTL of an ordinary value has an entry with its key', async (t) => {
  const { db } = await audited(t, { plainKeys: true }, config)
  const keys = ['services/api/config', 'locks/door/code', 'schedules/bus/run']
  let revision = 0
  for (const key of keys) ({ revision } = await db.put(key, 'ordinary'))
  await db.serviceInstances.renew({ service: 'api', id: 'config', ttl })
  await db.locks.renew({ name: 'door', id: 'code', fencingToken: revision + 1000, ttl })
  await db.schedules.renew({ name: 'bus', createRevision: revision, ttl })
  const touches = (await logged(db)).filter(({ has_ttl }) => has_ttl)
  assert.deepEqual(
    touches.flatMap((entry) => entry.key ?? entry.keys),
    ['services/api/config', 'schedules/bus/run'],
    'the renewal of the lock is refused, and sets none',
  )
})
