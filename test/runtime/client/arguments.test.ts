// The arguments of a call that waits for a connection, or is sent again. The contract suite has the calls that are sent at once.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { openParty } from '../shared-node/parties.ts'
import { rejection } from '../../support/outcome.ts'
import { clientOf, fakeNode } from '../../support/endpoint.ts'

test('calls that wait for a takeover keep their arguments', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir)
  const storage = { dir: join(dir, 'data'), fsync: 'never' } as const
  const db = await openParty({ storage, log: { level: 'silent' } })
  atEnd(t, () => db.close())
  await db.put('gone', 1)
  const closing = first.close()
  const row = { n: 0 }
  const keys = ['gone']
  const calls: Promise<unknown>[] = [db.deleteMany(keys)]
  keys.length = 0
  for (let isClosed = false; !isClosed; row.n++) {
    calls.push(db.put(`rows/${row.n}`, row))
    isClosed = await Promise.race([
      closing.then(() => true),
      new Promise<boolean>((go) => setImmediate(go, false)),
    ])
  }
  await Promise.all(calls)
  const entries = await db.entries<typeof row>().toArray()
  assert.equal(entries.length, row.n)
  for (const { key, value } of entries) assert.equal(key, `rows/${value.n}`)
})

test('a node gets the values and the input of an operation as they were at the call', async (t) => {
  const received: unknown[] = []
  const answer = ({ id, values }: Message, _: unknown, say: (message: Partial<Message>) => void): void => {
    received.push(...values)
    say({ kind: KIND.answer, id, head: { result: null } })
  }
  const operations = { count: { plugin: 'query', effect: 'read', isStream: false, isGuarded: false } }
  const db = await clientOf(t, await fakeNode(t, answer, undefined, { operations }))
  const bytes = Buffer.from([1])
  const calls = [db.put('k', { bytes }), db.count({ where: { path: [], eq: bytes } })]
  bytes.fill(2)
  await Promise.all(calls)
  const atCall = Buffer.from([1])
  assert.deepEqual(received, [{ bytes: atCall }, { where: { path: [], eq: atCall } }])
})

test('the values of a burst are bounded, and their room is free again afterwards', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { limits: { queueBytes: 2 ** 20 } })
  const db = await clientOf(t, join(dir, 'data'))
  const value = new Uint8Array(2 ** 19)
  const burst = Array.from({ length: 9 }, () => db.put('k', value).catch(() => undefined))
  // Refused before anything has reached the connection.
  const refused = rejection(db.put('k', value, { signal: AbortSignal.abort() }))
  assert.equal((await refused).code, 'OVERLOADED')
  await Promise.all(burst)
  await db.put('k', value)
})
