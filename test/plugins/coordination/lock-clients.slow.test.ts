// Locks through connect() and over plain HTTP.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect, type Store } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { track } from './lock-fixture.ts'

test('locks of other processes', async (t) => {
  const dir = await temporary(t)
  const plugins = { coordination: true, http: { port: 0 }, prometheus: { listen: false } }
  const db = await fileNode(t, dir, { storage: { dir, fsync: 'never' }, plugins })
  const client = await connect(dir)
  atEnd(t, () => client.close())
  const ttl = 3600
  const untilKeys = (count: number) => until(`${count} keys`, async () => (await db.status()).keys === count)
  const waiting = async (prefix: string): Promise<number> =>
    (await db.locks.list({ prefix })).reduce((sum, lock) => sum + lock.waiting, 0)

  await t.test('a release wakes one of 1,000 waiters on one connection', async () => {
    const first = await db.lock('one', { ttl })
    const abort = new AbortController()
    const views: Store[] = Array.from({ length: 1000 }, () => client.with({}))
    const waiters = views.map((view) =>
      track(view.lock('one', { ttl, signal: AbortSignal.any([abort.signal]) })),
    )
    await untilKeys(1001)
    await first.release()
    await until('one holds', () => waiters[0]!.isDone)
    await waiters[0]!.value!.release()
    await until('the next holds', () => waiters[1]!.isDone)
    assert.equal(waiters.filter(({ isDone }) => isDone).length, 2)
    assert.match(await db.plugin('prometheus').text(), /^concord_coordination_lock_wakeups_total 2$/m)
    abort.abort()
    await untilKeys(1)
  })

  await t.test('one connection waits for more locks than it has streams and requests', async () => {
    const keys = Array.from({ length: 300 }, (_, at) => `locks/many/${at}/holder`)
    await db.putMany(keys.map((key) => ({ key, value: { permits: 1 } })))
    const sections = keys.map((_, at) => client.lock(`many/${at}`, { ttl }, () => at))
    await untilKeys(601)
    await db.deleteMany(keys)
    assert.deepEqual(await Promise.all(sections), [...keys.keys()])
  })

  const post = async (step: string, body: object, signal: AbortSignal | null = null) => {
    const response = await fetch(`${db.plugin('http').url}/api/v1/locks/${step}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ name: 'http', ...body }),
      signal,
    })
    const { data, error } = (await response.json()) as {
      data: { id: string; fencingToken: number; guard: string; validMs: number; released: boolean }
      error?: { code: string }
    }
    return { ...data, outcome: `${response.status} ${error?.code ?? 'ok'}` }
  }

  await t.test('HTTP has acquire, renew and release', async () => {
    const { id, fencingToken } = await post('acquire', { ttl, id: 'mine' })
    assert.equal((await post('acquire', { ttl, id })).fencingToken, fencingToken)
    assert.equal((await post('acquire', { ttl })).outcome, '409 LOCK_HELD')
    assert.equal((await post('acquire', { ttl: 0.001 })).outcome, '400 INVALID_TTL')
    assert.equal((await post('renew', { id, fencingToken, ttl })).validMs, ttl * 1000)
    assert.equal((await post('renew', { id, fencingToken: fencingToken - 1 })).outcome, '409 LOCK_LOST')
    const next = post('acquire', { ttl, waitMs: 600_000 })
    await until('it waits', async () => (await waiting('http')) === 1)
    assert.equal((await post('release', { id, fencingToken: fencingToken + 1 })).released, false)
    assert.equal((await post('release', { id, fencingToken })).released, true)
    assert.ok((await next).fencingToken > fencingToken)
    assert.equal((await post('renew', { id, fencingToken })).outcome, '409 LOCK_LOST')
  })

  await t.test('the guard from acquire goes into the query of a write as it is', async () => {
    const name = 'a&b c/100%'
    const { id, guard } = await post('acquire', { name, ttl })
    const put = async (): Promise<number> => {
      const response = await fetch(`${db.plugin('http').url}/api/v1/kv/report?guard=${guard}`, {
        method: 'PUT',
        headers: { 'content-type': 'application/json' },
        body: '{"value":1}',
      })
      await response.text()
      return response.status
    }
    assert.equal(await put(), 200)
    await post('release', { name, id })
    assert.equal(await put(), 409)
  })

  await t.test('an HTTP waiter leaves the queue when it disconnects, or its node closes', async () => {
    const abort = new AbortController()
    track(post('acquire', { ttl, waitMs: 600_000 }, abort.signal))
    const staying = post('acquire', { ttl, waitMs: 600_000 })
    await until('both wait', async () => (await waiting('http')) === 2)
    abort.abort()
    await until('one has left', async () => (await waiting('http')) === 1)
    await client.close()
    await db.close()
    assert.equal((await staying).outcome, '503 STOPPED')
  })
})
