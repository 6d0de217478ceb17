// Calls that keep or free something get through, however many other calls wait in the client or on the node.

import assert from 'node:assert/strict'
import { getEventListeners, once } from 'node:events'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { type Config, type Remote, connect } from '../../../runtime/index.ts'
import { KIND, PROTOCOL } from '../../../runtime/protocol/frames.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { RawClient, clientOf, listening } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))
const ignore = (): void => undefined
const NEVER = { minRevision: 2 ** 40, timeoutMs: 600_000 }

/** A node whose operation `stall` is a write that ends only when its caller leaves. */
async function stalling(t: TestContext, config: Config = {}) {
  const dir = await temporary(t)
  let stalled = 0
  const stall = operation({
    summary: 'wait',
    input: { load: { type: 'value', optional: true } },
    access: 'store',
    effect: 'write',
    timeoutMs: 600_000,
    run: ({ signal }) => new Promise((resolve) => (stalled++, signal.addEventListener('abort', resolve))),
  })
  const use = [
    definePlugin({ name: 'stalling', version: '1.0.0', apiVersion: 1, setup: ignore, operations: { stall } }),
  ]
  const plugins = { stalling: true, coordination: true, http: { port: 0 }, ...config.plugins } as const
  const node = await fileNode(t, dir, { timeoutMs: 60_000, shutdownMs: 1, ...config, use, plugins })
  const url = node.plugin('http').url!
  const client = async (kind: string): Promise<Remote> => {
    if (kind === 'the socket') return clientOf(t, join(dir, 'data'))
    const db = await connect(url, { shutdownMs: 0 })
    atEnd(t, () => db.close())
    return db
  }
  return { node, url, client, stalled: () => stalled }
}

/** Resolves with the code of the error. */
const stall = (db: object, load?: string): Promise<string> =>
  (db as unknown as { stall(input: object): Promise<never> }).stall({ load }).catch(({ code }) => code)

for (const kind of ['the socket', 'HTTP']) {
  test(`a lock and a registration are renewed behind a burst of writes, through ${kind}`, async (t) => {
    const clock = stopSystemClock(t)
    const { node, client } = await stalling(t, { limits: { queueBytes: 16 * 2 ** 20 } })
    const db = await client(kind)
    const burst = new AbortController()
    const write = (): Promise<string> => stall(db.with({ signal: burst.signal }), 'x'.repeat(2 ** 19))
    await db.register('api', { address: 'here', ttl: 30 })
    await db.lock('job', { ttl: 30 }, async ({ guard, signal }) => {
      // More than the client accepts.
      assert.equal(await times(80, write).at(-1), 'OVERLOADED')
      void times(20, write)
      const { revision } = await node.status()
      await clock.advance(10_100)
      await until('both are renewed', async () => (await node.status()).revision >= revision + 2)
      assert.ok((await node.get(guard.key)) && !signal.aborted)
      burst.abort()
    })
    assert.deepEqual(await node.locks.list(), [])
  })

  test(`the run of a schedule is renewed behind a burst of writes, through ${kind}`, async (t) => {
    const clock = stopSystemClock(t)
    const { node, client } = await stalling(t, { limits: { queueBytes: 16 * 2 ** 20 } })
    const db = await client(kind)
    const burst = new AbortController()
    const write = (): Promise<string> => stall(db.with({ signal: burst.signal }), 'x'.repeat(2 ** 19))
    const started = Promise.withResolvers<void>()
    const job = (): Promise<unknown> => (started.resolve(), once(burst.signal, 'abort'))
    await db.schedule('import', '0 0 0 1 1 * 2999', job, { ttl: 30 })
    await node.schedules.run({ name: 'import' })
    await started.promise
    assert.equal(await times(80, write).at(-1), 'OVERLOADED')
    void times(20, write)
    const { revision } = await node.status()
    await clock.advance(10_100)
    await until('the run is renewed', async () => (await node.status()).revision > revision)
    burst.abort()
    await until('the run has ended', async () => (await node.schedules.list())[0]!.counts.ok === 1)
  })

  test(`the release of a lock follows the writes that its holder has not awaited, through ${kind}`, async (t) => {
    const { node, client } = await stalling(t)
    const db = await client(kind)
    const options = { timeoutMs: 60_000 }
    let writes: Promise<unknown>[] = []
    await db.lock('job', { ttl: 600, ...options }, ({ guard }) => {
      writes = times(6000, (at) => db.put(`k/${at}`, at, { guard, ...options }))
    })
    await Promise.all(writes)
    assert.deepEqual(await node.locks.list(), [])
  })

  test(`locks and listings continue while waiting calls fill the node, through ${kind}`, async (t) => {
    const { node, client, stalled } = await stalling(t)
    await node.putMany(times(300, (at) => ({ key: `k/${at}`, value: at })))
    const [db, ...others] = await Promise.all(times(5, () => client(kind)))
    const ticket = { name: 'job', id: 'a' }
    const { token: fencingToken } = await db!.locks.enqueue({ ...ticket, ttl: 600 })
    const entries = db!.entries({ prefix: 'k/' })
    await entries.next()
    for (const other of others) void times(2048, () => stall(other))
    await until('the share of busy clients is used', () => stalled() > 7900)
    // Far more bytes than may wait for each client.
    void times(2000, () => db!.get('k'.repeat(200), NEVER).catch(ignore))

    assert.deepEqual(await db!.locks.renew({ ...ticket, fencingToken }), { state: 'held' })
    assert.equal((await entries.toArray()).length, 299)
    assert.deepEqual(await db!.locks.release(ticket), { released: true })
  })
}

