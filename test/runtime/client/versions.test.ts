// Clients and nodes before 0.1.4 are refused, and those of 0.1.4 find what they need.

import assert from 'node:assert/strict'
import { readFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect, open } from '../../../runtime/index.ts'
import { KIND, PROTOCOL } from '../../../runtime/protocol/frames.ts'
import { RawClient, clientOf, fakeNode, socketOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

const refusalOf = (who: string) => ({
  code: 'CANNOT_CONNECT',
  retryable: false,
  message: new RegExp(`^${who} runs concord-kv 0\\.1\\.3.*upgrade through 0\\.1\\.4`),
})

test('a node that is too old is refused at the first attempt, and gets no request', async (t) => {
  const seen = { hellos: 0, requests: 0 }
  const dir = await fakeNode(
    t,
    () => void seen.requests++,
    async () => void seen.hellos++,
    { version: '0.1.3' },
  )
  const patient = { timeoutMs: 3_600_000 }
  await assert.rejects(connect(dir, patient), refusalOf('the node'))
  const config = { storage: { dir }, shared: true, log: { level: 'silent' }, ...patient } as const
  await assert.rejects(open(config), refusalOf('the node'))
  assert.equal(seen.hellos, 2)

  const lazy = await clientOf(t, dir, { lazy: true, ...patient })
  for (const call of [() => lazy.put('a', 1), () => lazy.ready(), () => lazy.watch({}).next()])
    await assert.rejects(call, refusalOf('the node'))
  assert.equal(seen.requests, 0)
})

test('a shared process sends no claim to an owner that is too old, but replaces one that is gone', async (t) => {
  let hellos = 0
  const running = await fakeNode(
    t,
    () => undefined,
    async () => void hellos++,
    { version: '0.1.3' },
  )
  const gone = await temporary(t)
  const endpoint = { ...JSON.parse(await readFile(join(running, 'endpoint'), 'utf8')), version: '0.1.3' }
  await writeFile(join(running, 'endpoint'), JSON.stringify(endpoint))
  const stale = { ...endpoint, dir: gone, path: join(gone, 'endpoint.sock') }
  await writeFile(join(gone, 'endpoint'), JSON.stringify(stale))
  const openIn = (dir: string) => open({ storage: { dir }, shared: true, log: { level: 'silent' } })

  await assert.rejects(openIn(running), refusalOf('the node'))
  assert.equal(hellos, 0)
  const db = await openIn(gone)
  atEnd(t, () => db.close())
  assert.equal(db.isOwner, true)
})

test('a client passes over a node that is too old', async (t) => {
  const dir = await temporary(t)
  await (await fileNode(t, dir)).put('a', 1)
  const tooOld = await fakeNode(t, () => undefined, undefined, { version: '0.1.3' })
  const db = await connect([tooOld, join(dir, 'data')])
  atEnd(t, () => db.close())
  assert.equal(await db.get('a'), 1)
})

test('a client that is too old is refused before its claim or its write has any effect', async (t) => {
  const dir = await temporary(t)
  const db = await open({ storage: { dir }, shared: true, log: { level: 'silent' } })
  atEnd(t, () => db.close())
  const standby = { sinceMs: 1, plugins: { cache: 0 }, claimsNode: true }
  const client = new RawClient(t, await socketOf(dir))
  client.send(
    { kind: KIND.hello, head: { protocols: [PROTOCOL], version: '0.1.3', standby } },
    { id: 1, head: { method: 'put', key: 'a', value: 0 }, values: [1] },
  )
  await client.closed
  const { message, ...refusal } = refusalOf('the client')
  assert.partialDeepStrictEqual(client.messages, [{ kind: KIND.failure, id: 0, head: refusal }])
  assert.match((client.messages[0]!.head as Error).message, message)
  assert.deepEqual([db.isOwner, await db.get('a')], [true, undefined])
})

// COMPAT(wire, 17513048)
test('a client of 0.1.4 is told of the features that it asks about, and its watch gets marks', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { plugins: { 'event-stream': true } })
  const client = new RawClient(t, await socketOf(join(dir, 'data')))
  client.send({ kind: KIND.hello, head: { protocols: [PROTOCOL], version: '0.1.4' } })
  assert.partialDeepStrictEqual(await client.message(({ id }) => id === 0), {
    kind: KIND.hello,
    head: { buffers: true, recordBytes: 2 ** 30, turns: true, locksAtCommit: true, combinesGuards: true },
  })

  const watch = { method: 'operation', name: 'watch', effect: 'read', newerInput: { marks: true } }
  client.send({ id: 1, head: watch, values: [{}] })
  const { page } = Object((await client.message(({ id }) => id === 1)).head)
  client.send({ id: 2, head: { method: 'next', iterator: page.iterator } })
  const { values } = await client.message(({ id }) => id === 2)
  assert.equal(typeof Object(values[0]).mark, 'string')
})

// COMPAT(wire, 17513048)
test('a client reads the code of an error where a node of 0.1.4 sends it', async (t) => {
  const head = { code: 'INVALID_ARGUMENT', ownCode: 'GUARD_FAILED', message: '', outcome: 'not-applied' }
  const dir = await fakeNode(t, ({ id }, _, say) => say({ kind: KIND.failure, id, head }), undefined, {
    version: '0.1.4',
  })
  await assert.rejects((await clientOf(t, dir)).put('a', 1), { code: 'GUARD_FAILED' })
})

// COMPAT(wire, 17513048)
test('a node removes the second endpoint file that 0.1.4 leaves behind', async (t) => {
  const dir = await temporary(t)
  await (await fileNode(t, dir)).close()
  await writeFile(join(dir, 'data', 'endpoint.json'), '{}')
  await fileNode(t, dir)
  assert.ok(!(await readdir(join(dir, 'data'))).includes('endpoint.json'))
})
