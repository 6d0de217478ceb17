// The heartbeats of Socket.IO count as reads, and give no way to hide another change.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError, type Concord } from '../../../runtime/index.ts'
import { RECOVERY, server, withMethods } from '../../runtime/adapters/socket.io-servers.ts'
import { keysOf } from '../../runtime/adapters/support.ts'
import { until } from '../../support/until.ts'
import { audited, entriesOf, inWords } from './log.ts'

const config = { plugins: { 'event-stream': true } }

/** Waits until the key `started/ID`, which outlives any pause of a test, is renewed. Returns the key. */
async function renewed(db: Concord): Promise<string> {
  const key = await until('the key exists', async () => (await keysOf(db, 'socket.io/started/'))[0])
  let left = Infinity
  await until('the TTL rises', async () => {
    const before = left
    left = (await db.getEntry(key))!.ttl!
    return left > before + 0.1
  })
  return key
}

test('an idle server has entries only for the creation of its keys', async (t) => {
  const { db } = await audited(t, {}, config)
  const { errors } = await server(t, db, RECOVERY)
  const key = await renewed(db)
  assert.deepEqual(inWords(await entriesOf(db), 'operation'), ['put', 'put', 'put'])
  assert.deepEqual(await db.audit.query({ operation: 'audit.heartbeat' }).toArray(), [])
  await db.delete(key)
  await until('the key is created again', () => db.get(key))
  assert.deepEqual(errors, [])
})

test('a server writes its keys again if the node lacks the operation', async (t) => {
  const { db } = await audited(t, {}, config)
  const heartbeat = (): Promise<never> => Promise.reject(new ConcordError('PLUGIN_NOT_ENABLED', 'unknown'))
  const { errors } = await server(t, withMethods(db, { audit: { ...db.audit, heartbeat } }))
  await renewed(db)
  assert.deepEqual(errors, [])
})

test('a server returns to heartbeats at once after an outage of its node', async (t) => {
  const { db } = await audited(t, {}, config)
  const heartbeat = t.mock.fn((input: { key: string }) => db.audit.heartbeat(input))
  heartbeat.mock.mockImplementationOnce(() => Promise.reject(new ConcordError('CANNOT_CONNECT', 'down')), 2)
  await server(t, withMethods(db, { audit: { ...db.audit, heartbeat } }))
  const puts = async (): Promise<number> => (await entriesOf(db)).length
  await until('a third renewal', async () => heartbeat.mock.callCount() > 4 || (await puts()) > 6)
  assert.ok(heartbeat.mock.callCount() > 4)
})

test('a heartbeat never makes a key expire earlier', async (t) => {
  const { db } = await audited(t)
  for (const ttl of [undefined, 3600]) {
    await db.put('profile', { concordHeartbeat: 1 }, { ttl })
    assert.deepEqual(await db.audit.heartbeat({ key: 'profile' }), { renewed: false })
    assert.ok(((await db.getEntry('profile'))!.ttl ?? Infinity) > 1)
  }
})

test('a heartbeat leaves an ordinary value as it is, whatever its key, and has an entry', async (t) => {
  const { db } = await audited(t)
  const key = 'socket.io/servers/a'
  const values = [true, null, { concordHeartbeat: 7200, role: 'admin' }]
  for (const value of values) {
    const { revision } = await db.put(key, value, { ttl: 3600 })
    assert.deepEqual(await db.audit.heartbeat({ key }), { renewed: false })
    const entry = (await db.getEntry(key))!
    assert.deepEqual([entry.value, entry.revision, entry.ttl! <= 3600], [value, revision, true])
  }
  for (const operation of ['put', 'audit.heartbeat'])
    assert.equal((await db.audit.query({ operation }).toArray()).length, values.length)
})
