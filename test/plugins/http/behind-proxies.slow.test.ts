// The API behind proxies and load balancers: below a path, with compression and caches, with reused
// connections, and for pages of another origin.

import assert from 'node:assert/strict'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { get as secureGet } from 'node:https'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, connect } from 'node:net'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import type { TLSSocket } from 'node:tls'
import { open } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type Certificate, createAuthority } from '../../support/certificates.ts'
import { api, routeOf } from '../../support/http-api.ts'
import { responsesTo, serveBelowPath } from './connections.ts'

const json = (body: unknown, headers = {}) => ({ body, headers })

describe('below a path', () => {
  const below = async (t: TestContext): Promise<string> => {
    const { db } = await api(t, { listen: false })
    await db.putMany(Array.from({ length: 5 }, (_, at) => ({ key: `k${at}`, value: at })))
    return serveBelowPath(t, db)
  }

  test('Link leads a client to all pages of a list', async (t) => {
    const found: string[] = []
    let url: string | undefined = `${await below(t)}/api/v1/kv?limit=2&keys_only=true`
    while (url !== undefined) {
      const response: Response = await fetch(url)
      found.push(...((await response.json()) as { data: string[] }).data)
      const next = /<([^>]*)>; rel="next"/.exec(response.headers.get('link') ?? '')?.[1]
      url = next && new URL(next, url).href
    }
    assert.deepEqual(found, ['k0', 'k1', 'k2', 'k3', 'k4'])
  })

  test('the documentation page finds its files and its document, with and without a trailing slash', async (t) => {
    const root = await below(t)
    for (const page of [`${root}/api/docs`, `${root}/api/docs/`]) {
      const text = await (await fetch(page)).text()
      const files = [...text.matchAll(/(?:src|href)="([^":]+)"/g)].map(([, file]) => new URL(file!, page))
      assert.equal(files.length, 3, text)
      for (const file of files) assert.equal((await fetch(file)).status, 200, file.href)
      const start = files.find(({ href }) => href.endsWith('start.js'))!
      const document = /new URL\('([^']+)'/.exec(await (await fetch(start)).text())![1]!
      const { servers } = (await (await fetch(new URL(document, start))).json()) as {
        servers: { url: string }[]
      }
      assert.equal(new URL(servers[0]!.url, new URL(document, start)).href, `${root}/`)
    }
  })

  test('a Link resolved against the origin is redirected', async (t) => {
    const { db, url } = await api(t)
    await db.putMany(['a', 'b', 'c'].map((key) => ({ key, value: 1 })))
    const { headers } = await fetch(`${url}/api/v1/kv?limit=2&keys_only=true`)
    const next = /<([^>]*)>/.exec(headers.get('link')!)![1]!
    assert.deepEqual(((await (await fetch(url + next)).json()) as { data: unknown }).data, ['c'])
  })
})

describe('a cache', () => {
  test('can distinguish the representations of one value', async (t) => {
    const { call, db } = await api(t, { corsOrigins: ['http://a.example'] })
    await db.put('k', 'text')
    const get = (accept: string, more = {}) =>
      call('GET', '/api/v1/kv/k', { headers: { accept, origin: 'http://a.example', ...more } })
    const [asJson, asText] = [await get('application/json'), await get('text/plain')]
    const [jsonTag, textTag] = [asJson.headers.get('etag')!, asText.headers.get('etag')!]
    assert.notEqual(jsonTag, textTag)
    for (const { headers } of [asJson, asText, await call('GET', '/api/v1/kv/absent')]) {
      assert.match(headers.get('vary')!, /\baccept\b/i)
      assert.equal(headers.get('cache-control'), 'no-cache', 'a stored response is never used unasked')
    }
    assert.match(asJson.headers.get('vary')!, /\borigin\b/i)
    assert.equal((await get('text/plain', { 'if-none-match': textTag })).status, 304)
    assert.equal((await get('text/plain', { 'if-none-match': jsonTag })).status, 200)
    const put = await call('PUT', '/api/v1/kv/k', json({ value: 1 }, { 'if-match': textTag }))
    assert.equal(put.status, 200, 'each of them stands for the revision')
  })

  test('weakens ETags by compressing, and the If-Match error explains it', async (t) => {
    const { call, db } = await api(t)
    await db.put('k', { colour: 'red' })
    const lost = await call('PUT', '/api/v1/kv/k', json({ value: 1 }, { 'if-match': 'W/"1"' }))
    assert.equal(lost.status, 412)
    assert.match(lost.body.error.message, /weak tag W\/"1" in If-Match .*send "1"/)
  })
})

