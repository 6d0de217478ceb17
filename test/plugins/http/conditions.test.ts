// No write ignores `If-Match` or `If-None-Match`: a route either checks the header or refuses it.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { type Answer, api, type Api } from '../../support/http-api.ts'

type Headers = Record<string, string>
/** Sends a request that writes the key `k`, which is at revision 2. */
type Write = (call: Api['call'], headers: Headers) => Promise<Answer>

const WRITES = {
  'PUT /kv/{key}': (call, headers) => call('PUT', '/api/v1/kv/k', { headers, body: { value: 3 } }),
  'PUT /kv': (call, headers) => call('PUT', '/api/v1/kv?key=k', { headers, body: { value: 3 } }),
  'DELETE /kv/{key}': (call, headers) => call('DELETE', '/api/v1/kv/k', { headers }),
  'DELETE /kv': (call, headers) => call('DELETE', '/api/v1/kv?key=k', { headers }),
  'POST /kv/{key}/touch': (call, headers) =>
    call('POST', '/api/v1/kv/k/touch', { headers, body: { ttl: 600 } }),
  'POST /revert': (call, headers) =>
    call('POST', '/api/v1/revert', { headers, body: { key: 'k', revision: 1 } }),
  'POST /console/save': (call, headers) =>
    call('POST', '/api/v1/console/save', { headers, body: { key: 'k', value: 3, ifRevision: 2, ttl: null } }),
} satisfies Record<string, Write>
const touch = WRITES['POST /kv/{key}/touch']
const revert = WRITES['POST /revert']

const shop = definePlugin({
  name: 'shop',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    'shop.order': operation({
      summary: 'order',
      access: 'store',
      effect: 'write',
      touches: () => [],
      run: () => 'ordered',
    }),
  },
  setup({ routes }) {
    const common = {
      method: 'PUT',
      tag: 'Shop',
      summary: 'For a test',
      permission: 'store',
      responses: { 200: { description: 'The header.', schema: {} } },
    } as const
    routes.add({ ...common, path: '/shop/plain', handle: () => 'written' })
    routes.add({
      ...common,
      path: '/shop/checking',
      headers: { 'if-match': { description: 'The version.', schema: { type: 'string' } } },
      handle: ({ headers }) => headers['if-match'],
    })
  },
})

async function withKey(t: TestContext, more: object = {}): Promise<Api> {
  const plugins = { 'event-stream': true, console: true, ...more }
  const served = await api(t, {}, { use: [shop], plugins })
  await served.db.put('k', 'one')
  await served.db.put('k', 'two')
  return served
}

for (const [name, write] of Object.entries(WRITES)) {
  describe(name, () => {
    test('writes nothing if the condition does not hold', async (t) => {
      const { call, db } = await withKey(t)
      const stale = ['"1"', '"1", "9"', 'W/"2"'].map((tag) => ({ 'if-match': tag }))
      for (const headers of [...stale, { 'if-none-match': '*' }]) {
        const answer = await write(call, headers)
        assert.deepEqual([answer.status, answer.headers.get('etag')], [412, '"2"'], answer.text)
        assert.equal(answer.body.error.details.value, 'two')
      }
      assert.equal((await db.getEntry('k'))?.revision, 2)
      await db.delete('k')
      for (const tag of ['*', '"2"']) assert.equal((await write(call, { 'if-match': tag })).status, 412)
      assert.equal(await db.get('k'), undefined)
    })

    test('applies only one of several requests with the same ETag', async (t) => {
      for (const tag of ['"2"', '"1", "2-text"']) {
        const { call } = await withKey(t)
        const answers = await Promise.all([1, 2, 3].map(() => write(call, { 'if-match': tag })))
        assert.deepEqual(
          answers.map(({ status }) => status).sort((a, b) => a - b),
          [200, 412, 412],
        )
      }
    })

    test('accepts If-Match: * for a key that exists', async (t) => {
      const { call, db } = await withKey(t)
      assert.equal((await write(call, { 'if-match': '*' })).status, 200)
      assert.notEqual((await db.getEntry('k'))?.revision, 2)
    })
  })
}

test('If-None-Match: * holds for an absent key', async (t) => {
  const { call, db } = await withKey(t)
  const headers = { 'if-none-match': '*' }
  await db.delete('k')
  assert.equal((await touch(call, headers)).status, 404)
  assert.equal((await call('DELETE', '/api/v1/kv/k', { headers })).body.data.deleted, false)
  assert.equal((await revert(call, headers)).status, 200)
  assert.equal(await db.get('k'), 'one')
})

test('the retry of a conditional touch or revert gets the first result', async (t) => {
  for (const write of [touch, revert]) {
    for (const tag of ['"2"', '"1", "2", "9"']) {
      const { call } = await withKey(t)
      const headers = { 'if-match': tag, 'idempotency-key': 'once' }
      const [first, second] = [await write(call, headers), await write(call, headers)]
      assert.deepEqual([first.status, second.text], [200, first.text])
    }
  }
  const refused = await revert((await withKey(t)).call, { 'if-match': '*', 'idempotency-key': 'once' })
  assert.match(refused.body.error.message, /^If-Match: found \* together with Idempotency-Key/)
})

test('every other route that writes refuses both headers by name', async (t) => {
  const { call, document } = await withKey(t, { coordination: true, cache: true, query: true, shop: true })
  const reading = ['/kv/bulk/get', '/caches/get', '/query', '/query-page', '/count', '/explain', '/watch']
  const routes = Object.entries(document.paths).flatMap(([path, item]) =>
    Object.keys(item).map((method) => [method.toUpperCase(), path.replace('/api/v1', '')] as const),
  )
  for (const [method, path] of routes) {
    if (method === 'GET' || reading.includes(path) || `${method} ${path}` in WRITES) continue
    for (const name of path === '/shop/checking' ? ['If-None-Match'] : ['If-Match', 'If-None-Match']) {
      const sent = { headers: { [name]: '*' }, body: {} }
      const { status, text } = await call(method, `/api/v1${path.replaceAll(/[{}]/g, '')}`, sent)
      assert.ok(status === 400 && text.includes(`"${name}: found *`), `${method} ${path}: ${text}`)
    }
  }
  const headers = { 'if-match': '"2"' }
  assert.equal((await call('PUT', '/api/v1/shop/checking', { headers })).body.data, '"2"')
  assert.equal((await call('POST', '/api/v1/kv/bulk/get', { headers, body: { keys: ['k'] } })).status, 200)
  assert.equal((await call('POST', '/api/v1/count', { headers, body: {} })).status, 200)
})

test('a 304 has no type and no length, which a cache would copy into its stored response', async (t) => {
  const { call } = await withKey(t)
  for (const path of ['/api/v1/kv/k', '/api/v1/kv?key=k', '/console/icon.svg']) {
    const accept = 'text/plain'
    const etag = (await call('GET', path, { headers: { accept } })).headers.get('etag')!
    for (const method of ['GET', 'HEAD']) {
      const { status, headers } = await call(method, path, { headers: { accept, 'if-none-match': etag } })
      const found = [status, headers.get('etag'), headers.get('content-type'), headers.get('content-length')]
      assert.deepEqual(found, [304, etag, null, null], `${method} ${path}`)
    }
  }
})
