// The server around the routes: mounted in another server, with TLS, for other origins, at its limits, and
// when it closes.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs'
import { createServer, get as plainGet, type IncomingMessage, request as plainRequest } from 'node:http'
import { get as secureGet } from 'node:https'
import { type AddressInfo, connect } from 'node:net'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import type { TLSSocket } from 'node:tls'
import { promisify } from 'node:util'
import express from 'express'
import { fastify } from 'fastify'
import { pino } from 'pino'
import { answer } from '../../../engine/plugin.ts'
import { open } from '../../../runtime/index.ts'
import { needs } from '../../support/features.ts'
import { memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type Certificate, createAuthority } from '../../support/certificates.ts'
import { networkOf } from '../../../plugins/http/server/client-key.ts'
import { api, apiOf, routeOf } from '../../support/http-api.ts'

describe('the handler', () => {
  test('serves in a server of node:http', async (t) => {
    const { db } = await api(t, { listen: false })
    assert.equal(db.plugin('http').url, undefined)
    const server = createServer(db.plugin('http').handler).listen(0, '127.0.0.1')
    t.after(() => server.close())
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    const { call } = apiOf(db, `http://127.0.0.1:${port}`)
    assert.equal((await call('PUT', '/api/v1/kv/a', { body: { value: 1 } })).status, 200)
    assert.equal((await call('GET', '/api/v1/kv/a')).body.data.value, 1)
    server.closeAllConnections()
  })

  test('mounts in express at any path, and refuses a consumed body', async (t) => {
    const { db } = await api(t, { listen: false })
    const app = express()
    app.get('/mine', (_request, response) => void response.send('mine'))
    app.use('/behind', express.json(), db.plugin('http').handler)
    app.use('/store', db.plugin('http').handler)
    app.use(db.plugin('http').handler)
    const server = app.listen(0, '127.0.0.1')
    t.after(() => server.close())
    await once(server, 'listening')
    const root = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const { call } = apiOf(db, root)
    assert.equal((await call('PUT', '/api/v1/kv/a%2Fb', { body: { value: 1 } })).status, 200)
    assert.equal((await apiOf(db, `${root}/store`).call('GET', '/api/v1/kv/a%2Fb')).body.data.value, 1)
    assert.equal(await (await fetch(`${root}/mine`)).text(), 'mine')
    const behind = apiOf(db, `${root}/behind`)
    const late = await behind.call('PUT', '/api/v1/kv/c', { body: { value: 1 } })
    assert.deepEqual([late.status, late.body.error.code], [400, 'INVALID_REQUEST'])
    assert.match(late.body.error.message, /mount the handler before it/)
    assert.equal((await behind.call('GET', '/api/v1/kv/a%2Fb')).status, 200)
    server.closeAllConnections()
  })

  test('works beside the routes of an application’s own fastify', async (t) => {
    const { db } = await api(t, { listen: false })
    const app = fastify()
    app.get('/mine', () => 'mine')
    app.removeAllContentTypeParsers()
    app.addContentTypeParser('*', (_request, _payload, done) => done(null)) // the handler reads the body itself
    app.all('/api/*', (request, reply) => {
      reply.hijack()
      db.plugin('http').handler(request.raw, reply.raw)
    })
    await app.listen({ port: 0, host: '127.0.0.1' })
    t.after(() => app.close())
    const { port } = app.server.address() as AddressInfo
    const { call } = apiOf(db, `http://127.0.0.1:${port}`)
    assert.equal((await call('PUT', '/api/v1/kv/a', { body: { value: 1 } })).status, 200)
    assert.equal(await (await fetch(`http://127.0.0.1:${port}/mine`)).text(), 'mine')
  })
})

