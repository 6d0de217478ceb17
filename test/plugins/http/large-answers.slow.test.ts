// Large requests and responses: a normal bulk call succeeds, what is too large is refused before it is built,
// and other requests are served meanwhile.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { api } from '../../support/http-api.ts'

test('500 values of 10 KB are written and read in one call each', async (t) => {
  const { call } = await api(t)
  const operations = Array.from({ length: 500 }, (_, at) => ({
    key: `k${at}`,
    value: `${at}${'x'.repeat(10_000)}`,
  }))
  assert.equal((await call('POST', '/api/v1/kv/bulk', { body: { operations } })).status, 200)
  const { body } = await call('POST', '/api/v1/kv/bulk/get', {
    body: { keys: operations.map(({ key }) => key) },
  })
  for (const { key, value } of operations)
    assert.deepEqual(body.data[key], { status: 'ok', value, revision: 1 })
  assert.deepEqual(
    Object.keys(body.data),
    operations.map(({ key }) => key),
    'in the order of the request',
  )
})

test('a large response is written in parts, and other requests are served in between', async (t) => {
  const { call, db, url } = await api(t)
  // Each value is a part. They are small, so that a full socket is not what makes the server wait.
  const keys = Array.from({ length: 500 }, (_, at) => `k${at}`)
  await Promise.all(keys.map((key) => db.put(key, { text: 'x'.repeat(2000), at: new Date(0) })))
  // Each reading of the clock ends a slice of time, whatever the speed of the machine.
  const { monotonicMs } = { ...systemPorts.clock }
  let addedMs = 0
  t.mock.method(systemPorts.clock, 'monotonicMs', () => monotonicMs() + (addedMs += 2))
  // The date of a value shows when the value is encoded.
  const { toISOString } = Date.prototype
  let encoded = 0
  t.mock.method(Date.prototype, 'toISOString', function (this: Date) {
    if (this.getTime() === 0) encoded++
    return toISOString.call(this)
  })
  let isOver = false
  let probes = 0
  const large = call('POST', '/api/v1/kv/bulk/get', { body: { keys } }).finally(() => (isOver = true))
  while (!isOver) {
    assert.equal((await fetch(`${url}/livez`)).status, 200)
    if (encoded > 0 && encoded < keys.length) probes++
  }
  const { body } = await large
  assert.equal(body.data['k499'].value.at.$date, '1970-01-01T00:00:00.000Z')
  assert.ok(probes > 5, `${probes} probes while the response was encoded`)
})

test('an oversized result is 413; a list is paginated', async (t) => {
  const { call, db } = await api(t)
  const keys = Array.from({ length: 70 }, (_, at) => `k${String(at).padStart(2, '0')}`)
  for (const key of keys) await db.put(key, 'x'.repeat(1_000_000))
  const refused = await call('POST', '/api/v1/kv/bulk/get', { body: { keys } })
  assert.deepEqual([refused.status, refused.body.error.code], [413, 'BATCH_TOO_LARGE'])
  assert.equal(refused.body.error.details.limit, 64 * 1024 * 1024)
  const found: string[] = []
  for (let query = ''; ;) {
    const { body, text } = await call('GET', `/api/v1/kv${query}`)
    assert.ok(text.length < 6_000_000)
    found.push(...Object.keys(body.data))
    if (!body.page.has_more) break
    query = `?cursor=${body.page.next_cursor}`
  }
  assert.deepEqual(found, keys)
})
