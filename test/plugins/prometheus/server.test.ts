// Where the page is: on its own port and in the HTTP API, in both formats.

import assert from 'node:assert/strict'
import { Server } from 'node:net'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { formatFor } from '../../../plugins/prometheus/page.ts'
import { api } from '../../support/http-api.ts'
import { rejection } from '../../support/outcome.ts'
import { scraped } from './node.ts'
import { read, seriesIn, valueOf } from './page.ts'

/** The header that Prometheus sends. */
const SCRAPER =
  'application/openmetrics-text;version=1.0.0;q=0.5,application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2'

test('its own server responds to GET and HEAD of /metrics, and to nothing else', async (t) => {
  const { db } = await scraped(t, { listen: true, port: 0 })
  const url = db.plugin('prometheus').url!
  assert.match(url, /^http:\/\/127\.0\.0\.1:\d+\/metrics$/)
  const page = await fetch(url)
  assert.equal(page.headers.get('content-type'), 'text/plain; version=0.0.4; charset=utf-8')
  assert.equal(valueOf(read(await page.text()), 'concord_raft_is_leader'), 1)

  const scraper = await fetch(`${url}?names=current`, { headers: { accept: SCRAPER } })
  assert.equal(
    scraper.headers.get('content-type'),
    'application/openmetrics-text; version=1.0.0; charset=utf-8',
  )
  const metrics = read(await scraper.text(), 'openmetrics')
  assert.equal(metrics.has('concord_cluster_size'), false)

  const head = await fetch(url, { method: 'HEAD' })
  assert.ok(Number(head.headers.get('content-length')) > 10_000)
  assert.equal((await fetch(url, { method: 'POST' })).status, 405)
  assert.equal((await fetch(new URL('/other', url))).status, 404)
  const wrong = await fetch(`${url}?names=old`)
  assert.deepEqual(
    [wrong.status, await wrong.text()],
    [400, 'names: found "old", expected one of both, current, seed\n'],
  )
})

test('the HTTP API has the same page, without a token, like its probes', async (t) => {
  const plugins = { auth: true, prometheus: { listen: false } } as const
  const { db, call } = await api(t, {}, { plugins })
  assert.equal(db.plugin('prometheus').url, undefined)
  const page = await call('GET', '/metrics')
  assert.equal(page.status, 200)
  const own = read(await db.plugin('prometheus').text())
  assert.deepEqual(seriesIn(read(page.text)), seriesIn(own))
  assert.equal((await call('GET', '/metrics?names=old')).status, 400)
})

test('a port that is in use prevents the start, and the error names it', async (t) => {
  const { db } = await scraped(t, { listen: true, port: 0 })
  const port = Number(new URL(db.plugin('prometheus').url!).port)
  const error = await rejection(
    open({ storage: 'memory', log: { level: 'silent' }, plugins: { prometheus: { port } } }),
  )
  assert.match(
    error.message,
    new RegExp(
      `plugins.prometheus: cannot listen on 127.0.0.1:${port}: the port is in use.*set another plugins.prometheus.port$`,
    ),
  )
})

test('errors while accepting connections do not end the process', async (t) => {
  const listen = t.mock.method(Server.prototype, 'listen')
  const { db } = await scraped(t, { listen: true, port: 0 })
  const server = listen.mock.calls.map((call) => call.this as Server).at(-1)!
  for (let at = 0; at < 2; at++) server.emit('error', new Error('accept EMFILE'))
  assert.equal((await fetch(db.plugin('prometheus').url!)).status, 200)
})

test('OpenMetrics is sent only when Accept prefers it', () => {
  for (const [accept, format] of [
    [undefined, 'text'],
    ['*/*', 'text'],
    [SCRAPER, 'openmetrics'],
    ['text/plain, application/openmetrics-text;q=0.5', 'text'],
    ['application/openmetrics-text;q=0, */*', 'text'],
    ['Application/OpenMetrics-Text', 'openmetrics'],
    ['application/openmetrics-text;q=x', 'text'],
  ] as const) {
    assert.equal(formatFor(accept), format, accept)
  }
})

test('a page is written in steps, and the node works between them', async (t) => {
  const { db } = await scraped(t)
  let turns = 0
  let isWritten = false
  const count = (): void => {
    turns++
    if (!isWritten) setImmediate(count)
  }
  count()
  const page = await db.plugin('prometheus').text()
  isWritten = true
  const samples = page.split('\n').filter((line) => !line.startsWith('#')).length
  assert.ok(turns >= Math.floor(samples / 300), `${turns} turns for ${samples} samples`)
})