describe('clients', () => {
  test('on other machines are accepted only with auth, or when the config says insecure', async (t) => {
    const config = { storage: 'memory', log: { level: 'silent' } } as const
    const wide = { ...config, plugins: { http: { port: 0, host: '0.0.0.0' } } }
    await assert.rejects(open(wide), { code: 'CONFIG_INVALID', message: /plugins\.auth.*insecure/ })
    const insecure = await memoryNode(t, { plugins: { http: { port: 0, host: '0.0.0.0', insecure: true } } })
    assert.match((await insecure.status()).unsafe.join('\n'), /plugins\.http: insecure/)
    const safe = await memoryNode(t, { plugins: { auth: true, http: { port: 0, host: '0.0.0.0' } } })
    assert.doesNotMatch(
      (await safe.status({ token: (await safe.plugin('auth').bootstrap()).token })).unsafe.join('\n'),
      /http/,
    )
  })

  test('of another origin are accepted only when the config names it', async (t) => {
    const corsOrigins = ['https://console.example.com', 'https://Shop.example.com:443']
    const { url } = await api(t, { corsOrigins })
    const preflight = (origin: string) =>
      fetch(`${url}/api/v1/kv/a`, {
        method: 'OPTIONS',
        headers: { origin, 'access-control-request-method': 'PUT' },
      })
    const allowed = await preflight('https://console.example.com')
    assert.equal(allowed.headers.get('access-control-allow-origin'), 'https://console.example.com')
    assert.match(allowed.headers.get('access-control-allow-methods')!, /PUT/)
    const asBrowsersWrite = await preflight('https://shop.example.com')
    assert.equal(asBrowsersWrite.headers.get('access-control-allow-origin'), 'https://shop.example.com')
    assert.equal(
      (await preflight('https://evil.example.com')).headers.get('access-control-allow-origin'),
      null,
    )
    const closed = await api(t)
    const refused = await fetch(`${closed.url}/api/v1/kv/a`, {
      headers: { origin: 'https://console.example.com' },
    })
    assert.equal(refused.headers.get('access-control-allow-origin'), null)
  })

  test('must name an IP address or one of allowedHosts, if the config has these', async (t) => {
    const status = async (url: string, host: string): Promise<number | undefined> => {
      const request = plainGet(`${url}/livez`, { headers: { host }, agent: false })
      const [response] = (await once(request, 'response')) as [IncomingMessage]
      return response.resume().statusCode
    }
    const { url } = await api(t, { allowedHosts: ['LocalHost'] })
    for (const host of ['localhost:4000', 'LOCALHOST', '127.0.0.1:1', '[::1]:4000'])
      assert.equal(await status(url, host), 200, host)
    for (const host of ['other.example:4000', 'localhost.other.example'])
      assert.equal(await status(url, host), 403, host)
    assert.equal(await status((await api(t)).url, 'other.example'), 200)
  })

  test('of another origin cannot POST without a preflight to a node without auth', async (t) => {
    const { url } = await api(t, { corsOrigins: ['https://Shop.example.com:443'] })
    const status = async (site: string, origin: string, more = {}): Promise<number> => {
      const headers = { 'sec-fetch-site': site, origin, ...more }
      const response = await fetch(`${url}/api/v1/cluster/snapshot`, { method: 'POST', headers })
      await response.arrayBuffer()
      return response.status
    }
    assert.equal(await status('cross-site', 'https://other.example.com'), 403)
    assert.equal(
      await status('same-site', 'http://127.0.0.1:3000', { 'content-type': 'Text/Plain; a=b' }),
      403,
    )
    assert.equal(await status('cross-site', 'https://shop.example.com'), 200)
    assert.equal(await status('same-origin', 'https://proxy.example.com'), 200)
    // The browser has asked first, and a proxy has allowed it.
    assert.equal(
      await status('cross-site', 'https://app.example.com', { 'content-type': 'application/json' }),
      200,
    )
  })

  test('of another origin are recognized by Origin if their browser sends no Sec-Fetch-Site', async (t) => {
    const options = { corsOrigins: ['http://shop.example.com'], allowedHosts: ['kv.example.com', 'inner'] }
    const { url } = await api(t, options, { plugins: { query: true } })
    const cases: [status: number, headers: Record<string, string>][] = [
      [403, { origin: 'http://other.example.com' }],
      [403, { origin: 'null' }],
      [403, { origin: 'http://kv.example.com:3000', host: 'kv.example.com:4000' }],
      [200, {}],
      [200, { origin: url }],
      [200, { origin: 'http://shop.example.com' }],
      // Behind a proxy.
      [200, { origin: 'http://kv.example.com:8080', host: 'KV.example.com' }],
      [200, { origin: 'http://kv.example.com', 'x-forwarded-host': 'kv.example.com:80, inner' }],
      [200, { origin: 'http://kv.example.com', 'content-type': 'application/json' }],
    ]
    for (const [status, headers] of cases) {
      const sent = plainRequest(`${url}/api/v1/count`, { method: 'POST', headers, agent: false })
      sent.end('content-type' in headers ? '{}' : undefined)
      const [response] = (await once(sent, 'response')) as [IncomingMessage]
      assert.equal(response.resume().statusCode, status, JSON.stringify(headers))
    }
  })
})

