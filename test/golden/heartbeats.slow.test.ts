/** The heartbeat keys of earlier servers of Socket.IO keep their meaning. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { server } from '../runtime/adapters/socket.io-servers.ts'
import { keysOf } from '../runtime/adapters/support.ts'
import { until } from '../support/until.ts'
import { PLUGINS } from './heartbeats-workload.ts'
import { reopen } from './reopen.ts'

test('the keys are renewed without an entry in the audit log, and their servers are counted', async (t) => {
  const db = await reopen(t, 'heartbeats', PLUGINS, 600_000)
  const keys = await keysOf(db, 'socket.io/')
  assert.equal(keys.length, 6)
  for (const key of keys) {
    const { ttl } = (await db.getEntry(key))!
    assert.deepEqual(await db.audit.heartbeat({ key }), { renewed: true })
    assert.ok((await db.getEntry(key))!.ttl! > ttl! + 500, key)
  }
  assert.deepEqual(await db.audit.query({ operation: 'audit.heartbeat' }).toArray(), [])
  const { io } = await server(t, db)
  assert.equal(await io.sockets.adapter.serverCount(), 3)
})

test('a day later, a new server runs alone, and deletes the keys that are left', async (t) => {
  const db = await reopen(t, 'heartbeats', PLUGINS, 86_400_000)
  const left = await keysOf(db, 'socket.io/')
  assert.deepEqual(
    left.map((key) => key.split('/')[1]),
    ['started', 'started'],
  )
  const { io } = await server(t, db)
  for (const key of left) await until(`${key} is deleted`, async () => (await db.get(key)) === undefined)
  assert.equal(await io.sockets.adapter.serverCount(), 1)
})