test('responses carry revisions, and the value if a condition fails', async (t) => {
  const { call, db } = await api(t)
  await db.put('k', new Date(0), { ttl: 60 })
  await db.put('other', 1)
  for (const path of ['/api/v1/kv/k', '/api/v1/kv?key=k', '/api/v1/kv/k/ttl', '/api/v1/kv/absent'])
    assert.equal((await call('GET', path)).headers.get('concord-revision'), '2', path)
  const eventual = await call('GET', '/api/v1/kv/k?consistency=eventual&min_revision=1')
  assert.equal(eventual.headers.get('concord-revision'), '2')
  const { data } = (await call('POST', '/api/v1/kv/bulk/get', json({ keys: ['other', 'k'] }))).body
  assert.deepEqual([data.other.revision, data.k.revision], [2, 1])
  for (const [method, headers] of [
    ['PUT', { 'if-none-match': '*' }],
    ['PUT', { 'if-match': '"7"' }],
    ['DELETE', { 'if-match': '"7"' }],
  ] as const) {
    const { status, body } = await call(method, '/api/v1/kv/k', {
      ...(method === 'PUT' && { body: { value: 1 } }),
      headers,
    })
    const { revision, value, ttl } = body.error.details
    assert.deepEqual([status, revision, value], [412, 1, { $date: '1970-01-01T00:00:00.000Z' }])
    assert.ok(ttl > 50 && ttl <= 60)
  }
})

test('pages of another origin can read all response headers', async (t) => {
  const options = { corsOrigins: ['*'], rateLimit: 1000 }
  const { call, db } = await api(t, options, { plugins: { auth: true } })
  const { token } = await db.plugin('auth').bootstrap()
  const headers = { origin: 'http://a.example', authorization: `Bearer ${token}` }
  const calls: [string, string, object?][] = [
    ['PUT', '/api/v1/kv/a', { value: 1 }],
    ['PUT', '/api/v1/kv/b', { value: 1 }],
    ['GET', '/api/v1/kv/a'],
    ['GET', '/api/v1/kv?limit=1'],
    ['POST', '/api/v1/kv/bulk/get', { keys: ['a'] }],
    ['POST', '/api/v1/txn', { success: [{ op: 'get', key: 'a' }] }],
    ['DELETE', '/api/v1/kv/a'],
    ['POST', '/api/v1/kv/a'],
  ]
  const responses = []
  for (const [method, path, body] of calls)
    responses.push(await call(method, path, { headers, ...(body && { body }) }))
  responses.push(await call('GET', '/api/v1/kv/a', { headers: { origin: 'http://a.example' } }))
  // Safe for every page by the Fetch standard, or for the connection alone.
  const others = /^(cache-control|content-(length|type)|date|connection|keep-alive|vary|access-control-.*)$/
  for (const { headers: sent } of responses) {
    const exposed = sent.get('access-control-expose-headers')!.toLowerCase().split(/, */)
    const hidden = [...sent.keys()].filter((name) => !others.test(name) && !exposed.includes(name))
    assert.deepEqual(hidden, [])
    assert.ok(exposed.includes('link') && exposed.includes('concord-mod-revision'))
  }
})

