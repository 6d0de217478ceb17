// A client that does not want its calls forwarded is redirected to the leader.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import type { Concord, Store } from '../../../runtime/index.ts'
import { reachableAt } from '../../../plugins/http/routes/leader-redirect.ts'
import { localCluster, makeLeader } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'
import { type Api, apiOf } from '../../support/http-api.ts'

interface Pair {
  readonly leader: Concord
  readonly follower: Api
}

const isLeader = async (db: Store): Promise<boolean> => (await db.status()).role === 'leader'

/** Two nodes with the HTTP API. */
async function pair(t: TestContext): Promise<Pair> {
  const { startAll } = await localCluster(t, ['n1', 'n2'], {
    plugins: { http: { port: 0 } },
  })
  const [one, other] = (await startAll()) as [Concord, Concord]
  await until('a node leads', async () => (await isLeader(one)) || (await isLeader(other)))
  return (await isLeader(one))
    ? { leader: one, follower: apiOf(other) }
    : { leader: other, follower: apiOf(one) }
}

describe('forward=never', () => {
  test('redirects to the leader, with the same path and query, and the redirected call succeeds', async (t) => {
    const { leader, follower } = await pair(t)
    // A node that has just learned of a leader may not know its URL yet: 503 until then.
    await until(
      'the follower redirects',
      async () => (await follower.call('GET', '/api/v1/kv/a?forward=never')).status === 307,
    )
    const at = '/api/v1/kv/a%2Fb?forward=never&timeout_ms=9000'
    const one = { body: { value: 1 } }
    const sentAway = await follower.call('PUT', at, one)
    const { url } = leader.plugin('http')
    assert.deepEqual([sentAway.status, sentAway.headers.get('location')], [307, url! + at])
    assert.deepEqual(
      [sentAway.body.error.code, sentAway.body.error.outcome, sentAway.body.error.retryable],
      ['NOT_LEADER', 'not-applied', true],
    )
    assert.equal(sentAway.body.error.details.leader, (await leader.status()).node.name)
    const there = apiOf(leader)
    assert.equal((await there.call('PUT', at, one)).status, 200, 'a leader answers itself')
    // What fetch does of its own: the same method and body again.
    const followed = await fetch(follower.url + at, {
      method: 'PUT',
      headers: { 'content-type': 'application/json' },
      body: '{"value":2}',
    })
    assert.equal(followed.url, url! + at)
    assert.equal(await leader.get('a/b'), 2)
    // The same holds for every call that takes the parameter.
    await leader.put('a', 1)
    const calls: readonly (readonly [string, string, unknown?])[] = [
      ['GET', '/kv/a?'],
      ['GET', '/kv/a?consistency=strong&'],
      ['GET', '/kv?key=a&'],
      ['GET', '/kv?limit=1&'],
      ['GET', '/kv/a/ttl?'],
      ['POST', '/kv/a/touch?', { ttl: 60 }],
      ['POST', '/kv/bulk?', { operations: [{ key: 'b', value: 1 }] }],
      ['POST', '/kv/bulk/get?', { keys: ['a'] }],
      ['POST', '/kv/bulk/touch?', { operations: [{ key: 'a', ttl: 60 }] }],
      ['POST', '/kv/bulk/delete?', { keys: ['b'] }],
      ['POST', '/txn?', { success: [{ op: 'get', key: 'a' }] }],
      ['DELETE', '/kv/b?'],
    ]
    for (const [method, path, body] of calls) {
      const sent = body === undefined ? {} : { body }
      const away = await follower.call(method, `/api/v1${path}forward=never`, sent)
      assert.equal(away.status, 307, `${method} ${path}`)
      assert.equal(await leader.get('b'), undefined, 'nothing was done')
    }
    // An eventual read stays at the node; without the parameter all calls are forwarded.
    for (const [method, path, body] of calls) {
      const sent = body === undefined ? {} : { body }
      const passedOn = await follower.call(method, `/api/v1${path}timeout_ms=9000`, sent)
      assert.equal(passedOn.status, 200, `${method} ${path}`)
    }
    await until(
      'the follower has the key',
      async () =>
        (await follower.call('GET', '/api/v1/kv/a?consistency=eventual&forward=never')).status === 200,
    )
    assert.equal((await follower.call('GET', '/api/v1/kv/a?forward=always')).status, 400)
  })

  test('is 503 with the name of the leader when its URL is not known', async (t) => {
    const { start } = await localCluster(t, ['n1', 'n2'])
    const starting = start('n1', { plugins: { http: { port: 0 } } })
    const leader = await start('n2', { plugins: { http: { listen: false } } })
    const { call, db } = apiOf(await starting)
    await leader.ready()
    if (!(await isLeader(leader))) await makeLeader(leader, 'n2')
    await until(
      'the node knows the leader',
      async () => (await db.status()).leader === (await leader.status()).node.id,
    )
    const lost = await call('GET', '/api/v1/kv/a?forward=never')
    assert.deepEqual(
      [lost.status, lost.body.error.code, lost.body.error.outcome, lost.headers.get('retry-after')],
      [503, 'NOT_LEADER', 'not-applied', '1'],
    )
    assert.deepEqual(lost.body.error.details, { leader: 'n2' })
  })

  test('reveals the advertised leader URL only with a token', async (t) => {
    const advertise = 'https://example.com/concord/n1'
    const plugins = { http: { port: 0, advertise }, auth: true } as const
    const [one, other] = (await (await localCluster(t, ['n1', 'n2'], { plugins })).startAll()) as [
      Concord,
      Concord,
    ]
    const { token } = await one.plugin('auth').bootstrap()
    const { call } = apiOf((await isLeader(one.with({ token }))) ? other : one)
    const path = '/api/v1/kv/a?forward=never'
    const stranger = await call('GET', path)
    assert.deepEqual([stranger.status, stranger.headers.get('location')], [401, null])
    const headers = { authorization: `Bearer ${token}` }
    await until('the follower redirects', async () => (await call('GET', path, { headers })).status === 307)
    const away = await call('GET', path, { headers: { ...headers, accept: 'application/problem+json' } })
    assert.equal(away.headers.get('location'), advertise + path)
    assert.deepEqual([away.body.status, away.body.code], [307, 'NOT_LEADER'])
  })
})

test('a wildcard host becomes the peer host; loopback has no URL', () => {
  const at = (said: string | undefined, peer = '10.0.0.7:7001') => reachableAt(said, peer)
  assert.equal(at('http://0.0.0.0:4000'), 'http://10.0.0.7:4000')
  assert.equal(at('https://[::]:4000', 'n1.example.com:7001'), 'https://n1.example.com:4000')
  assert.equal(at('http://[::]:4000', '[fd00::7]:7001'), 'http://[fd00::7]:4000')
  assert.equal(at('http://127.0.0.1:4000'), undefined)
  assert.equal(at('http://[::1]:4000'), undefined)
  assert.equal(at('http://127.0.0.1:4000', '127.0.0.1:7001'), 'http://127.0.0.1:4000')
  assert.equal(at('http://10.0.0.8:4000'), 'http://10.0.0.8:4000')
  assert.equal(at('https://a.example/n1/'), 'https://a.example/n1')
  for (const odd of [undefined, '', 'nonsense', 'javascript:alert(1)', 'file:///etc'])
    assert.equal(at(odd), undefined)
})
