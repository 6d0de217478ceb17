// A write honours or refuses each part of its request, and its response loses nothing.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Route } from '../../../engine/plugin.ts'
import { api, routeOf } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'

const KEY = '/api/v1/kv/k'
const OWN = '/api/v1/own'
const responses = { 200: { description: 'Anything.', schema: {} } }

function withRoute(t: TestContext, parts: Partial<Route>) {
  const route = { path: '/own', method: 'POST', responses, handle: () => 'done', ...parts }
  return api(t, {}, routeOf(route))
}

test('every writing route that does not list Idempotency-Key or Content-Range refuses it', async (t) => {
  const plugins = { auth: true, cache: true, coordination: true, 'event-stream': true, query: true }
  const { call, db, document } = await api(t, {}, { plugins })
  const authorization = `Bearer ${(await db.plugin('auth').bootstrap()).token}`
  const reads = /\/(get|watch|query|query-page|count|explain)$/
  for (const [template, methods] of Object.entries(document.paths))
    for (const [method, described] of Object.entries(methods)) {
      if (method === 'get' || (reads.test(template) && !template.includes('limits'))) continue
      for (const name of ['Idempotency-Key', 'Content-Range']) {
        if (JSON.stringify(described).includes(`"name":"${name}"`)) continue
        const headers = { authorization, [name]: 'bytes 5-9/10' }
        const { body } = await call(method.toUpperCase(), template.replaceAll(/\{\w+\}/g, 'x'), { headers })
        assert.match(body.error.message, new RegExp(`^${name}: found`), `${method} ${template}`)
      }
    }
})

test('the route of a plugin gets these headers only if it lists them, and a read ignores them', async (t) => {
  const listed = { description: 'Honoured.', schema: { type: 'string' } }
  for (const name of ['idempotency-key', 'content-range']) {
    const sent = { headers: { [name]: 'bytes 5-9/10' } }
    const statusOf = async (route: Partial<Route>) =>
      (await (await withRoute(t, route)).call(route.method ?? 'POST', OWN, sent)).status
    assert.equal(await statusOf({}), 400)
    assert.equal(await statusOf({ headers: { [name]: listed } }), 200)
    assert.equal(await statusOf({ method: 'GET' }), 200)
  }
})

test('a write without a body of its own refuses unknown fields', async (t) => {
  const { call, db } = await api(t)
  await db.put('k', 1)
  for (const body of [{ ifrevision: 7 }, { requestId: 'once' }, [1], '"k"', '{no JSON'])
    assert.equal((await call('DELETE', KEY, { body })).status, 400, JSON.stringify(body))
  assert.equal(await db.get('k'), 1)
  for (const body of [{}, { dryRun: false }, 'null', ''])
    assert.equal((await call('DELETE', KEY, { body })).status, 200, JSON.stringify(body))
  const own = await withRoute(t, {})
  assert.match((await own.call('POST', OWN, { body: { force: false } })).body.error.message, /no "force"/)
})

test('text comes back unchanged, and is read in its charset or refused', async (t) => {
  const { call, db, url } = await api(t)
  const put = async (type: string, body: Uint8Array) => {
    const { status } = await call('PUT', KEY, { body, headers: { 'content-type': type } })
    return status === 200 ? db.get('k') : status
  }
  const csv = Buffer.from('\ufeffZoë,Köln\r\n')
  await put('text/plain', csv)
  const read = await fetch(url + KEY, { headers: { accept: 'text/plain' } })
  assert.deepEqual(Buffer.from(await read.arrayBuffer()), csv)

  const utf16 = Buffer.from('\ufeffZoë', 'utf16le')
  assert.equal(await put('text/plain; charset="ISO-8859-1"', Buffer.from('Ã©', 'latin1')), 'Ã©')
  assert.equal(await put('text/plain; charset=us-ascii', Buffer.from('müller')), 'müller')
  assert.equal(await put('text/plain; charset=utf-16le', Buffer.from('Zoe', 'utf16le')), 'Zoe')
  assert.equal(await put('text/plain; charset=UTF-16', Buffer.from(utf16).swap16()), 'Zoë')
  for (const charset of ['latin1', 'utf-16', 'klingon'])
    assert.equal(await put(`application/json; charset=${charset}`, Buffer.from('{"value":"é"}')), 'é')
  assert.equal(await put('application/json; charset=latin1', Buffer.from('{"value":"é"}', 'latin1')), 400)
  assert.equal(await put('application/json', Buffer.from('\ufeff{"value":1}')), 1)
  assert.equal(await put('text/plain', utf16), 400)
  assert.equal(await put('text/plain; charset=klingon', csv), 415)
})

