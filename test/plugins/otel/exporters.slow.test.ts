// The exporters other than OTLP: what a receiver of Zipkin's JSON (v2) gets, and what is printed.

import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type TestContext, test } from 'node:test'
import { tracedNode } from './node.ts'

const TRACE_ID = '0af7651916cd43dd8448eb211c80319c'
const CALLER = 'b7ad6b7169203331'

/** https://zipkin.io/zipkin-api/#/default/post_spans */
interface ZipkinSpan {
  readonly traceId: string
  readonly id: string
  readonly parentId?: string
  readonly name: string
  readonly kind?: string
  readonly timestamp: number
  readonly duration: number
  readonly localEndpoint: { readonly serviceName: string }
  readonly tags: Readonly<Record<string, unknown>>
}

async function zipkin(t: TestContext) {
  const spans: ZipkinSpan[] = []
  const headers: Record<string, unknown>[] = []
  const server = createServer((request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', () => {
      const isSound = request.method === 'POST' && request.url === '/api/v2/spans'
      headers.push(request.headers)
      if (isSound) spans.push(...(JSON.parse(Buffer.concat(chunks).toString()) as ZipkinSpan[]))
      response.writeHead(isSound ? 202 : 404).end()
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.after(() => void server.close())
  return { spans, headers, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}

test('Zipkin gets the spans of a request, with its caller as the parent', async (t) => {
  const to = await zipkin(t)
  const otel = { exporter: 'zipkin', endpoint: to.url, serviceName: 'shop', headers: { 'x-team': 'a-key' } }
  const { db } = await tracedNode(t, otel as never, { http: { port: 0 } })
  const before = Date.now() * 1000
  const answer = await fetch(`${db.plugin('http').url}/api/v1/kv/CANARY`, {
    method: 'PUT',
    headers: { 'content-type': 'application/json', traceparent: `00-${TRACE_ID}-${CALLER}-01` },
    body: JSON.stringify({ value: 'CANARY' }),
  })
  assert.equal(answer.status, 200)
  await db.close()

  const named = (name: string) => to.spans.find((span) => span.name === name)!
  const [request, call] = [named('PUT /api/v1/kv/:key'), named('concord.api.put')]
  assert.deepEqual([request.traceId, request.parentId, request.kind], [TRACE_ID, CALLER, 'SERVER'])
  assert.deepEqual([call.traceId, call.parentId, call.kind], [TRACE_ID, request.id, undefined])
  assert.deepEqual(new Set(to.spans.map(({ traceId }) => traceId)), new Set([TRACE_ID]))
  assert.equal(named('concord.raft.batch').parentId, call.id)
  for (const { id, timestamp, duration, localEndpoint, tags, name } of to.spans) {
    assert.match(id, /^[0-9a-f]{16}$/)
    assert.ok(Number.isInteger(timestamp) && timestamp >= before - 1e6 && timestamp < before + 60e6, name)
    assert.ok(Number.isInteger(duration) && duration >= 0, name)
    assert.equal(localEndpoint.serviceName, 'shop')
    assert.ok(
      Object.values(tags).every((tag) => typeof tag === 'string'),
      name,
    )
  }
  assert.equal(request.tags['http.response.status_code'], '200')
  assert.equal(to.headers[0]?.['x-team'], 'a-key')
  assert.doesNotMatch(JSON.stringify(to.spans), /CANARY/)
})

test('the exporter stdout prints each span', async (t) => {
  const printed: { name: string; attributes: object }[] = []
  t.mock.method(console, 'dir', (span: (typeof printed)[number]) => void printed.push(span))
  const { db } = await tracedNode(t, { exporter: 'stdout' })
  await db.put('CANARY', 'CANARY')
  await db.close()
  assert.deepEqual(printed.map(({ name }) => name).toSorted(), [
    'concord.api.put',
    'concord.raft.apply',
    'concord.raft.batch',
    'concord.raft.fsync',
  ])
  assert.doesNotMatch(JSON.stringify(printed), /CANARY/)
})
