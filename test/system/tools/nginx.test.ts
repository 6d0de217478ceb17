// The HTTP API behind a real nginx: configured as in docs/http.md, and in other usual ways: below a path,
// with compression, and with a cache.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'
import { api } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'
import { nginx } from './nginx.ts'

/** On a busy machine a call can take longer than the default of 5 s. */
const PATIENT = { timeoutMs: 60_000 }

const put = (url: string, body: string, headers = {}): Promise<Response> =>
  fetch(url, { method: 'PUT', body, headers: { 'content-type': 'application/json', ...headers } })

test('with the documented config everything works: connect, large bodies, streams', async (t) => {
  const { db, url } = await api(t, {}, { ...PATIENT, plugins: { 'event-stream': true } })
  const page = readFileSync(new URL('../../../docs/http.md', import.meta.url), 'utf8')
  const [, documented] = /```nginx\n([^]*?)```/.exec(page)!
  const at = await nginx(t, url, documented!.replace('http://127.0.0.1:4000', 'NODE'))
  const remote = await connect(at, PATIENT)
  atEnd(t, () => remote.close())
  await remote.put('a', 1)
  assert.equal(await db.get('a'), 1)
  const operations = Array.from({ length: 500 }, (_, k) => ({ key: `k${k}`, value: 'x'.repeat(10_000) }))
  const headers = { 'content-type': 'application/json' }
  const bulk = (path: string, body: object) =>
    fetch(at + path, { method: 'POST', headers, body: JSON.stringify(body) })
  assert.equal((await bulk('/api/v1/kv/bulk', { operations })).status, 200)
  const keys = operations.map(({ key }) => key)
  const { data } = (await (await bulk('/api/v1/kv/bulk/get', { keys })).json()) as { data: object }
  assert.equal(Object.keys(data).length, 500)
  // Over plain HTTP a browser sends no `Sec-Fetch-Site`, so the node must recognize the proxy's origin.
  const postFrom = (origin: string) =>
    fetch(`${at}/api/v1/watch/tickets`, { method: 'POST', headers: { origin } })
  assert.equal((await postFrom(at)).status, 200)
  assert.equal((await postFrom('http://other.example.com')).status, 403)
  const abort = new AbortController()
  const watched = await fetch(`${at}/api/v1/watch?prefix=a`, {
    headers: { accept: 'text/event-stream' },
    signal: abort.signal,
  })
  let seen = ''
  const reading = (async () => {
    for await (const piece of watched.body!) seen += Buffer.from(piece).toString()
  })().catch(() => undefined)
  await until(
    'the change arrives',
    async () => (await db.put('a', 'seen at once'), seen.includes('seen at once')),
  )
  abort.abort()
  await reading
  const large = await put(`${at}/api/v1/kv/a`, 'x'.repeat(15_000_000))
  assert.equal(large.status, 400, 'the node itself has read it')
})

describe('below a path that nginx removes and does not mention', () => {
  test('links, the documentation page and its document have the right URLs', async (t) => {
    const { db, url } = await api(t, {}, PATIENT)
    await db.putMany(Array.from({ length: 5 }, (_, k) => ({ key: `k${k}`, value: 'x'.repeat(100_000) })))
    const root = `${await nginx(t, url, 'location /store/ { proxy_pass NODE/; }')}/store`
    const found: string[] = []
    let page: string | undefined = `${root}/api/v1/kv?limit=2`
    while (page !== undefined) {
      const response: Response = await fetch(page)
      found.push(...Object.keys(((await response.json()) as { data: object }).data))
      const next = /<([^>]*)>/.exec(response.headers.get('link') ?? '')?.[1]
      page = next && new URL(next, page).href
    }
    assert.deepEqual(found, ['k0', 'k1', 'k2', 'k3', 'k4'])
    const document = `${root}/api/v1/openapi.json`
    const { servers } = (await (await fetch(document)).json()) as { servers: { url: string }[] }
    assert.equal(new URL(servers[0]!.url, document).href, `${root}/`)
    assert.match(await (await fetch(`${root}/api/docs/`)).text(), /swagger-ui/)
    // nginx decodes the path: keys with slashes are sent in the query.
    assert.equal((await put(`${root}/api/v1/kv?key=a//b`, '{"value":1}')).status, 200)
    assert.equal(await db.get('a//b'), 1)
  })
})

test('with compression nginx makes entity tags weak: reads still work with them, and the error of a write says what to send', async (t) => {
  const { db, url } = await api(t, {}, PATIENT)
  await db.put('k', 'x'.repeat(1000))
  const gzip = 'gzip on; gzip_types application/json; gzip_proxied any; location / { proxy_pass NODE; }'
  const at = `${await nginx(t, url, gzip)}/api/v1/kv/k`
  const etag = (await fetch(at)).headers.get('etag')!
  assert.equal(etag, 'W/"1"')
  assert.equal((await fetch(at, { headers: { 'if-none-match': etag } })).status, 304)
  const lost = await put(at, '{"value":2}', { 'if-match': etag })
  assert.equal(lost.status, 412)
  const { message } = ((await lost.json()) as { error: { message: string } }).error
  const advised = /send ("1")/.exec(message)![1]!
  assert.equal((await put(at, '{"value":2}', { 'if-match': advised })).status, 200)
})

test('with a cache for everything no stale value is returned, and none in another representation', async (t) => {
  const { db, url } = await api(t, {}, PATIENT)
  const cache = 'location / { proxy_pass NODE; proxy_cache values; proxy_cache_valid any 10m; }'
  const at = `${await nginx(t, url, cache)}/api/v1/kv/k`
  for (const value of ['one', 'two']) {
    await db.put('k', value)
    assert.deepEqual(await (await fetch(at)).json(), { status: 'ok', data: { value } })
    assert.equal(await (await fetch(at, { headers: { accept: 'text/plain' } })).text(), value)
  }
  await db.delete('k')
  assert.equal((await fetch(at)).status, 404)
  await db.put('k', 'again')
  assert.equal((await fetch(at)).status, 200)
})
