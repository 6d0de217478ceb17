// Metrics, traces and the audit log name a request by the method of the store that it corresponds to.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, type PluginTelemetry } from '../../../engine/plugin.ts'
import { api } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'

const REQUESTS: readonly [reported: string, method: string, path: string, body?: object][] = [
  ['put', 'PUT', '/kv/a', { value: 1 }],
  ['get eventual', 'GET', '/kv/a'],
  ['get strong', 'GET', '/kv/a?consistency=strong'],
  ['get eventual', 'GET', '/kv/absent'],
  ['getEntry eventual', 'GET', '/kv/a?with_ttl=true'],
  ['ttl eventual', 'GET', '/kv/a/ttl'],
  ['touch', 'POST', '/kv/a/touch', { ttl: 60 }],
  ['putMany', 'POST', '/kv/bulk', { operations: [{ key: 'b', value: 2 }] }],
  // Linearizable, whatever the node's default is.
  ['getMany leader', 'POST', '/kv/bulk/get', { keys: ['a', 'b'] }],
  ['touchMany', 'POST', '/kv/bulk/touch', { operations: [{ key: 'b', ttl: 60 }] }],
  ['deleteMany', 'POST', '/kv/bulk/delete', { keys: ['b'] }],
  ['delete', 'DELETE', '/kv/a'],
]

test('each route for keys is reported once, as its method of the store', async (t) => {
  const reported: string[] = []
  const listener = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup({ telemetry }) {
      telemetry.on('call.finished', ({ operation, consistency = '', keys }) => {
        if (keys !== undefined) reported.push(`${operation} ${consistency}`.trim())
      })
    },
  })
  const { call } = await api(
    t,
    {},
    { reads: { consistency: 'eventual' }, use: [listener], plugins: { listener: true } as object },
  )
  for (const [, method, path, body] of REQUESTS) await call(method, `/api/v1${path}`, body && { body })
  assert.deepEqual(
    reported,
    REQUESTS.map(([operation]) => operation),
  )
})

test('a listener that is added after the start gets the size of each response, also of a refusal', async (t) => {
  let telemetry: PluginTelemetry | undefined
  const listener = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void (telemetry = ctx.telemetry),
  })
  const { call, url } = await api(t, {}, { use: [listener], plugins: { listener: true } as object })
  await call('GET', '/api/v1/kv/a')
  const sizes: [received: number, sent: number][] = []
  telemetry!.on('request.answered', ({ receivedBytes, sentBytes }) => sizes.push([receivedBytes, sentBytes]))
  for (const unreported of ['/livez', '/no-route']) await (await fetch(url + unreported)).text()
  const put = await call('PUT', '/api/v1/kv/a', { body: { value: 1 } })
  const get = await call('GET', '/api/v1/kv/a')
  const refused = await call('GET', '/api/v1/kv?key=%')
  assert.equal(refused.status, 400)
  await until('three events', () => sizes.length >= 3)
  assert.deepEqual(sizes, [
    ['{"value":1}'.length, put.text.length],
    [0, get.text.length],
    [0, refused.text.length],
  ])
})