test('X-API-Key accepts a token with and without the prefix api_', async (t) => {
  const { call, db } = await api(t, {}, { plugins: { auth: true } })
  const { token } = await db.plugin('auth').bootstrap()
  for (const key of [token, `api_${token}`])
    assert.equal((await call('GET', '/api/v1/status', { headers: { 'x-api-key': key } })).status, 200)
})

describe('connections', () => {
  const get = (path: string, ...headers: string[]): string =>
    `GET ${path} HTTP/1.1\r\nHost: localhost\r\n${headers.map((line) => `${line}\r\n`).join('')}\r\n`

  test('outlast the idle timeout of load balancers by default, or as configured', async (t) => {
    const { url } = await api(t)
    assert.match((await fetch(`${url}/livez`)).headers.get('keep-alive')!, /timeout=75/)
    const other = await api(t, { keepAliveMs: 610_000 })
    assert.match((await fetch(`${other.url}/livez`)).headers.get('keep-alive')!, /timeout=610/)
  })

  test('above the limit get 503 and are closed; probes pass', async (t) => {
    const { url, db } = await api(t, { connections: 2 })
    const port = Number(new URL(url).port)
    const held = [connect(port, '127.0.0.1'), connect(port, '127.0.0.1')]
    t.after(() => held.forEach((socket) => socket.destroy()))
    for (const socket of held) {
      socket.write(get('/livez'))
      await once(socket, 'data')
    }
    const refused = await responsesTo(t, url, get('/api/v1/kv/a') + get('/api/v1/kv/a'))
    assert.match(
      refused,
      /^HTTP\/1\.1 503 [^]*connection: close[^]*OVERLOADED[^]*plugins\.http\.connections/i,
    )
    assert.match(refused, /retry-after: 1/i)
    assert.equal(refused.match(/HTTP\/1\.1/g)!.length, 1)
    assert.match(await responsesTo(t, url, get('/livez')), /^HTTP\/1\.1 200 [^]*connection: close/i)
    const upgrade = get('/api/v1/connect', 'Connection: Upgrade', 'Upgrade: concord-endpoint')
    assert.match(await responsesTo(t, url, upgrade), /^HTTP\/1\.1 503 /)
    held[0]!.destroy()
    await until('the node serves reads', async () => (await fetch(`${url}/api/v1/kv/a`)).status === 404)
    await db.close()
  })

  test('ignore an upgrade to another protocol and stay open', async (t) => {
    const { url, db } = await api(t)
    const body = '{"value":"by a client that prefers HTTP/2"}'
    const offer = ['Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAMAAABkAAQAAP__']
    const put = `${get('/api/v1/kv/a', ...offer, 'Content-Type: application/json', `Content-Length: ${body.length}`).replace('GET', 'PUT')}${body}`
    // An application's own server leaves all upgrades to its listeners.
    const service = db.plugin('http')
    const server = createServer(service.handler).on('upgrade', service.upgrade).listen(0, '127.0.0.1')
    t.after(() => server.close())
    await once(server, 'listening')
    for (const port of [Number(new URL(url).port), (server.address() as AddressInfo).port]) {
      const socket = connect(port, '127.0.0.1')
      t.after(() => socket.destroy())
      for (const request of [put, get('/api/v1/kv/a', ...offer), get('/api/v1/kv/a')]) {
        socket.write(request)
        assert.match(String((await once(socket, 'data'))[0]), /^HTTP\/1\.1 200 /)
      }
      assert.equal(await db.get('a'), 'by a client that prefers HTTP/2')
      await db.delete('a')
    }
  })

  test('of localhost have the same limits and the renewed certificate on both addresses', async (t) => {
    const addresses = (await lookup('localhost', { all: true })).map(({ address }) => address)
    if (new Set(addresses).size < 2) return t.skip('localhost has one address here')
    const dir = await temporary(t)
    const ca = createAuthority('ca')
    const files = { cert: join(dir, 'now.crt'), key: join(dir, 'now.key') }
    const use = ({ cert, key }: Certificate): void => {
      writeFileSync(files.cert, cert)
      writeFileSync(files.key, key)
    }
    use(ca.issue('first'))
    const { url } = await api(t, { host: 'localhost', tls: files, keepAliveMs: 33_000 })
    const { port } = new URL(url)
    const found = (address: string): Promise<string> =>
      new Promise((resolve, reject) => {
        const options = {
          host: address,
          port,
          path: '/livez',
          rejectUnauthorized: false,
          agent: false,
        } as const
        secureGet({ ...options, headers: { connection: 'keep-alive' } }, (response) => {
          response.resume()
          const { CN } = (response.socket as TLSSocket).getPeerCertificate().subject
          resolve(`${String(CN)} ${String(response.headers['keep-alive'])}`)
          response.once('end', () => response.destroy())
        }).on('error', reject)
      })
    for (const address of addresses) assert.equal(await found(address), 'first timeout=33')
    use(ca.issue('second'))
    for (const address of addresses)
      await until('the new certificate is served', async () => (await found(address)).startsWith('second'))
  })
})