describe('limits', () => {
  test('of the request rate apply to each valid token, and otherwise to the address, but not to probes', async (t) => {
    const { call, db } = await api(t, { rateLimit: 3, rateWindowMs: 60_000 }, { plugins: { auth: true } })
    const tokenOf = async (name: string) => (await db.plugin('auth').createToken({ name })).token
    const [one, two] = [await tokenOf('one'), await tokenOf('two')]
    const publicPath = '/api/v1/openapi.json'
    const as = (token: string, path = publicPath) =>
      call('GET', path, { headers: { authorization: `Bearer ${token}` } })
    for (let i = 0; i < 3; i++) assert.equal((await as(one)).status, 200)
    const refused = await as(one)
    assert.deepEqual(
      [refused.status, refused.body.error.code, refused.body.error.outcome],
      [429, 'RATE_LIMITED', 'not-applied'],
    )
    assert.ok(Number(refused.headers.get('retry-after')) > 0)
    const guess = (digit: number) => one.slice(0, -1) + String(digit)
    assert.equal((await as(guess(1))).status, 200)
    assert.equal((await as(guess(2), '/api/v1/kv/a')).status, 401)
    assert.equal((await as('nonsense', '/nowhere')).status, 404)
    for (const path of [publicPath, '/api/v1/kv/a', '/nowhere']) {
      assert.equal((await as(guess(3), path)).status, 429, path)
      assert.equal((await call('GET', path, { headers: { 'x-api-key': guess(4) } })).status, 429, path)
      assert.equal((await call('GET', path)).status, 429, path)
    }
    for (const path of ['/livez', '/startupz', '/readyz', '/ready', '/health', '/api/v1/health'])
      for (const method of ['GET', 'HEAD']) assert.equal((await call(method, path)).status, 200, path)
    assert.equal((await as(two)).status, 200, 'a token that is known goes on, from the same address')
  })

  test('of the request rate count an IPv6 network as one client', () => {
    const networks = [
      ['192.0.2.7', '192.0.2.7'],
      ['::ffff:192.0.2.7', '192.0.2.7'],
      ['2001:db8:1:2:3:4:5:6', '2001:db8:1:2::/64'],
      ['2001:db8:1:2::9', '2001:db8:1:2::/64'],
      ['2001:db8::9', '2001:db8:0:0::/64'],
      ['fe80::1%eth0', 'fe80:0:0:0::/64'],
      ['::1', '0:0:0:0::/64'],
      ['', ''],
    ] as const
    for (const [address, network] of networks) assert.equal(networkOf(address), network)
  })

  test('of concurrent requests refuse others with 503 and not-applied', async (t) => {
    const waiting = Promise.withResolvers<void>()
    const slow = routeOf({ path: '/slow', handle: () => waiting.promise })
    const { call } = await api(t, { requests: 2 }, slow)
    const held = [call('GET', '/api/v1/slow'), call('GET', '/api/v1/slow')]
    await until('requests are refused', async () => (await call('GET', '/api/v1/status')).status === 503)
    const refused = await call('PUT', '/api/v1/kv/a', { body: { value: 1 } })
    assert.deepEqual(
      [refused.status, refused.body.error.code, refused.body.error.outcome],
      [503, 'OVERLOADED', 'not-applied'],
    )
    assert.equal(refused.headers.get('retry-after'), '1')
    waiting.resolve()
    for (const one of await Promise.all(held)) assert.equal(one.status, 200)
    await until('requests are served', async () => (await call('GET', '/api/v1/status')).status === 200)
  })

  test('of bodies and media types are reported', async (t) => {
    const { call } = await api(t, { bodyBytes: 2048 })
    const large = await call('PUT', '/api/v1/kv/a', { body: { value: 'x'.repeat(3000) } })
    assert.deepEqual([large.status, large.body.error.code], [413, 'PAYLOAD_TOO_LARGE'])
    const xml = await call('PUT', '/api/v1/kv/a', {
      body: '<a/>',
      headers: { 'content-type': 'application/xml' },
    })
    assert.deepEqual([xml.status, xml.body.error.code], [415, 'UNSUPPORTED_MEDIA_TYPE'])
    const none = await call('PUT', '/api/v1/kv/a')
    assert.deepEqual([none.status, none.body.error.code], [400, 'INVALID_REQUEST'])
  })
})

