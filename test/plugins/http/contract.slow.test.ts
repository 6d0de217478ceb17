// The contract of the API in detail: equivalent notations of different clients, refusals with their codes,
// and what a response must not contain.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'
import { type Api, api, apiOf } from '../../support/http-api.ts'

const KEY = '/api/v1/kv/k'
const TEXT = { 'content-type': 'text/plain' }

async function codeOf(answer: ReturnType<Api['call']>): Promise<readonly [number, string | undefined]> {
  const { status, body } = await answer
  return [status, body?.error?.code]
}

describe('a body', () => {
  test('of an unsupported type gets 415, on every route that takes a body', async (t) => {
    const { call, db } = await api(t)
    const routes = [
      ['POST', '/kv/bulk'],
      ['POST', '/kv/bulk/get'],
      ['POST', '/kv/bulk/touch'],
      ['POST', '/kv/bulk/delete'],
      ['POST', `/kv/k/touch`],
      ['POST', '/txn'],
      ['POST', '/cluster/members'],
      ['PATCH', '/cluster/members/n1'],
      ['POST', '/cluster/leader'],
    ] as const
    for (const [method, path] of routes) {
      for (const type of ['text/plain', 'application/octet-stream']) {
        const answer = call(method, `/api/v1${path}`, { body: 'x', headers: { 'content-type': type } })
        assert.deepEqual(await codeOf(answer), [415, 'UNSUPPORTED_MEDIA_TYPE'], `${method} ${path} ${type}`)
      }
    }
    await db.put('k', 1)
    assert.equal((await call('DELETE', KEY, { body: 'x', headers: TEXT })).status, 400, 'it would be ignored')
  })

  test('that is compressed gets 415: it would be stored as something else', async (t) => {
    const { call, db } = await api(t)
    for (const type of ['application/json', 'application/octet-stream', 'text/plain']) {
      const headers = { 'content-type': type, 'content-encoding': 'gzip' }
      const answer = call('PUT', KEY, { body: '{"value":1}', headers })
      assert.deepEqual(await codeOf(answer), [415, 'UNSUPPORTED_MEDIA_TYPE'], type)
    }
    assert.equal(await db.get('k'), undefined)
    const plain = { 'content-type': 'text/plain', 'content-encoding': 'identity' }
    assert.equal((await call('PUT', KEY, { body: 'x', headers: plain })).status, 200)
  })

  test('is never repeated in an error about it', async (t) => {
    const { call } = await api(t)
    const wrong = [
      '{"value":canary}',
      'canary',
      '"canary',
      '{"value":"canary}',
      '{"canary":1,',
      `{"value":[${'"fill",'.repeat(50)}canary]}`,
      '{"value":{"$date":"canary"}}',
      '{"value":1,"ttl":"canary"}',
      '{"value":1,"ttl":["canary"]}',
      '{"value":770077007700770077}',
      '{"value":7700e7700}',
    ]
    for (const body of wrong) {
      const { status, text } = await call('PUT', KEY, { body })
      assert.equal(status, 400, body)
      assert.doesNotMatch(text, /canary|7700/, body)
    }
  })
})

