/** A declared field is obeyed both in the query and in the body, and two different values are refused. */
import assert from 'node:assert/strict'
import { request } from 'node:http'
import { json } from 'node:stream/consumers'
import { test } from 'node:test'
import type { RouteCall } from '../../../engine/plugin.ts'
import { type Answer, api, routeOf } from '../../support/http-api.ts'

function assertRefused({ status, body }: Answer, message: RegExp): void {
  assert.equal(status, 400, message.source)
  assert.match(body.error.message, message)
}

test('fields of the body are obeyed in the query, with their types', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { auth: true } })
  const { id, token } = await db.plugin('auth').bootstrap()
  const headers = { authorization: `Bearer ${token}` }
  const create = (query: string, body?: unknown) => call('POST', `/api/v1/tokens?${query}`, { headers, body })

  const { data } = (await create('ttl=60', { name: 'a' })).body
  assert.ok(data.expiresIn > 0 && data.expiresIn <= 60)
  const listed = (await create('name=17&roles=viewer,editor&roles=admin')).body.data
  assert.deepEqual(
    [listed.name, listed.roles.toSorted(), listed.expiresIn],
    ['17', ['admin', 'editor', 'viewer'], null],
  )
  assert.equal((await create('name=b&ttl=60', { name: 'b', ttl: 60 })).status, 200)

  assertRefused(
    await create('ttl=60', { name: 'c', ttl: null }),
    /^ttl: found different values in the query and the body/,
  )
  assertRefused(await create('ttl=60&ttl=5', { name: 'c' }), /^ttl: found 2 times in the query/)
  assertRefused(
    await create('ttl=soon', { name: 'c' }),
    /^query\.ttl: found text of 4 characters, expected number/,
  )
  assertRefused(await create('ttl=', { name: 'c' }), /^query\.ttl: found text of 0 characters/)
  assertRefused(await create('grants=[{', { name: 'c' }), /^grants: /)
  assertRefused(await create('ttl=60'), /"name" is missing/)
  const role = `/api/v1/tokens/${data.id}/roles/viewer`
  assertRefused(await call('PUT', `${role}?id=${id}`, { headers }), /^id: .* in the path and the query/)
  assertRefused(
    await call('PUT', role, { headers, body: { role: 'admin' } }),
    /^role: .* in the path and the body/,
  )
  assert.equal((await call('PUT', `${role}?role=viewer`, { headers })).status, 200)
  assert.equal((await db.plugin('auth').listTokens()).length, 4)
})

test('the routes for keys and queries take their fields from both places', async (t) => {
  const { db, call, url } = await api(t, {}, { plugins: { query: true } })
  assert.equal(
    (await call('PUT', '/api/v1/kv?ttl=60', { body: { key: 'a', value: 1, ttl: 60 } })).status,
    200,
  )
  assert.equal((await call('POST', '/api/v1/kv/a/touch?ttl=600')).status, 200)
  assert.ok((await db.ttl('a'))! > 60)
  assert.equal((await call('PUT', '/api/v1/kv/b?value={"n":1}')).status, 200)
  assert.equal((await call('POST', '/api/v1/delete-where?dryRun', { body: { prefix: 'b' } })).status, 200)

  assertRefused(
    await call('PUT', '/api/v1/kv/b?ttl=5', { body: { value: 2, ttl: 6 } }),
    /^ttl: found different/,
  )
  assertRefused(await call('PUT', '/api/v1/kv/b?value=12345678901234567891'), /^value: /)
  const text = { body: 'two', headers: { 'content-type': 'text/plain' } }
  assertRefused(await call('PUT', '/api/v1/kv/b?value=2', text), /^value: found in the query/)
  assertRefused(await call('DELETE', '/api/v1/kv', { body: { key: true } }), /^body\.key: found true/)
  assertRefused(await call('DELETE', '/api/v1/kv', { body: { key: null } }), /^body\.key: found null/)
  // An unset variable in `curl -d "$BODY"` must not select all keys.
  assertRefused(await call('POST', '/api/v1/count', { body: '' }), /^invalid JSON/)
  assertRefused(await call('DELETE', '/api/v1/kv?key=a', { body: { key: 'b' } }), /^key: found different/)
  assert.deepEqual(await db.get('b'), { n: 1 })

  // `fetch` cannot send a GET with a body.
  const list = (fields: object): Promise<Answer['body']> =>
    new Promise((resolve, reject) => {
      const headers = { 'content-type': 'application/json', 'transfer-encoding': 'chunked' }
      request(`${url}/api/v1/kv`, { headers, agent: false }, (response) => resolve(json(response)))
        .on('error', reject)
        .end(JSON.stringify(fields))
    })
  assert.deepEqual((await list({ prefix: 'a' })).data, { a: 1 })
  assert.equal((await list({ prefix: 'a'.repeat(70_000) })).error.code, 'PAYLOAD_TOO_LARGE')
})

