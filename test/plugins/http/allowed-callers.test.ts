// Without auth, the API serves only its own machine, unless the config says otherwise.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type IncomingMessage, createServer, request } from 'node:http'
import { connect as connectHttp2, createServer as createHttp2Server } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import type { HttpOptions } from '../../../plugins/http/options.ts'
import { type Concord, type Config, connect } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'

type Headers = Record<string, string>

const KEYS = '/api/v1/kv'
const UPGRADE = { connection: 'Upgrade', upgrade: 'concord-endpoint' }
const NAMES_HOSTS = /^403 .*plugins\.http\.allowedHosts/
const NAMES_INSECURE = /^403 .*plugins\.http\.insecure: true/
const SERVED = /^(200|101) /

/** Resolves with the status and the body. */
function answerTo(url: string, headers: Headers = {}): Promise<string> {
  return new Promise((resolve, reject) => {
    const sent = request(url, { headers, agent: false }).on('error', reject)
    sent.on('response', (response) => {
      text(response).then((body) => resolve(`${response.statusCode} ${body}`), reject)
    })
    sent.on('upgrade', (_response, socket) => {
      socket.destroy()
      resolve('101 ')
    })
    sent.end()
  })
}

/** Asks for the keys, for the console, and for a client's connection. */
async function assertAnswers(url: string, headers: Headers, expected: RegExp): Promise<void> {
  const message = JSON.stringify(headers)
  assert.match(await answerTo(url + KEYS, headers), expected, message)
  assert.match(await answerTo(`${url}/console`, headers), expected, message)
  assert.match(await answerTo(`${url}/api/v1/connect`, { ...headers, ...UPGRADE }), expected, message)
}

function nodeWith(t: TestContext, http: HttpOptions, more: Config['plugins'] = {}): Promise<Concord> {
  const plugins = { http: { port: 0, ...http }, console: true, prometheus: { listen: false }, ...more }
  return memoryNode(t, { plugins })
}

/** Mounts the API in a server on loopback. With `localAddress`, its connections claim to have arrived there. */
async function mounted(t: TestContext, db: Concord, localAddress?: string): Promise<string> {
  const { handler, upgrade } = db.plugin('http')
  const server = createServer(handler).on('upgrade', upgrade)
  if (localAddress !== undefined)
    server.on('connection', (socket) =>
      Object.defineProperty(socket, 'localAddress', { value: localAddress }),
    )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('a foreign host name is refused, on the own port and in a mounted handler', async (t) => {
  const db = await nodeWith(t, {})
  for (const url of [db.plugin('http').url!, await mounted(t, db)]) {
    for (const host of ['localhost:4000', 'LOCALHOST', '127.0.0.1:1', '[::1]:4000'])
      await assertAnswers(url, { host }, SERVED)
    for (const host of ['page.example:4000', 'localhost.page.example', '127.0.0.1.page.example'])
      await assertAnswers(url, { host }, NAMES_HOSTS)
    await assertAnswers(url, { 'x-forwarded-host': 'page.example' }, NAMES_HOSTS)
    await assertAnswers(url, { forwarded: 'proto=http;Host="page.example:80"' }, NAMES_HOSTS)
  }
})

test('what a proxy forwards for another machine is refused', async (t) => {
  const db = await nodeWith(t, { allowedHosts: ['localhost'] })
  const strangers: Headers[] = [
    { 'x-forwarded-for': '203.0.113.7' },
    { 'x-forwarded-for': '127.0.0.1, 203.0.113.7' },
    { 'x-forwarded-for': '203.0.113.7', host: 'localhost' },
    { 'x-real-ip': '2001:db8::1' },
    { forwarded: 'for="[2001:db8::1]:80";proto=https' },
    { forwarded: 'for=unknown' },
  ]
  for (const url of [db.plugin('http').url!, await mounted(t, db)]) {
    for (const headers of strangers) await assertAnswers(url, headers, NAMES_INSECURE)
    await assertAnswers(
      url,
      { 'x-forwarded-for': '::1, ::ffff:127.0.0.1', forwarded: 'for="[::1]:1"' },
      SERVED,
    )
  }
})

test('a mounted handler serves only probes and metrics on an address other than loopback', async (t) => {
  const url = await mounted(t, await nodeWith(t, { listen: false }), '192.0.2.1')
  await assertAnswers(url, { host: 'localhost' }, NAMES_INSECURE)
  await assert.rejects(connect(url), { code: 'FORBIDDEN', message: /plugins\.http\.insecure/ })
  for (const path of ['/livez', '/readyz', '/health', '/metrics'])
    assert.match(await answerTo(url + path, { host: 'app.example' }), SERVED, path)
})

test('a mounted handler refuses a connection that has closed, because its address is unknown', async (t) => {
  const db = await nodeWith(t, { listen: false })
  await db.put('k', 1)
  const status = Promise.withResolvers<number>()
  const server = createServer((incoming: IncomingMessage, response) => {
    incoming.socket.destroy()
    t.mock.method(response, 'end', () => status.resolve(response.statusCode))
    db.plugin('http').handler(incoming, response)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const { port } = server.address() as AddressInfo
  await assert.rejects(fetch(`http://127.0.0.1:${port}${KEYS}/k`, { method: 'DELETE' }))
  assert.equal(await status.promise, 403)
  assert.equal(await db.get('k'), 1)
})

test('over HTTP/2, the host is taken from :authority', async (t) => {
  const db = await nodeWith(t, { listen: false })
  const server = createHttp2Server(db.plugin('http').handler as never)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const session = connectHttp2(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  t.after(() => {
    session.destroy()
    server.close()
  })
  const statusFor = async (authority: string): Promise<unknown> => {
    const stream = session.request({ ':path': KEYS, ':authority': authority }).resume()
    const [headers] = (await once(stream, 'response')) as [Headers]
    return headers[':status']
  }
  assert.deepEqual([await statusFor('localhost'), await statusFor('page.example')], [200, 403])
})

test('allowedHosts opens its names, also behind a proxy, but no other address', async (t) => {
  const db = await nodeWith(t, { allowedHosts: ['KV.example'] })
  const url = await mounted(t, db)
  await assertAnswers(url, { host: 'localhost' }, SERVED)
  await assertAnswers(url, { host: 'kv.example', 'x-forwarded-for': '203.0.113.7' }, SERVED)
  await assertAnswers(url, { 'x-forwarded-host': 'kv.example', 'x-forwarded-for': '203.0.113.7' }, SERVED)
  await assertAnswers(url, { host: 'page.example' }, NAMES_HOSTS)
  await assertAnswers(await mounted(t, db, '192.0.2.1'), { host: 'kv.example' }, NAMES_INSECURE)
})

test('insecure or auth opens the API to all machines and names', async (t) => {
  const stranger = { host: 'page.example', 'x-forwarded-for': '203.0.113.7' }
  const insecure = await nodeWith(t, { listen: false, insecure: true })
  await assertAnswers(await mounted(t, insecure, '192.0.2.1'), stranger, SERVED)
  assert.match((await insecure.status()).unsafe.join('\n'), /plugins\.http: insecure/)

  const guarded = await nodeWith(t, { listen: false }, { auth: true })
  const { token } = await guarded.plugin('auth').bootstrap()
  const headers = { ...stranger, authorization: `Bearer ${token}` }
  await assertAnswers(await mounted(t, guarded, '192.0.2.1'), headers, SERVED)
})