describe('a query', () => {
  test('accepts the usual notations of true, and excludes checks of a probe as Kubernetes does', async (t) => {
    const { call } = await api(t)
    await call('PUT', KEY, { body: { value: 1, ttl: 60 } })
    for (const yes of ['with_ttl=true', 'with_ttl=1', 'with_ttl']) {
      assert.ok((await call('GET', `${KEY}?${yes}`)).body.data.ttl > 50, yes)
    }
    for (const no of ['with_ttl=false', 'with_ttl=0', '']) {
      assert.equal((await call('GET', `${KEY}?${no}`)).body.data.ttl, undefined, no)
    }
    assert.deepEqual(await codeOf(call('GET', `${KEY}?with_ttl=yes`)), [400, 'INVALID_REQUEST'])
    const few = await call('GET', '/readyz?verbose&exclude=leader&exclude=applied')
    assert.equal(few.status, 200)
    assert.doesNotMatch(few.text, /leader|applied/)
    assert.match(few.text, /\[\+\] serving/)
    assert.doesNotMatch((await call('GET', '/readyz?verbose&exclude=leader,applied')).text, /leader|applied/)
  })

  test('has the consistency and the timeout of a read; a timeout is 504', async (t) => {
    const { call } = await api(t)
    await call('PUT', KEY, { body: { value: 1 } })
    for (const level of ['leader', 'strong', 'eventual']) {
      const { body } = await call('GET', `${KEY}?consistency=${level}&min_revision=1&timeout_ms=9000`)
      assert.equal(body.data.value, 1, level)
    }
    const never = `${KEY}?min_revision=99&timeout_ms=30`
    const late = await call('GET', never)
    assert.deepEqual(
      [late.status, late.body.error.code, late.body.error.outcome],
      [504, 'TIMEOUT', 'not-applied'],
    )
    const problem = await call('GET', never, { headers: { accept: 'application/problem+json' } })
    assert.deepEqual([problem.status, problem.body.status, problem.body.code], [504, 504, 'TIMEOUT'])
  })

  test('with compress is refused without the plugin compression, and the error names it', async (t) => {
    const { call, db } = await api(t)
    const refused = await call('PUT', `${KEY}?compress=true`, { body: { value: 1 } })
    assert.deepEqual([refused.status, refused.body.error.code], [400, 'INVALID_OPTION'])
    assert.match(refused.body.error.message, /plugin compression/)
    assert.equal(await db.get('k'), undefined)
  })
})

test('a text is returned as text/*, and an Authorization header of another scheme is ignored', async (t) => {
  const { call } = await api(t)
  await call('PUT', KEY, { body: { value: 'naïve' } })
  const got = await call('GET', KEY, { headers: { accept: 'text/*' } })
  assert.deepEqual([got.status, got.text], [200, 'naïve'])
  const headers = { authorization: 'Basic dXNlcjpwYXNz' }
  assert.equal((await call('GET', KEY, { headers })).status, 200)
  const guarded = await api(t, {}, { plugins: { auth: true } })
  const { token } = await guarded.db.plugin('auth').bootstrap()
  const refused = await guarded.call('GET', KEY, { headers })
  assert.deepEqual([refused.status, refused.body.error.code], [401, 'UNAUTHORIZED'])
  assert.match(refused.headers.get('www-authenticate')!, /^Bearer/)
  const both = await guarded.call('GET', KEY, { headers: { ...headers, 'x-api-key': token } })
  assert.equal(both.status, 404, 'known by its other header')
})

test('without a quorum a node is live but not ready; writes report their outcome', async (t) => {
  const { startAll } = await localCluster(t, ['n1', 'n2'], { plugins: { http: { port: 0 } } })
  const [one, other] = await startAll()
  const { call } = apiOf(one!)
  assert.deepEqual((await call('GET', '/health')).body.cluster.nodes.sort(), ['n1', 'n2'])
  await one!.put('k', 1)
  await other!.close()
  await until('the node is unhealthy', async () => (await call('GET', '/health')).status === 503)
  const { body, headers } = await call('GET', '/api/v1/health')
  assert.deepEqual([body.status, body.error.code], ['unhealthy', 'CLUSTER_UNAVAILABLE'])
  assert.equal(headers.get('retry-after'), '1')
  assert.equal((await call('GET', '/livez')).status, 200)
  assert.equal((await call('GET', '/startupz')).status, 200)
  assert.equal((await call('GET', '/readyz')).text, 'not ready: leader, applied\n')
  const write = await call('PUT', `${KEY}?timeout_ms=50`, { body: { value: 2 } })
  assert.ok([504, 503].includes(write.status), write.text)
  assert.equal((await call('GET', `${KEY}?consistency=eventual`)).body.data.value, 1)
})