test('a guard is checked in both places, and a condition that a route cannot check is refused', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { query: true, coordination: true } })
  const { revision } = await db.put('lock', 1)
  await db.put('a', 1)
  const [held, lost] = [revision, revision + 7].map((createRevision) => ({ key: 'lock', createRevision }))
  const remove = (query: string, body: unknown) => call('DELETE', `/api/v1/kv/a?${query}`, { body })

  assert.equal((await remove('', { guard: lost })).body.error?.code, 'GUARD_FAILED')
  const where = await call('POST', `/api/v1/delete-where?guard=${revision + 7}:lock`, {
    body: { prefix: 'a' },
  })
  assert.equal(where.body.error?.code, 'GUARD_FAILED')
  const lock = await call('POST', '/api/v1/locks/acquire', { body: { name: 'report', guard: lost } })
  assert.equal(lock.body.error?.code, 'GUARD_FAILED')
  assertRefused(await remove(`guard=${revision}:lock`, { guard: lost }), /^guard: found different/)
  assertRefused(await remove('', { guard: { key: 'lock' } }), /^body\.guard: found an object/)
  assertRefused(await remove('', `{"guard":${JSON.stringify(lost)},}`), /^invalid JSON/)
  assertRefused(await remove('', { ifRevision: 99 }), /^ifRevision: .*Use If-Match/)
  assertRefused(
    await call('DELETE', '/api/v1/indexes/x', { body: { guard: held } }),
    /^guard: .*cannot check/,
  )
  assert.equal((await remove(`guard=${revision}:lock`, { guard: held })).body.data.deleted, true)
  assert.equal((await remove('', { timeout_ms: null })).status, 200)
})

test('a route keeps the fields of an open body, and a name that it declares twice', async (t) => {
  const text = { type: 'string' }
  const route = {
    method: 'PUT',
    path: '/users/:name',
    params: { type: 'object', properties: { name: text } },
    query: { type: 'object', properties: { note: text } },
    body: { type: 'object', properties: { name: text } },
    responses: { 200: { description: 'The request.', schema: {} } },
    handle: ({ params, query, body }: RouteCall) => ({ params, query, body }),
  }
  const { call } = await api(t, {}, routeOf(route))
  const body = { name: 'new', note: 'data' }
  const { data } = (await call('PUT', '/api/v1/users/old?note=option', { body })).body
  assert.deepEqual(data, { params: { name: 'old' }, query: { note: 'option' }, body })
})

test('a route keeps the entries of a map in its body, and moves the other fields', async (t) => {
  const text = { type: 'string' }
  const entries = { name: 'other', owner: 'shop', tier: 'front' }
  for (const [schema, body, query] of [
    [{ additionalProperties: false, patternProperties: { '^\\p{Ll}+$': text } }, entries, {}],
    [{ additionalProperties: text }, entries, {}],
    [{ unevaluatedProperties: false, allOf: [{ patternProperties: { '.': text } }] }, entries, {}],
    [
      { additionalProperties: false, patternProperties: { '^name$': text, '^t': text } },
      { name: 'other', tier: 'front' },
      { owner: 'shop' },
    ],
  ]) {
    const route = {
      method: 'PUT',
      path: '/labels/:name',
      query: { type: 'object', properties: { owner: text } },
      body: { type: 'object', ...schema },
      responses: { 200: { description: 'The request.', schema: {} } },
      handle: (call: RouteCall) => ({ query: call.query, body: call.body }),
    }
    const { call } = await api(t, {}, routeOf(route))
    assert.deepEqual((await call('PUT', '/api/v1/labels/web', { body: entries })).body.data, { query, body })
  }
})

test('a deletion refuses `expected` in its body, because it cannot compare values', async (t) => {
  const { db, call } = await api(t)
  await db.put('a', 1)
  for (const path of ['/api/v1/kv/a', '/api/v1/kv?key=a'])
    assertRefused(await call('DELETE', path, { body: { expected: 2 } }), /^expected: .* Use If-Match/)
  assert.equal(await db.get('a'), 1)
})