describe('a streaming response', () => {
  const numbers = async function* (signal: AbortSignal) {
    for (let at = 0; ; at++) {
      if (signal.aborted) return
      yield `${at}\n`
      await new Promise((resolve) => void setImmediate(resolve))
    }
  }
  const endless = routeOf({
    path: '/numbers',
    handle: ({ signal }) => answer({ raw: { type: 'application/x-ndjson', body: numbers(signal) } }),
  })

  test('H75: an endless response is generated no faster than its client reads, and ends when that disconnects', async (t) => {
    let ended = false
    let made = 0
    const watched = routeOf({
      path: '/numbers',
      handle: ({ signal }) => {
        signal.addEventListener('abort', () => (ended = true))
        const lines = async function* () {
          for (; !signal.aborted; made++) yield `${made} ${'x'.repeat(1024)}\n`
        }
        return answer({ raw: { type: 'application/x-ndjson', body: lines() } })
      },
    })
    const { url } = await api(t, {}, watched)
    const abort = new AbortController()
    const response = await fetch(`${url}/api/v1/numbers`, { signal: abort.signal })
    const reader = response.body!.getReader()
    const { value } = await reader.read()
    assert.match(Buffer.from(value).toString(), /^0 x/)
    // Without a reader only the buffers on the way are filled, however much the node does.
    await until('the producer pauses', async () => {
      const before = made
      for (let i = 0; i < 20; i++) await (await fetch(`${url}/livez`)).text()
      return made === before
    })
    assert.ok(made < 64 * 1024, `${made} KiB were made for a client that does not read`)
    abort.abort()
    await until('the stream has ended', () => ended)
  })

  test('ends when the node closes, which does not wait for the client', async (t) => {
    const { db, url } = await api(t, {}, endless)
    const response = await fetch(`${url}/api/v1/numbers`)
    const all = response.text()
    await db.close()
    assert.match(await all, /^0\n1\n/)
  })

  test('is limited in number for each client', async (t) => {
    const { url } = await api(t, { streams: 2 }, endless)
    const abort = new AbortController()
    const get = (madeUp: string) =>
      fetch(`${url}/api/v1/numbers`, { signal: abort.signal, headers: { 'x-api-key': madeUp } })
    const held = [await get('one'), await get('two')]
    const third = await get('three')
    assert.equal(third.status, 429)
    await third.text()
    abort.abort()
    await Promise.allSettled(held.map((one) => one.text()))
    await until(
      'the route responds again',
      async () =>
        (await fetch(`${url}/api/v1/numbers`, { signal: AbortSignal.timeout(200) }).catch(() => undefined))
          ?.status === 200,
    )
  })
})

