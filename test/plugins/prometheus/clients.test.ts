// Metrics of clients beside their calls: bytes, refusals by limits, and the events and ends of watches.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { api } from '../../support/http-api.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { scraped } from './node.ts'
import { read, valueOf } from './page.ts'

const prometheus = { listen: false, names: 'current' } as const

const isDirection = (direction: string) => ({ direction })

test('bytes of HTTP and connect() are counted, except probes', async (t) => {
  const dir = await temporary(t)
  const { db, call, url } = await api(
    t,
    {},
    { storage: { dir }, plugins: { prometheus, 'event-stream': true } },
  )
  const sizes = async (direction: string): Promise<{ count: number; sum: number }> => {
    const metrics = read(await db.plugin('prometheus').text())
    const of = (suffix: string) => valueOf(metrics, `concord_request_bytes_${suffix}`, isDirection(direction))
    return { count: of('count'), sum: of('sum') }
  }
  const value = 'x'.repeat(5000)
  await call('GET', '/livez')
  await call('PUT', '/api/v1/kv/a', { body: { value } })
  const body = JSON.stringify({ value }).length
  await until('the request is counted', async () => (await sizes('received')).count === 1)
  assert.equal((await sizes('received')).sum, body)
  const { text } = await call('GET', '/api/v1/kv/a')
  await until('the responses are counted', async () => (await sizes('sent')).count === 2)
  const { sum } = await sizes('sent')
  assert.ok(sum >= text.length && sum < text.length + 500, `${sum} bytes`)

  // The length of a stream is unknown before its end.
  const watch = await fetch(`${url}/api/v1/watch?snapshot=true`, {
    headers: { accept: 'application/x-ndjson' },
  })
  let streamed = ''
  for await (const chunk of watch.body!) {
    streamed += Buffer.from(chunk).toString()
    if (streamed.includes(value)) break
  }
  await until('the responses are counted', async () => (await sizes('sent')).count === 3)
  assert.ok((await sizes('sent')).sum > sum + 5000)

  const before = await sizes('received')
  const client = await connect(dir)
  t.after(() => client.close())
  await client.put('b', value)
  const after = await sizes('received')
  assert.ok(after.count > before.count)
  assert.ok(after.sum - before.sum >= 5000)
})

test('clients that a limit refuses are counted by limit', async (t) => {
  const dir = await temporary(t)
  const { db, url } = await api(
    t,
    { rateLimit: 3, rateWindowMs: 60_000, streams: 1 },
    { storage: { dir }, limits: { connections: 1 }, plugins: { prometheus, 'event-stream': true } },
  )
  const limited = async (reason: string): Promise<number> =>
    valueOf(read(await db.plugin('prometheus').text()), 'concord_rate_limited_total', { reason })
  const stop = new AbortController()
  t.after(() => stop.abort())
  const watch = () =>
    fetch(`${url}/api/v1/watch`, { headers: { accept: 'application/x-ndjson' }, signal: stop.signal })
  assert.equal((await watch()).status, 200)
  assert.equal((await watch()).status, 429)
  assert.equal(await limited('streams'), 1)
  assert.equal(await limited('rate'), 0)
  await fetch(`${url}/api/v1/kv/a`)
  assert.equal((await fetch(`${url}/api/v1/kv/a`)).status, 429)
  assert.equal(await limited('rate'), 1)

  const client = await connect(dir)
  t.after(() => client.close())
  await client.get('a')
  await rejection(connect(dir))
  assert.ok((await limited('connections')) >= 1)
  assert.equal(await limited('requests'), 0)
})

test('watch metrics show events, lag and close reasons', async (t) => {
  const plugins = { 'event-stream': { retainBytes: 65_536, retainMs: 0 } } as const
  const { db, scrape } = await scraped(t, { names: 'current' }, { plugins })
  const closed = async (reason: string): Promise<number> =>
    valueOf(await scrape(), 'concord_watch_closed_total', { reason })
  const slow = db.watch()
  await slow.next()
  const fast = db.watch()
  await fast.next()
  await db.putMany([
    { key: 'a', value: 1 },
    { key: 'b', value: 2 },
  ])
  await fast.next()
  const metrics = await scrape()
  assert.equal(valueOf(metrics, 'concord_watch_events_total'), 2)
  assert.equal(valueOf(metrics, 'concord_watch_lag_revisions'), 1)
  await fast.return?.()
  assert.equal(await closed('reader'), 1)

  for (let at = 0; at < 40; at++) await db.put('a', 'x'.repeat(5000))
  assert.ok(valueOf(await scrape(), 'concord_history_oldest_revision') > 1)
  await rejection(slow.next())
  assert.equal(await closed('compacted'), 1)
  await rejection(db.watch({ prefix: 1 as never }).next())
  assert.equal(await closed('error'), 1)
  assert.equal(valueOf(await scrape(), 'concord_watch_lag_revisions'), 0)
})
