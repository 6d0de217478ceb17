// `connect` by URL: the store of a node for other processes, over the node's HTTP port.

import assert from 'node:assert/strict'
import { type Server, createServer } from 'node:http'
import { type AddressInfo, type Socket, createServer as createListener } from 'node:net'
import { describe, test, type TestContext } from 'node:test'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import { type Concord, ConcordError, connect, type Remote } from '../../../runtime/index.ts'
import type { RemoteStore } from '../../../runtime/client/remote-store.ts'
import { Upgrades } from '../../../plugins/http/server/upgrade.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { api, apiOf } from '../../support/http-api.ts'
import { responsesTo } from './connections.ts'
import { cuttableProxy } from './proxies.ts'
import { ampleMemory } from '../../support/result-memory.ts'
import { HeldClock, stopSystemClock } from '../../support/clock.ts'
import { rejection } from '../../support/outcome.ts'

type Options = Parameters<typeof connect>[1]

async function reached(
  t: TestContext,
  urls: string | readonly string[],
  options: Options = {},
): Promise<Remote> {
  const remote = await connect(urls, options)
  atEnd(t, () => remote.close())
  return remote
}

/** Retries until there is a free place: the end of the connection before is noticed a moment later. */
const connectWhenFree = (url: string): Promise<Remote> =>
  until('a connection is accepted', () =>
    connect(url).catch((error: ConcordError) => {
      if (error.code !== 'OVERLOADED') throw error
      return undefined
    }),
  )

const SECRET = 'concord_bootstrap_of_the_test_with_enough_of_it_0123456789'

async function withAuth(t: TestContext): Promise<{ db: Concord; url: string; admin: string }> {
  const { db, url } = await api(t, {}, { plugins: { auth: true } })
  const { token } = await db.plugin('auth').bootstrap()
  return { db, url, admin: token }
}