describe('keys that a path cannot carry', () => {
  test('. and .. work in the query; the path error says so', async (t) => {
    const { url, db } = await api(t)
    const body = '{"value":1}'
    const headers = { 'content-type': 'application/json' }
    for (const key of ['.', '..', '%2e', '%2E%2e']) {
      for (const [method, more] of [
        ['PUT', ''],
        ['GET', ''],
        ['POST', '/touch'],
      ]) {
        const response = await fetch(`${url}/api/v1/kv/${key}${more}`, {
          method: method!,
          ...(method !== 'GET' && { body, headers }),
        })
        assert.ok([400, 404, 405].includes(response.status))
        assert.match(await response.text(), /\/api\/v1\/kv\?key=\.\./, `${method} ${key}${more}`)
      }
    }
    assert.equal((await fetch(`${url}/api/v1/kv?key=..`, { method: 'PUT', body, headers })).status, 200)
    assert.equal(await db.get('..'), 1)
  })
})

describe('schemas of a plugin', () => {
  const withBody = (schema: object) =>
    routeOf({
      path: '/things',
      handle: () => undefined,
      method: 'POST',
      body: { type: 'object', properties: { field: schema }, required: ['field'] },
    } as never)

  test('may have formats, which are checked, and examples', async (t) => {
    const formats: [string, unknown, unknown][] = [
      ['date-time', '2026-01-31T12:00:00Z', '2026-02-30T12:00:00Z'],
      ['date', '2028-02-29', '2027-02-29'],
      ['email', 'a@b.example', 'a b'],
      ['uuid', 'f81d4fae-7dec-11d0-a765-00a0c91e6bf6', 'f81d4fae'],
      ['uri', 'https://a.example/b', '/b'],
      ['ipv4', '192.0.2.1', '192.0.2.256'],
      ['hostname', 'a.example', 'a..b'],
      ['int32', 7, 2 ** 40],
    ]
    for (const [format, right, wrong] of formats) {
      const type = typeof right
      const { call, db } = await api(t, {}, withBody({ type, format, example: right, 'x-order': 1 }))
      assert.equal((await call('POST', '/api/v1/things', json({ field: right }))).status, 200, format)
      const refused = await call('POST', '/api/v1/things', json({ field: wrong }))
      assert.deepEqual([refused.status, refused.body.error.code], [400, 'INVALID_REQUEST'], format)
      assert.match(refused.body.error.message, /body\.field/)
      await db.close()
    }
  })

  test('that are invalid fail the start of the node', async () => {
    for (const schema of [{ format: 'colour' }, { type: 'strnig' }, { requierd: ['a'] }]) {
      const config = { ...withBody(schema), storage: 'memory', log: { level: 'silent' } } as const
      const started = open({ ...config, plugins: { ...config.plugins, http: { port: 0 } } })
      const message = /plugin "one-route": route POST \/things: body: /
      await assert.rejects(started, { code: 'PLUGIN_INVALID', message })
    }
  })
})