describe('TLS', () => {
  /** A certificate of the node, its key, and the authority of both. */
  const filesOf = async (t: TestContext) => {
    const dir = await temporary(t)
    const ca = createAuthority('ca')
    const files = { cert: join(dir, 'n1.crt'), key: join(dir, 'n1.key'), ca: join(dir, 'ca.crt') }
    const { cert, key } = ca.issue('n1')
    writeFileSync(files.cert, cert)
    writeFileSync(files.key, key)
    writeFileSync(files.ca, ca.cert)
    return { dir, ca, files }
  }

  test('a closing node disconnects a client that has not finished its handshake', async (t) => {
    const { cert, key } = (await filesOf(t)).files
    const { db, url } = await api(t, { tls: { cert, key } })
    const silent = connect(Number(new URL(url).port), '127.0.0.1').on('error', () => undefined)
    t.after(() => silent.destroy())
    await once(silent.resume(), 'connect')
    // Connections are accepted in order, so the node has the silent one when it answers this one.
    const request = secureGet(`${url}/livez`, { rejectUnauthorized: false, agent: false })
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    response.resume()
    await db.close()
    await until('the connection is closed', () => silent.closed)
  })

  test('works, and a renewed certificate is loaded while the node runs', async (t) => {
    const dir = await temporary(t)
    const ca = createAuthority('ca')
    const files = { cert: join(dir, 'now.crt'), key: join(dir, 'now.key') }
    const use = ({ cert, key }: Certificate): void => {
      writeFileSync(files.cert, cert)
      writeFileSync(files.key, key)
    }
    use(ca.issue('first'))
    const { url } = await api(t, { tls: files })
    assert.match(url, /^https:/)
    const subject = () =>
      new Promise<string>((resolve, reject) => {
        secureGet(`${url}/livez`, { rejectUnauthorized: false, agent: false }, (response) => {
          response.resume()
          resolve(String((response.socket as TLSSocket).getPeerCertificate().subject.CN))
        }).on('error', reject)
      })
    assert.equal(await subject(), 'first')
    use(ca.issue('second'))
    await until('the new certificate is served', async () => (await subject()) === 'second')
  })

  test(
    'a path that cannot be examined is a warning, and the renewal goes on',
    needs('symbolic links'),
    async (t) => {
      const dir = await temporary(t)
      const files = { cert: join(dir, 'now.crt'), key: join(dir, 'now.key') }
      const { cert, key } = createAuthority('ca').issue('first')
      writeFileSync(files.cert, cert)
      writeFileSync(files.key, key)
      let log = ''
      const logger = pino({ level: 'info' }, { write: (line: string) => void (log += line) })
      await api(t, { tls: files }, { log: { logger } })
      // A link to itself fails like a folder without permissions, but also for root.
      rmSync(files.cert)
      symlinkSync(files.cert, files.cert)
      await until('the log names the cause', () => /cannot be read \(ELOOP\)/.test(log))
      rmSync(files.cert)
      writeFileSync(files.cert, cert)
      await until('the certificate is read again', () => log.includes('certificate read again'))
    },
  )

  test('a key of another type is refused, and refused files are read again although they look unchanged', async (t) => {
    const { files } = await filesOf(t)
    let log = ''
    const logger = pino({ level: 'info' }, { write: (line: string) => void (log += line) })
    await api(t, { tls: files }, { log: { logger } })
    // Both keys get the same size and time, as a file keeps them when `chmod` makes it readable.
    const install = (key: string): void => {
      writeFileSync(files.key, key.padEnd(1000, '\n'))
      utimesSync(files.key, 1000, 1000)
    }
    const right = readFileSync(files.key, 'utf8')
    install(generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' }))
    await until('the files are examined', () => /the old one stays|certificate read again/.test(log))
    assert.match(log, /n1\.key is not the key of the certificate/)
    install(right)
    await until('the certificate is read again', () => log.includes('certificate read again'))
  })

  test('takes the key and the chain from one file with CRLF, and skips what is commented out', async (t) => {
    const { ca, files } = await filesOf(t)
    const { cert, key } = ca.issue('n1')
    const retired = ca.issue('old').cert.replaceAll(/^(?=.)/gm, '# ')
    writeFileSync(files.cert, `Bag Attributes\n${retired}${key}${cert}${ca.cert}end`.replaceAll('\n', '\r\n'))
    writeFileSync(files.ca, retired + ca.cert)
    const { url } = await api(t, { tls: { ...files, key: files.cert } })
    const client = { ...ca.issue('client'), ca: ca.cert, servername: 'n1.example', agent: false }
    const [response] = (await once(secureGet(`${url}/livez`, client), 'response')) as [IncomingMessage]
    assert.equal(response.resume().statusCode, 200)
  })

  test('with an authority for clients refuses clients without a certificate of it', async (t) => {
    const { ca, files } = await filesOf(t)
    const { url } = await api(t, { tls: files })
    const ask = (more: object): Promise<unknown> =>
      new Promise((resolve, reject) => {
        const options = { rejectUnauthorized: false, agent: false, ...more } as const
        secureGet(`${url}/livez`, options, (response) => {
          response.resume()
          resolve(response.statusCode)
        }).on('error', reject)
      })
    await assert.rejects(ask({}))
    assert.equal(await ask(ca.issue('client')), 200)
  })

  test('fails to start on a bad file, and names it', async (t) => {
    const { ca, dir, files } = await filesOf(t)
    const other = join(dir, 'other.key')
    writeFileSync(other, ca.issue('n2').key)
    const wrong = [
      [{ ...files, cert: join(dir, 'missing.crt') }, /cert: .*missing\.crt cannot be read \(ENOENT\)/],
      [{ ...files, key: dir }, /key: .* cannot be read \(EISDIR\)/],
      [{ ...files, ca: join(dir, 'missing.ca') }, /ca: .*missing\.ca cannot be read \(ENOENT\)/],
      [{ ...files, key: other }, /key .*other\.key cannot be used/],
    ] as const
    for (const [tls, message] of wrong) {
      const started = open({
        storage: 'memory',
        log: { level: 'silent' },
        plugins: { http: { port: 0, tls } },
      })
      await assert.rejects(started, { code: 'CONFIG_INVALID', message })
    }
  })
})

test('a request under way when the node closes is completed; later ones are refused', async (t) => {
  const waiting = Promise.withResolvers<void>()
  const slow = routeOf({ path: '/slow', handle: () => waiting.promise.then(() => ({ done: true })) })
  const { db, url } = await api(t, {}, slow)
  const under = fetch(`${url}/api/v1/slow`)
  await until('the node is ready', async () => (await fetch(`${url}/readyz`)).ok)
  const closed = db.close()
  await until('the server has closed', () =>
    fetch(`${url}/livez`).then(
      () => false,
      () => true,
    ),
  )
  waiting.resolve()
  assert.deepEqual(await (await under).json(), { status: 'ok', data: { done: true } })
  await closed
})

test('closing flushes responses, but does not wait for stalled readers', async (t) => {
  // More than all buffers on the way.
  const large = Buffer.alloc(32 * 1024 * 1024)
  let made = 0
  const route = routeOf({
    path: '/large',
    handle: () => {
      made++
      return answer({ raw: { type: 'application/octet-stream', body: large } })
    },
  })
  const complaints: string[] = []
  const logger = pino({ level: 'error' }, { write: (line: string) => void complaints.push(line) })
  const { db, url } = await api(t, {}, { ...route, log: { logger } })
  const ask = () => {
    const socket = connect(Number(new URL(url).port), '127.0.0.1')
    t.after(() => socket.destroy())
    socket.on('error', () => undefined)
    socket.pause()
    socket.write('GET /api/v1/large HTTP/1.1\r\nHost: localhost\r\n\r\n')
    return socket
  }
  const [taker, idler] = [ask(), ask()]
  await until('both items are produced', () => made === 2)
  const closed = db.close()
  let taken = 0
  let isOver = false
  taker.on('data', (piece: Buffer) => (taken += piece.length))
  taker.on('close', () => (isOver = true))
  taker.resume()
  await until('the stream has ended', () => isOver)
  assert.ok(taken > large.length, `${taken} bytes of ${large.length}, and the head`)
  await closed
  assert.deepEqual(complaints, [])
  idler.destroy()
})

test('a port that is in use is reported as such', async (t) => {
  const { url } = await api(t)
  const port = Number(new URL(url).port)
  const started = open({ storage: 'memory', log: { level: 'silent' }, plugins: { http: { port } } })
  await assert.rejects(started, {
    message: new RegExp(
      `${port}: the port is in use by another process or server.*set another plugins.http.port$`,
    ),
  })
})

test('separate stores in node:cluster workers do not share a port, and are told so', async (t) => {
  const file = join(await temporary(t), 'app.mjs')
  writeFileSync(
    file,
    `import cluster from 'node:cluster'
     import { open } from ${JSON.stringify(new URL('../../../dist/runtime/index.js', import.meta.url).href)}
     if (cluster.isPrimary) {
       const urls = new Set()
       let said = 0
       for (let at = 0; at < 2; at++) cluster.fork().on('message', (found) => {
         for (const url of found.urls) urls.add(url)
         if (++said < 2) return
         console.log(JSON.stringify([urls.size, ...found.errors]))
         for (const worker of Object.values(cluster.workers)) worker.kill('SIGKILL')
       })
     } else {
       const db = await open({ storage: 'memory', plugins: { http: { port: 0 }, prometheus: { port: 0 } } })
       const urls = [db.plugin('http').url, db.plugin('prometheus').url]
       const port = Number(new URL(urls[1]).port)
       const address = '127.0.0.1:' + port
       const errors = []
       for (const config of [
         { plugins: { prometheus: { port } } },
         { plugins: { http: { port } } },
         { node: { id: 'a' }, cluster: { name: 'c', listen: address, members: { a: address }, insecure: true } },
       ]) errors.push(await open({ storage: 'memory', log: { level: 'silent' }, ...config }).catch((error) => error.message))
       process.send({ urls, errors })
     }`,
  )
  const { stdout } = await promisify(execFile)(process.execPath, [file])
  const [ports, metrics, http, peers] = JSON.parse(stdout) as [number, string, string, string]
  assert.equal(ports, 4)
  assert.match(metrics, /plugins.prometheus.port. Workers .* add the index of the worker/)
  assert.match(http, /plugins.http.port. Workers .* open\(\{ shared: true \}\)/)
  assert.match(peers, /cluster.listen. Each worker .* its own node.id, directory and port/)
})