test('a transaction commits while waiting reads fill the node', async (t) => {
  const { client, node } = await listening(t, { inFlight: 8 })
  const db = await client()
  await db.txn(
    async (tx) => {
      await tx.get('k')
      void times(20, () => db.get('k', NEVER).catch(ignore))
      await new Promise((resolve) => setImmediate(resolve))
      tx.put('k', 1)
    },
    { timeoutMs: 60_000 },
  )
  assert.equal(await node.get('k'), 1)
})

test('a closing node answers the writes that an urgent request has passed', async (t) => {
  const { endpoint, sessions } = await listening(t, { inFlight: 1 })
  const standby = new RawClient(t, endpoint.path)
  standby.send(
    { kind: KIND.hello, head: { protocols: [PROTOCOL], version: 'test', standby: { sinceMs: 0 } } },
    { id: 1, head: { method: 'get', key: 'k', options: NEVER } },
    { id: 2, head: { method: 'delete', key: 'k' } },
    { id: 3, head: { method: 'close', iterator: 0 } },
  )
  await standby.message(({ id }) => id === 3)
  await sessions.dismissStandbys()
  const { head } = await standby.message(({ kind }) => kind === KIND.closing)
  assert.deepEqual(head, { lastId: 3, isSuccessor: true })
  assert.equal((await standby.message(({ id }) => id === 2)).kind, KIND.answer)
})

for (const limit of ['requests', 'connections', 'rateLimit']) {
  test(`the routes of locks renew and release while waiters use up ${limit}`, async (t) => {
    const { node, url } = await stalling(t, {
      plugins: { http: { port: 0, [limit]: 3, rateWindowMs: 3_600_000 } },
    })
    const post = async (step: string, body: object): Promise<number> => {
      const response = await fetch(new URL(`/api/v1/locks/${step}`, url), {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ name: 'job', ...body }),
      })
      await response.text()
      return response.status
    }
    const { token: fencingToken } = await node.locks.enqueue({ name: 'job', id: 'holder', ttl: 600 })
    const waiters = ['a', 'b', 'c'].map((id) => post('acquire', { id, waitMs: 60_000 }))
    await until('all wait', async () => (await node.locks.list())[0]!.waiting === 3)
    assert.equal(await post('acquire', {}), limit === 'rateLimit' ? 429 : 503)

    assert.equal(await post('renew', { id: 'holder', fencingToken }), 200)
    assert.equal(await post('release', { id: 'holder' }), 200)
    assert.equal(await Promise.race(waiters), 200)
    for (const id of ['a', 'b', 'c']) await node.locks.release({ name: 'job', id })
    await Promise.all(waiters)
  })
}

test("a holder's renewal does not queue behind those of all waiters", async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const renewed: string[] = []
  const recording = definePlugin({
    name: 'recording',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) =>
      ctx.hooks.authorize.tap(({ operation: name, access }) => {
        if (name === 'locks.renew') renewed.push(Object(access[0]).prefix)
      }),
  })
  const plugins = { coordination: true, recording: true }
  const node = await fileNode(t, dir, { use: [recording], timeoutMs: 60_000, plugins })
  const db = await clientOf(t, join(dir, 'data'))
  await node.locks.enqueue({ name: 'busy', id: 'other', ttl: 3600 })
  const leaving = new AbortController()
  const waiters = times(600, () => db.lock('busy', { ttl: 30, signal: leaving.signal }).catch(ignore))
  await until('all wait', async () => (await db.locks.list())[0]!.waiting === 600)
  // Its renewal is due together with theirs, and last.
  const holder = await db.lock('held', { ttl: 30 })
  assert.equal(getEventListeners(leaving.signal, 'abort').length, 1)

  await clock.advance(10_100)
  await until('all are renewed', () => renewed.length >= 601)
  assert.ok(renewed.indexOf('locks/held/') <= 256, `it was renewal ${renewed.indexOf('locks/held/')}`)
  leaving.abort()
  await Promise.all([...waiters, holder.release()])
  await until('all have left', async () => (await db.locks.list())[0]!.waiting === 0)
})
