// Keys with plain slashes in a path.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type IncomingMessage, type RequestListener, createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { api } from '../../support/http-api.ts'

/** Sends the path as it is: `fetch` would remove its dots. */
async function send(url: string, method: string, path: string, body?: object, token?: string) {
  const headers = {
    ...(body && { 'content-type': 'application/json' }),
    ...(token && { authorization: `Bearer ${token}` }),
  }
  const sent = request(url, { method, path: `/api/v1/kv/${path}`, headers, agent: false })
  const [response] = (await once(sent.end(JSON.stringify(body)), 'response')) as [IncomingMessage]
  const { data } = JSON.parse((await text(response)) || '{}') as { readonly data?: unknown }
  return { status: response.statusCode, data }
}

test('every method of a key takes plain slashes', async (t) => {
  const { url, db } = await api(t)
  for (const [path, key] of [
    ['flags/checkout', 'flags/checkout'],
    ['a/ttl/%C3%BC%20%3F/a%252Fb', 'a/ttl/ü ?/a%2Fb'],
    ['bulk/jobs', 'bulk/jobs'],
    [`${'a/'.repeat(511)}ab`, `${'a/'.repeat(511)}ab`],
  ] as const) {
    assert.equal((await send(url, 'PUT', `${path}?timeout_ms=60000`, { value: 1 })).status, 200)
    assert.equal(await db.get(key), 1)
    assert.deepEqual((await send(url, 'GET', path)).data, { value: 1 })
    assert.equal((await send(url, 'HEAD', path)).status, 200)
    assert.deepEqual((await send(url, 'GET', `${encodeURIComponent(key)}/ttl`)).data, { ttl: null })
    assert.equal((await send(url, 'POST', `${path}/touch`, { ttl: 3600 })).status, 200)
    assert.notEqual(await db.ttl(key), null)
    assert.partialDeepStrictEqual((await send(url, 'DELETE', path)).data, { deleted: true })
  }
})

test('a path that may mean a key or the TTL of another is refused, and the error shows both', async (t) => {
  const { url, db, call } = await api(t)
  await db.putMany(['config', 'config/cache', 'config/cache/ttl'].map((key) => ({ key, value: key })))
  const { status, body } = await call('GET', '/api/v1/kv/config/cache/ttl?consistency=strong')
  assert.equal(status, 400)
  assert.match(body.error.message, /kv\/config%2Fcache%2Fttl\b.*kv\/config%2Fcache\/ttl$/)
  assert.equal((await send(url, 'HEAD', 'config/cache/ttl')).status, 400)
  assert.deepEqual((await send(url, 'GET', 'config%2Fcache%2Fttl')).data, { value: 'config/cache/ttl' })
  assert.deepEqual((await send(url, 'GET', 'config/ttl')).data, { ttl: null })
})

test('a mistyped route or an ambiguous path changes no key', async (t) => {
  const { url, db } = await api(t)
  const keys = ['a', 'a/', 'a/b', 'a//b', 'a/ttl', 'a/b/ttl', 'a/b/touch', 'a/b/tll', 'bulk/delete', 'b']
  const [written] = await db.putMany(keys.map((key) => ({ key, value: 0 })))
  const refused = {
    405: ['a/ttl', 'a/b/ttl', 'a/b/touch', 'bulk/delete', 'bulk/get'],
    404: [
      'a/',
      'a/b/',
      '/a',
      'a//b',
      'a/../b',
      'a/%2e%2E/b',
      'a/./b',
      'a/ttl/',
      'a/%74tl',
      'a/b/%74tl',
      'a%2Fb/tll',
    ],
    400: ['a/%ff'],
  }
  for (const [status, paths] of Object.entries(refused))
    for (const path of paths) {
      assert.equal((await send(url, 'PUT', path, { value: 1 })).status, Number(status), path)
      assert.equal((await send(url, 'DELETE', path)).status, Number(status), path)
    }
  assert.equal((await send(url, 'POST', 'a/tuoch', { ttl: 5 })).status, 405)
  assert.equal((await send(url, 'PUT', 'a/tuoch', { ttl: 5 })).status, 400)
  assert.equal((await db.status()).revision, written!.revision)
})

test('routes of plugins below /kv come before keys, and events name the route', async (t) => {
  const routes = new Set<unknown>()
  const extra = definePlugin({
    name: 'extra',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      for (const [path, name] of [
        ['/kv/:key/size', 'key'],
        ['/kv/stats/:part', 'part'],
      ] as const)
        ctx.routes.add({
          method: 'GET',
          path,
          tag: 'Extra',
          summary: 'The parameter',
          permission: 'store',
          params: { type: 'object', properties: { [name]: { type: 'string' } }, required: [name] },
          responses: { 200: { description: 'The parameter.', schema: {} } },
          handle: async ({ params }) => ({ ...params }),
        })
      ctx.telemetry.on('request.refused', ({ route }) => void routes.add(route))
    },
  })
  const { url } = await api(t, {}, { use: [extra], plugins: { extra: true } } as never)
  assert.equal((await send(url, 'PUT', 'stats/a/b', { value: 1 })).status, 200)
  assert.deepEqual((await send(url, 'GET', 'a%2Fb/size')).data, { key: 'a/b' })
  assert.equal((await send(url, 'GET', 'a/b/size')).status, 400)
  assert.deepEqual((await send(url, 'GET', 'stats/a')).data, { part: 'a' })
  for (const path of ['a/b/size', 'stats/a']) assert.equal((await send(url, 'DELETE', path)).status, 405)
  assert.equal((await send(url, 'PUT', 'a/b/c', {})).status, 400)
  assert.deepEqual([...routes], ['PUT /kv/:key'])
})

test('a narrow token is checked against the whole key', async (t) => {
  const { url, db } = await api(t, {}, { plugins: { auth: true } })
  const grants = [{ prefix: 'app/own/', permissions: ['write'] }] as const
  const { token } = await db.plugin('auth').createToken({ name: 'narrow', grants })
  const statusOf = async (path: string) => (await send(url, 'PUT', path, { value: 1 }, token)).status
  assert.deepEqual(
    [await statusOf('app/own/a'), await statusOf('app/other/a'), await statusOf('app/own/../other/a')],
    [200, 403, 404],
  )
})

test('the handler in the server of an application leaves its originalUrl alone', async (t) => {
  const { db } = await api(t, { listen: false })
  let after: string | undefined
  const mounted: RequestListener = (incoming, response) => {
    const marked = Object.assign(incoming, { originalUrl: `/store${incoming.url}` })
    db.plugin('http').handler(marked, response)
    after = marked.originalUrl
  }
  const server = createServer(mounted).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  await send(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, 'PUT', 'a/b', { value: 1 })
  assert.deepEqual([await db.get('a/b'), after], [1, '/store/api/v1/kv/a/b'])
})