test('a handler that gets bytes is spared a charset or an encoding that it does not expect', async (t) => {
  const listed = { description: 'Honoured.', schema: { type: 'string' } }
  const bodyTypes = ['text/csv', 'application/x-ndjson', 'application/ld+json']
  for (const route of [{ bodyTypes }, { hasStream: true }] as const) {
    const plain = await withRoute(t, route)
    const aware = await withRoute(t, {
      ...route,
      headers: { 'content-type': listed, 'content-encoding': listed },
    })
    for (const [status, headers] of [
      [200, { 'content-type': 'text/csv; charset=UTF-8' }],
      [200, { 'content-type': 'application/x-ndjson; charset=latin1' }],
      [200, { 'content-type': 'application/ld+json; charset=latin1' }],
      [415, { 'content-type': 'text/csv; charset=latin1' }],
      [415, { 'content-type': 'text/csv', 'content-encoding': 'gzip' }],
    ] as const) {
      assert.equal((await plain.call('POST', OWN, { body: 'a', headers })).status, status)
      assert.equal((await aware.call('POST', OWN, { body: 'a', headers })).status, 200)
    }
  }
})

test('a body of millions of objects is refused before it is built, on any route', async (t) => {
  const { call } = await api(t)
  const items = '{},'.repeat(2_000_000)
  for (const [method, path] of [
    ['PUT', KEY],
    ['DELETE', KEY],
    ['POST', '/api/v1/kv/bulk/get'],
  ] as const) {
    const { body } = await call(method, path, { body: `{"value":[${items}{}]}` })
    assert.equal(body.error.code, 'PAYLOAD_TOO_LARGE', `${method} ${path}`)
  }
  assert.match((await call('PUT', KEY, { body: '['.repeat(100_000) })).body.error.message, /nested levels/)
  // Brackets in a string cost nothing, so this body is parsed.
  assert.equal((await call('PUT', KEY, { body: { value: `"${items}` } })).body.error.code, 'VALUE_TOO_LARGE')
})

test('a handwritten route sends the values that JSON lacks, or fails', async (t) => {
  let result: unknown
  const { call } = await withRoute(t, { method: 'GET', handle: () => result })
  const sent = async (value: unknown) => {
    result = { value }
    const { status, body } = await call('GET', OWN)
    return status === 200 ? body.data.value : status
  }
  assert.deepEqual(await sent([new Set(['eve'])]), [{ $set: ['eve'] }])
  assert.deepEqual(await sent(new Map([[1, 2n]])), { $map: [[1, { $bigint: '2' }]] })
  assert.deepEqual(await sent([Uint8Array.of(1), Infinity]), [{ $bytes: 'AQ==' }, { $number: 'Infinity' }])
  assert.deepEqual(await sent([{ $set: [1] }, new Date(0)]), [{ $set: [1] }, '1970-01-01T00:00:00.000Z'])
  assert.equal(await sent(new Set([1]).values()), 500)
})

test('the window of rateLimit ends in time after the clock is set back', async (t) => {
  const { call } = await api(t, { rateLimit: 1, rateWindowMs: 200 })
  const statusOf = async () => (await call('GET', KEY)).status
  await until('the limit is reached', async () => (await statusOf()) === 429)
  const now = Date.now
  t.mock.method(Date, 'now', () => now() - 3_600_000)
  await until('the window has ended', async () => (await statusOf()) === 404)
})
