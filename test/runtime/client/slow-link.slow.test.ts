// A link that carries less than a client asks for. The tests stop one direction, let a backlog form, and then look at
// what passes, and in which order.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { type Remote, connect } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { openSlowLink } from '../../support/slow-link.ts'
import { until } from '../../support/until.ts'

const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))
const VALUE = randomBytes(200_000)
const KEYS = times(10, (at) => `large/${at}`)
const PATIENT = { timeoutMs: 600_000 }

async function setUp(t: TestContext) {
  const clock = stopSystemClock(t)
  const node = await memoryNode(t, { shutdownMs: 1, plugins: { coordination: true, http: { port: 0 } } })
  await node.putMany(KEYS.map((key) => ({ key, value: VALUE })))
  await node.put('small', VALUE.subarray(0, 3000))
  const link = await openSlowLink(new URL(node.plugin('http').url!).host, systemPorts)
  atEnd(t, () => link.close())
  const db = await connect(`http://${link.address}`, { shutdownMs: 0 })
  atEnd(t, () => db.close())
  let marks = 0
  /** Waits until the node has handled what the client has sent so far. It needs no answer from the node. */
  const arrived = async (): Promise<void> => {
    await new Promise((resolve) => setImmediate(resolve))
    const mark = ++marks
    db.put('mark', mark, PATIENT).catch(() => undefined)
    await until('the node has the mark', async () => (await node.get('mark')) === mark)
  }
  const ticket = { name: 'job', id: 'holder', ttl: 600 }
  const { token: fencingToken } = await db.locks.enqueue(ticket)
  const renew = (): Promise<unknown> => db.locks.renew({ ...ticket, fencingToken })
  return { clock, node, link, db, arrived, renew }
}

/** Each of these asks for at least 2 MB. */
const READS: Readonly<
  Record<string, (db: Pick<Remote, 'get' | 'getMany' | 'entries'>) => Promise<unknown>[]>
> = {
  'small values': (db) => times(700, () => db.get('small')),
  'large values': (db) => KEYS.map((key) => db.get(key)),
  getMany: (db) => times(3, () => db.getMany(KEYS)),
  pages: (db) => times(5, () => db.entries({ prefix: 'large/' }).toArray()),
}

for (const [kind, read] of Object.entries(READS)) {
  for (const ending of ['time out', 'are aborted']) {
    test(`the node stops sending the answers of reads that ${ending}: ${kind}`, async (t) => {
      const { clock, link, db, arrived } = await setUp(t)
      const abort = new AbortController()
      await link.silence('backward')
      const reads = read(db.with({ signal: abort.signal, timeoutMs: 1000 })).map(rejection)
      await arrived()
      if (ending === 'time out') await clock.advance(1000)
      else abort.abort()
      await Promise.all(reads)
      await arrived()
      await link.open()
      assert.deepEqual(await db.get(KEYS[0]!), VALUE)
      assert.ok(link.passed.backward < 1_000_000, `${link.passed.backward} bytes have passed`)
    })
  }

  test(`the answer to a renewal overtakes the answers of reads: ${kind}`, async (t) => {
    const { node, link, db, arrived, renew } = await setUp(t)
    await link.silence('backward')
    const reads = Promise.all(read(db))
    await arrived()
    const { revision } = await node.status()
    const passedAtRenewal = renew().then(() => link.passed.backward)
    await until('the lock is renewed', async () => (await node.status()).revision > revision)
    await arrived()
    await link.open()
    assert.ok((await passedAtRenewal) < 1_000_000)
    assert.deepEqual(await reads, await Promise.all(read(db)))
  })
}

test('an answer that can still arrive in time goes before those that cannot', async (t) => {
  const { clock, link, db, arrived } = await setUp(t)
  const answered: string[] = []
  const read = (name: string): Promise<number> =>
    db.get(KEYS[0]!, { timeoutMs: 10_000 }).then(() => answered.push(name))
  await link.silence('backward')
  const reads = times(20, () => read('old'))
  await arrived()
  await clock.advance(9700)
  reads.push(read('new'))
  await arrived()
  await link.open()
  await Promise.all(reads)
  assert.ok(answered.indexOf('new') < 5, answered.join())
})

