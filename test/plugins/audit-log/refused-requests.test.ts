// HTTP requests that are refused before they reach the store: they are counted, and have a limited number of
// entries.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Kind } from '../../../plugins/audit-log/writer/batch.ts'
import { RefusedRequests } from '../../../plugins/audit-log/refused-requests.ts'
import { apiOf } from '../../support/http-api.ts'
import { read, valueOf } from '../prometheus/page.ts'
import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { all, audited, entriesOf, filesOf, inWords } from './log.ts'

const CANARY = 'canary-93d1'
const KEY = `/api/v1/kv/${CANARY}`

test('a refused request is logged and counted once', async (t) => {
  const plugins = { auth: true, http: { port: 0, bodyBytes: 1024 }, prometheus: { listen: false } } as const
  const { db, log } = await audited(t, { plainKeys: true }, { plugins })
  const { token, id } = await db.plugin('auth').bootstrap()
  const admin = db.with({ token })
  const before = (await entriesOf(admin)).length
  const { call } = apiOf(db)
  const headers = { authorization: `Bearer ${token}` }
  const value = CANARY
  const refused = [
    await call('PUT', KEY, { headers, body: { value, ttl: -5 } }),
    await call('PUT', KEY, { headers, body: `{"value":"${CANARY}` }),
    await call('PUT', KEY, { headers, body: { value, [CANARY]: 1 } }),
    await call('GET', `${KEY}?${CANARY}=1`),
    await call('PUT', KEY, { headers, body: { value: { $bigint: CANARY } } }),
    await call('PUT', KEY, { headers, body: { value: value.repeat(100) } }),
    await call('PUT', KEY, { headers: { ...headers, 'content-type': 'image/png' }, body: value }),
    await call('POST', '/api/v1/cluster/members', { headers, body: { address: 7 } }),
    // These reach the store.
    await call('PUT', '/api/v1/kv/k', { headers, body: { value } }),
    await call('PUT', '/api/v1/kv/k', { body: { value } }),
    await call('PUT', `/api/v1/kv/${'k'.repeat(1025)}`, { headers, body: { value } }),
    // Neither a probe nor a path without a route counts as a call.
    await call('GET', '/health?x=1'),
    await call('GET', `/api/v1/${CANARY}`),
  ]
  assert.deepEqual(
    refused.map(({ status }) => status),
    [400, 400, 400, 400, 400, 413, 415, 400, 200, 401, 400, 400, 404],
  )
  const entries = (await entriesOf(admin)).slice(before)
  const by = `token:${id}`
  assert.deepEqual(inWords(entries, 'operation', 'code', 'outcome', 'user', 'via'), [
    ...Array<string>(3).fill(`PUT /kv/:key INVALID_REQUEST not-applied ${by} plugin`),
    'GET /kv/:key INVALID_REQUEST not-applied - plugin',
    `PUT /kv/:key INVALID_VALUE not-applied ${by} plugin`,
    `PUT /kv/:key PAYLOAD_TOO_LARGE not-applied ${by} plugin`,
    `PUT /kv/:key UNSUPPORTED_MEDIA_TYPE not-applied ${by} plugin`,
    `POST /cluster/members INVALID_REQUEST not-applied ${by} plugin`,
    `put - - ${by} plugin`,
    'put UNAUTHORIZED not-applied - plugin',
    `put INVALID_KEY not-applied ${by} plugin`,
  ])
  assert.doesNotMatch([...(await filesOf(log)).values()].join(''), new RegExp(CANARY))
  const metrics = read(await db.plugin('prometheus').text())
  const counts = { INVALID_REQUEST: 5, INVALID_VALUE: 1, PAYLOAD_TOO_LARGE: 1, UNSUPPORTED_MEDIA_TYPE: 1 }
  for (const [code, count] of Object.entries({ ...counts, INVALID_KEY: 1, UNAUTHORIZED: 1 }))
    assert.equal(valueOf(metrics, 'concord_request_errors_total', { code, type: 'client' }), count, code)
})

test('refusals above the rate limit share one entry', () => {
  const clock = new ManualClock()
  const entries: string[] = []
  const add = ({ operation }: Kind, _keys: unknown, extra?: { readonly metadata?: string | undefined }) =>
    void entries.push(`${operation}${extra?.metadata ?? ''}`)
  const requests = new RefusedRequests({ add, addTraced: add }, clock)
  const send = (count: number): void => {
    for (let n = 0; n < count; n++) requests.add({ route: 'r', code: 'INVALID_REQUEST', actor: undefined })
  }
  const first = Array<string>(20).fill('r')
  send(1000)
  assert.deepEqual(entries.splice(0), first)
  clock.tick(1000)
  assert.deepEqual(entries.splice(0), ['audit.refused{"count":980}'])
  clock.tick(5000)
  send(21)
  assert.deepEqual(entries.splice(0), first)
  requests.flush()
  assert.deepEqual(entries.splice(0), ['audit.refused{"count":1}'])
  clock.tick(5000)
  assert.deepEqual(entries, [])
})

test('a flood of refused limits has 20 entries a second, as errors, and one for the rest', async (t) => {
  const { db } = await audited(t, { limits: true }, { plugins: { coordination: true } })
  const limit = () => db.limit('login', { limit: 1, window: 3600 })
  await limit()
  await Promise.all(Array.from({ length: 500 }, limit))
  const found = (operation: string) =>
    all(db.audit.query({ limit: 1000 })).then((entries) =>
      entries.filter((one) => one.operation === operation),
    )
  const own = (await found('limits.take')).reverse()
  assert.ok(own.length < 100)
  assert.deepEqual([...new Set(inWords(own, 'result', 'code'))], ['ok -', 'error REFUSED'])
  await until('all calls are accounted for', async () => {
    const shared = await found('audit.refused')
    return shared.reduce((sum, { metadata }) => sum + Number(metadata!['count']), own.length) === 501
  })
})