async function serving(t: TestContext, server: Server): Promise<string> {
  await new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve))
  t.after(() => server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

const upgrading = (t: TestContext, upgrades: Upgrades): Promise<string> =>
  serving(
    t,
    createServer().on('upgrade', (request, socket, head) => {
      void upgrades.take(request, socket, head)
    }),
  )

const upgradeTo = (protocol: string, path = '/api/v1/connect', more = ''): string =>
  `GET ${path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n${more}\r\n`

describe('the same store in another process, by URL', () => {
  test('values, conditions, transactions and pages are the same as in the process', async (t) => {
    const { db, url } = await api(t)
    const remote = await reached(t, url)
    const value = new Map<unknown, unknown>([
      [1n, new Set([new Date(0), -0])],
      ['b', new Uint8Array([1, 2])],
    ])
    await remote.put('a', value)
    assert.deepStrictEqual(await db.get('a'), value)
    assert.deepStrictEqual(await remote.get('a'), value)
    assert.equal((await remote.putIf('a', 1, { expected: 2 })).ok, false)
    await remote.putMany(Array.from({ length: 300 }, (_, at) => ({ key: `k/${at}`, value: at })))
    const keys: string[] = []
    for await (const { key } of remote.entries({ prefix: 'k/' })) keys.push(key)
    assert.equal(keys.length, 300)
  })

  test('a mounted server serves it with the upgrade handler of the service', async (t) => {
    const { db } = await api(t, { listen: false })
    const service = db.plugin('http')
    const server = createServer(service.handler).on('upgrade', service.upgrade)
    const remote = await reached(t, await serving(t, server))
    await remote.put('a', 1)
    assert.equal(await db.get('a'), 1)
  })

  test('the mounted upgrade handler ignores other protocols', async (t) => {
    const { db } = await api(t, { listen: false })
    const service = db.plugin('http')
    const server = createServer(service.handler).on('upgrade', service.upgrade)
    server.on('upgrade', (request, socket) => {
      if (request.headers.upgrade !== 'chat') return
      socket.write('HTTP/1.1 101 Switching Protocols\r\n\r\n')
      // Any other listener has written to it by then.
      setTimeout(() => socket.end('hello'), 50)
    })
    const url = await serving(t, server)
    assert.equal(
      await responsesTo(t, url, upgradeTo('chat')),
      'HTTP/1.1 101 Switching Protocols\r\n\r\nhello',
    )
    const remote = await reached(t, url)
    await remote.put('a', 1)
  })

  test('a missing upgrade handler is named in the error', async (t) => {
    const { db, call } = await api(t)
    const plain = await call('GET', '/api/v1/connect?timeout_ms=100')
    assert.deepEqual([plain.status, plain.body.error.code], [426, 'UPGRADE_REQUIRED'])
    assert.equal(plain.headers.get('upgrade'), 'concord-endpoint')
    const url = await serving(t, createServer(db.plugin('http').handler))
    const error = (await rejection(connect(url))) as ConcordError
    assert.deepEqual([error.code, error.retryable], ['CANNOT_CONNECT', false])
    assert.match(error.message, /server\.on\("upgrade", http\.upgrade\), and a proxy/)
  })

  test('a silent endpoint is skipped for the next one', async (t) => {
    const mute = createServer().on('upgrade', (_request, socket) => {
      socket.write(
        'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: concord-endpoint\r\n\r\n',
      )
    })
    const { db, url } = await api(t)
    const urls = [await serving(t, mute), url]
    const remote = await reached(t, urls, { timeoutMs: 20_000 })
    await remote.put('a', 1)
    assert.equal(await db.get('a'), 1)
  })

  test('the next endpoint is used when one does not respond, and when one fails', async (t) => {
    const { db, url } = await api(t)
    await db.put('a', 1)
    const ways = [await cuttableProxy(t, url), await cuttableProxy(t, url)]
    const remote = await reached(t, ['http://127.0.0.1:1', ...ways.map((way) => way.url)])
    ways[0]!.cut()
    assert.equal(await remote.get('a'), 1)
    ways[1]!.cut()
    assert.equal((await rejection(remote.get('a', { timeoutMs: 500 }))).code, 'CANNOT_CONNECT')
  })

  test('H61: a node of another cluster is not used as an endpoint of this one', async (t) => {
    const { db, url } = await api(t)
    const other = await api(t)
    const way = await cuttableProxy(t, url)
    const remote = await reached(t, [way.url, other.url])
    await remote.put('a', 1)
    way.cut()
    const clusters = [(await db.status()).clusterId, (await other.db.status()).clusterId]
    // On a slow machine the first calls may end before the client has found the other cluster.
    await until('the error names both clusters', async () => {
      const { message } = await rejection(remote.get('a', { timeoutMs: 500 }))
      return clusters.every((id) => message.includes(id))
    })
    const error = (await rejection(remote.put('a', 2, { timeoutMs: 500 }))) as ConcordError
    assert.deepEqual([error.code, error.outcome], ['CANNOT_CONNECT', 'not-applied'])
    assert.equal(await other.db.get('a'), undefined)
  })

  test('a client that is closed while it connects ends at once', async (t) => {
    const { url } = await api(t)
    const { promise: dialled, resolve } = Promise.withResolvers<void>()
    // Accepts connections, and never writes.
    const hole = createListener((socket) => resolve(void socket.on('error', () => undefined)))
    await new Promise<void>((listening) => void hole.listen(0, '127.0.0.1', listening))
    t.after(() => hole.close())
    const way = await cuttableProxy(t, url)
    const urls = [way.url, `http://127.0.0.1:${(hole.address() as AddressInfo).port}`]
    const remote = await reached(t, urls, { timeoutMs: 600_000, shutdownMs: 0 })
    way.cut()
    const call = rejection(remote.get('a', { timeoutMs: 600_000 }))
    await dialled
    // No timer fires from here on.
    stopSystemClock(t)
    await remote.close()
    assert.equal((await call).code, 'STOPPED')
  })

  test('a node that closes ends the connection, and closes in time', async (t) => {
    const { db, url } = await api(t)
    const remote = await reached(t, url)
    await remote.put('a', 1)
    await db.close()
    assert.match(String((await rejection(remote.get('a'))).code), /CANNOT_CONNECT|CONNECTION_LOST/)
  })
})

describe('refused clients', () => {
  test('get UNAUTHORIZED from connect() without a valid token', async (t) => {
    const { url } = await withAuth(t)
    assert.equal((await rejection(connect(url))).code, 'UNAUTHORIZED')
    assert.equal((await rejection(connect(url, { token: SECRET }))).code, 'UNAUTHORIZED')
    const said = await responsesTo(t, url, upgradeTo('concord-endpoint'))
    assert.match(said, /^HTTP\/1\.1 401 Unauthorized\r\n/)
    assert.match(said, /application\/problem\+json/)
  })

  test("an empty token overrides the connection's token", async (t) => {
    const { url, admin } = await withAuth(t)
    const remote = await reached(t, url, { token: admin })
    await remote.put('a', 1)
    assert.equal((await rejection(remote.get('a', { token: '' }))).code, 'UNAUTHORIZED')
  })

  test('a revoked token is refused at the next call', async (t) => {
    const { db, url } = await withAuth(t)
    const { id, token } = await db.plugin('auth').createToken({ name: 'x', roles: ['admin'] })
    const remote = await reached(t, url, { token })
    await remote.put('a', 1)
    await db.plugin('auth').revokeToken(id)
    assert.equal((await rejection(remote.get('a'))).code, 'UNAUTHORIZED')
  })

  test('the first token of a cluster cannot be created over the network', async (t) => {
    const { url, admin } = await withAuth(t)
    const remote = (await reached(t, url, { token: admin })) as RemoteStore
    const call = { arguments: { name: undefined }, options: { bootstrap: true } }
    const error = await rejection(remote[RUN_COMMAND]('token create', call as never))
    assert.equal(error.code, 'FORBIDDEN')
    assert.match(error.message, /local socket/)
  })

  test('a client above the limit gets OVERLOADED, with Retry-After', async (t) => {
    const { url } = await api(t, {}, { limits: { connections: 1 } })
    await reached(t, url)
    const error = await rejection(connect(url))
    assert.equal(error.code, 'OVERLOADED')
    assert.equal((error as ConcordError).retryable, true)
    assert.match(
      await responsesTo(t, url, upgradeTo('concord-endpoint')),
      /^HTTP\/1\.1 503 [^]*retry-after: 1/i,
    )
  })

  test('a client that closes frees its place for the next one', async (t) => {
    const { db, url } = await api(t, {}, { limits: { connections: 1 } })
    for (let each = 0; each < 5; each++) {
      const remote = await connectWhenFree(url)
      await remote.put('a', each)
      await remote.close()
    }
    assert.equal(await db.get('a'), 4)
  })

  test("clients skip a node whose config lacks the cluster's auth", async (t) => {
    const dir = await temporary(t)
    const guarded = await fileNode(t, dir, { plugins: { auth: true } })
    await guarded.plugin('auth').bootstrap()
    await guarded.close()
    const forgetful = await fileNode(t, dir, { plugins: { http: { port: 0 } } })
    const { call, url } = apiOf(forgetful)
    const stranger = (await rejection(connect(url))) as ConcordError
    assert.deepEqual([stranger.code, stranger.outcome], ['UNSUPPORTED', 'not-applied'])
    assert.match(await responsesTo(t, url, upgradeTo('concord-endpoint')), /^HTTP\/1\.1 503 /)
    assert.match((await call('GET', '/readyz?verbose')).text, /^\[-\] open: this cluster has tokens, but/m)
    assert.equal((await call('GET', '/readyz')).text, 'not ready: open\n')
    const { cluster, error } = (await call('GET', '/health')).body
    assert.deepEqual([cluster.status, error.code], ['takes no calls', 'UNSUPPORTED'])
    const next = await withAuth(t)
    const remote = await reached(t, [url, next.url], { token: next.admin })
    await remote.put('a', 1)
  })

  test('an upgrade behind other requests is refused after their responses', async (t) => {
    const { db, url } = await api(t)
    await db.put('a', 1)
    const get = 'GET /api/v1/kv/a HTTP/1.1\r\nHost: localhost\r\n\r\n'
    const said = await responsesTo(t, url, get + get + upgradeTo('concord-endpoint'))
    assert.deepEqual(
      [...said.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => status),
      ['200', '200', '400'],
    )
    assert.match(said, /does not wait for an earlier response/)
  })

  test('the reason for a wait arrives within timeout_ms', async (t) => {
    const clock = new HeldClock()
    const authorizing = Promise.withResolvers<void>()
    const upgrades = new Upgrades({
      allowedCallers: { refusalOf: () => undefined },
      clock,
      refused: () => undefined,
      endpoint: {} as never,
      log: {} as never,
      signal: new AbortController().signal,
      authorize: () => new Promise(() => authorizing.resolve()),
    })
    const said = responsesTo(
      t,
      await upgrading(t, upgrades),
      upgradeTo('concord-endpoint', '/api/v1/connect?timeout_ms=80'),
    )
    await authorizing.promise
    await clock.advance(80)
    assert.match(await said, /^HTTP\/1\.1 503 [^]*"detail":"this node waits for a leader[^]*NOT_READY/)
  })

  test('revocation disconnects an idle client; a failed check does not', async (t) => {
    const clock = new HeldClock()
    const verdicts: (ConcordError | undefined)[] = [
      undefined,
      undefined,
      new ConcordError('NO_LEADER', 'nobody can tell'),
      new ConcordError('UNAUTHORIZED', 'revoked'),
    ]
    const places = new Set<Socket>()
    const upgrades = new Upgrades({
      allowedCallers: { refusalOf: () => undefined },
      clock,
      refused: () => undefined,
      endpoint: {
        refusal: undefined,
        memoryFor: ampleMemory,
        accept: (socket) => {
          places.add(socket)
          socket.on('close', () => places.delete(socket))
          return { finish: async () => undefined }
        },
      },
      log: {} as never,
      signal: new AbortController().signal,
      authorize: async () => {
        const verdict = verdicts.shift()
        if (verdict !== undefined) throw verdict
      },
    })
    const said = responsesTo(t, await upgrading(t, upgrades), upgradeTo('concord-endpoint'))
    await until('the place is taken', () => places.size === 1)
    for (const left of [2, 1]) {
      await clock.advance(60_000)
      assert.deepEqual([places.size, verdicts.length], [1, left])
    }
    await clock.advance(60_000)
    assert.match(await said, /^HTTP\/1\.1 101 /)
    await until('the place is free', () => places.size === 0)
    await clock.advance(600_000)
    assert.equal(verdicts.length, 0)
  })

  test('an invalid upgrade gets a response and is closed', async (t) => {
    const { url } = await api(t)
    const other =
      'GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade, close\r\nUpgrade: h2c\r\n\r\n'
    assert.match(await responsesTo(t, url, other), /^HTTP\/1\.1 200 /)
    assert.match(await responsesTo(t, url, upgradeTo('concord-endpoint', '/api/v1/kv/a')), /^HTTP\/1\.1 400 /)
  })

  test('an upgrade with a body is refused, whether or not the body has arrived', async (t) => {
    const { url, admin } = await withAuth(t)
    for (const [header, body] of [
      ['Content-Length: 5', ''],
      ['Content-Length: 5', 'hello'],
      ['Transfer-Encoding: chunked', '5\r\nhe'],
    ]) {
      const said = await responsesTo(t, url, upgradeTo('concord-endpoint', undefined, `${header}\r\n`) + body)
      assert.match(said, /^HTTP\/1\.1 400 [^]*must not have a body/)
    }
    const remote = await reached(t, url, { token: admin })
    await remote.put('a', 1)
  })

  test('invalid bytes after the 101 end only that connection', async (t) => {
    const { url } = await api(t)
    const remote = await reached(t, url)
    const said = await responsesTo(t, url, upgradeTo('concord-endpoint') + '\xff'.repeat(64))
    assert.match(said, /^HTTP\/1\.1 101 /)
    await remote.put('a', 1)
  })

  test('a server that is not a node is reported as such', async (t) => {
    const server = createServer((_request, response) => void response.writeHead(404).end('no'))
    const error = await rejection(connect(await serving(t, server)))
    assert.equal(error.code, 'CANNOT_CONNECT')
    assert.match(error.message, /no node with plugins\.http/)
  })

  test('a URL with extra parts is refused before connecting', async () => {
    for (const url of ['http://u:p@127.0.0.1:1', 'http://127.0.0.1:1/x', 'http://127.0.0.1:1/?a']) {
      assert.equal((await rejection(connect(url))).code, 'INVALID_ARGUMENT')
    }
    assert.equal((await rejection(connect([]))).code, 'INVALID_ARGUMENT')
    assert.equal((await rejection(connect(['data']))).code, 'INVALID_ARGUMENT')
  })

  test('errors suggest what was meant: a URL, the other scheme, the text of a certificate', async (t) => {
    for (const target of ['127.0.0.1:1', 'node-1.example:4000', '[::1]:4000']) {
      const error = await rejection(connect(target))
      assert.equal(error.code, 'INVALID_ARGUMENT')
      assert.match(error.message, new RegExp(`was the URL http://${target.replace(/[[\]]/g, '\\$&')} meant`))
    }
    const below = await rejection(connect('http://127.0.0.1:1/api/v1'))
    assert.match(
      below.message,
      /found "\/api\/v1" after the host and port\. Write "http:\/\/127\.0\.0\.1:1"$/,
    )
    const header = await rejection(connect('http://127.0.0.1:1', { token: 'Bearer sk_concord_a.b' }))
    assert.match(header.message, /^token: .*expected only the token, without "Bearer "$/)
    const { db, url } = await api(t)
    const tls = (await rejection(connect(url.replace('http:', 'https:')))) as ConcordError
    assert.equal(tls.code, 'CANNOT_CONNECT')
    assert.match(tls.message, /: was http:\/\/127\.0\.0\.1:\d+ meant\?$/)
    await db.close()
    const none = (await rejection(connect(url))) as ConcordError
    assert.match(none.message, /ECONNREFUSED.*\. Is a node with plugins\.http running there\?$/)
    const key = '-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n'
    for (const [ca, found] of [
      ['tls/ca.pem', '"tls/ca.pem"'],
      [key, '"-----BEGIN PRIVATE KEY-----"'],
      [key.replaceAll('PRIVATE KEY', 'CERTIFICATE'), '"-----BEGIN CERTIFICATE-----"'],
      ['c2VjcmV0', '"another text"'],
    ] as const) {
      const error = await rejection(connect(url, { ca }))
      assert.equal(error.code, 'INVALID_OPTION')
      assert.equal(error.message, `ca: found ${found}, expected the PEM text of a certificate`)
    }
  })
})