const WRITES: Readonly<Record<string, (db: Pick<Remote, 'put' | 'putMany'>) => Promise<unknown>[]>> = {
  'several puts': (db) => KEYS.map((key) => db.put(`new/${key}`, VALUE)),
  'one putMany': (db) => [db.putMany(KEYS.map((key) => ({ key: `new/${key}`, value: VALUE })))],
}

for (const [kind, write] of Object.entries(WRITES)) {
  test(`a renewal overtakes the writes that wait for the link: ${kind}`, async (t) => {
    const { node, link, db, renew } = await setUp(t)
    await link.silence('forward')
    const writes = Promise.all(write(db))
    await new Promise((resolve) => setImmediate(resolve))
    const renewal = renew()
    await new Promise((resolve) => setImmediate(resolve))
    await link.open()
    await Promise.all([writes, renewal])
    const [ticket] = await node.entries({ prefix: 'locks/' }).toArray()
    const written = await node.entries({ prefix: 'new/' }).toArray()
    assert.deepEqual(
      written.map(({ value }) => value),
      KEYS.map(() => VALUE),
    )
    assert.ok(ticket!.revision < written[0]!.revision)
  })

  test(`writes that are aborted while they wait for the link have no effect: ${kind}`, async (t) => {
    const { node, link, db } = await setUp(t)
    const abort = new AbortController()
    await link.silence('forward')
    const writes = write(db.with({ signal: abort.signal })).map(rejection)
    await new Promise((resolve) => setImmediate(resolve))
    abort.abort()
    await link.open()
    for (const error of await Promise.all(writes)) assert.equal(Object(error).outcome, 'not-applied')
    await db.put('later', VALUE)
    assert.deepEqual(await node.get('later'), VALUE)
    assert.deepEqual(await node.entries({ prefix: 'new/' }).toArray(), [])
  })
}

test('a client keeps a connection on which an upload is still arriving', async (t) => {
  const { clock, link, db } = await setUp(t)
  link.throttle(20_000)
  const upload = db.put('upload', VALUE, PATIENT)
  const impatient = rejection(db.get('small', { timeoutMs: 100 }))
  while (link.passed.forward < VALUE.length) {
    await clock.advance(50)
    await new Promise((resolve) => setImmediate(resolve))
    assert.equal(link.connections, 1)
  }
  link.throttle(Infinity)
  await upload
  assert.equal((await impatient).code, 'TIMEOUT')
})

test('a link that has proved fast carries megabytes without waiting for a round trip', async (t) => {
  const { node, link, db } = await setUp(t)
  await Promise.all(WRITES['several puts']!(db))
  await link.silence('backward')
  const write = db.putMany(KEYS.slice(0, 8).map((key) => ({ key: `again/${key}`, value: VALUE })))
  await until('the write has arrived', () => node.getEntry(`again/${KEYS[0]}`))
  await link.open()
  await write
})

test('writes that wait for the link leave the whole queue of the client to further calls', async (t) => {
  const limits = { queueBytes: 2 ** 20 }
  const node = await memoryNode(t, { shutdownMs: 1, limits, plugins: { http: { port: 0 } } })
  const link = await openSlowLink(new URL(node.plugin('http').url!).host, systemPorts)
  atEnd(t, () => link.close())
  const db = await connect(`http://${link.address}`, { shutdownMs: 0 })
  atEnd(t, () => db.close())
  await link.silence('forward')
  const abort = new AbortController()
  const writes = times(20, () => rejection(db.put('large', VALUE, { ...PATIENT, signal: abort.signal })))
  await new Promise((resolve) => setImmediate(resolve))
  const read = db.get('absent', PATIENT)
  await new Promise((resolve) => setImmediate(resolve))
  // The first write may have begun to cross the link, but none has done so completely.
  abort.abort()
  for (const error of await Promise.all(writes)) assert.equal(error.code, 'ABORT_ERR')
  await link.open()
  assert.equal(await read, undefined)
})
