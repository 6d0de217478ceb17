/** A filter, a condition or a switch that a request names must have a value. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { api } from '../../support/http-api.ts'

const plugins = {
  auth: { embedded: 'trusted' },
  query: true,
  coordination: true,
  'event-stream': true,
} as const

test('an empty or null input changes nothing', async (t) => {
  const { db, call } = await api(t, {}, { plugins })
  const { id, token } = await db.plugin('auth').bootstrap()
  const authorization = `Bearer ${token}`
  const { revision } = await db.put('a', 1)
  const success = [{ op: 'delete', key: 'a' }]
  const requests: readonly (readonly [line: string, body?: object | undefined, headers?: object])[] = [
    ['GET /watch?key='],
    ['POST /cluster/leader?to='],
    ['POST /limits/reset-prefix?prefix='],
    ['POST /limits/reset-prefix?all='],
    ['DELETE /kv?key='],
    ['DELETE /kv/a?guard='],
    ['DELETE /kv/a', undefined, { 'if-match': '' }],
    ['DELETE /kv/a', undefined, { 'idempotency-key': '' }],
    ['DELETE /kv/a', { guard: null }],
    ['DELETE /kv/a', { ifRevision: null }],
    ['DELETE /kv/a', { dryRun: null }],
    ['PUT /kv/a', { value: 2 }, { 'if-none-match': '' }],
    ['PUT /kv/a', { value: 2, guard: null }],
    ['POST /kv/bulk/delete', { keys: ['a'], guard: null }],
    ['POST /txn', { compare: null, success }],
    ['POST /txn?compare=', { success }],
    ['POST /delete-where?prefix='],
    ['POST /delete-where?all='],
    ['POST /delete-where?all=&limit=5'],
    ['POST /delete-where?guard=', { prefix: 'a' }],
    ['POST /delete-where?where=', { prefix: 'a' }],
    ['POST /delete-where', { prefix: 'a', where: null }],
    ['POST /delete-where', { prefix: 'a', guard: null }],
    ['POST /locks/acquire', { name: 'a', guard: null }],
    ['POST /tokens', { name: 'app', ttl: null }],
    ['POST /tokens?ttl=null', { name: 'app' }],
    [`DELETE /tokens/${id}?force=`],
  ]
  for (const [line, body, headers] of requests) {
    const [method = '', path] = line.split(' ')
    const { status } = await call(method, `/api/v1${path}`, { body, headers: { authorization, ...headers } })
    assert.equal(status, 400, `${line} ${JSON.stringify(body ?? headers)}`)
  }
  assert.equal((await db.getEntry('a'))?.revision, revision)
  assert.equal((await db.tokens.list()).length, 1)
})

test('an empty prefix lists, a bare switch is on, and a key can be written without a TTL', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { query: true, coordination: true } })
  assert.equal(
    (await call('PUT', '/api/v1/kv/a', { body: { value: 1, ttl: null, timeout_ms: null } })).status,
    200,
  )
  assert.deepEqual((await call('GET', '/api/v1/kv?prefix=&keys_only=')).body.data, ['a'])
  assert.equal((await call('GET', '/api/v1/locks?prefix=')).status, 200)
  assert.equal((await call('POST', '/api/v1/delete-where?all&dryRun=')).body.data.matches, 1)
  assert.equal(await db.get('a'), 1)
})
