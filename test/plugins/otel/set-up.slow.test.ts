// What the config sets up when the application has no provider, and the messages when that fails or has no
// effect.

import assert from 'node:assert/strict'
import { createServer as createHttpServer } from 'node:http'
import { registerHooks } from 'node:module'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { trace } from '@opentelemetry/api'
import * as resources from '@opentelemetry/resources'
import { conventionsFor } from '../../../plugins/otel/conventions.ts'
import { resourceOf, urlFor } from '../../../plugins/otel/endpoint.ts'
import { Variables } from '../../../plugins/otel/variables.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { tracedNode } from './node.ts'
import { receiver } from './receiver.ts'

test('the error for a missing package names all packages that the exporter needs', async (t) => {
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      if (specifier !== '@opentelemetry/exporter-zipkin') return next(specifier, context)
      throw Object.assign(new Error(`Cannot find package '${specifier}'`), { code: 'ERR_MODULE_NOT_FOUND' })
    },
  })
  const error = await rejection(tracedNode(t, { exporter: 'zipkin' }))
  hooks.deregister()
  assert.equal(error.code, 'PLUGIN_FAILED')
  assert.match(
    error.message,
    /plugins\.otel\.exporter: 'zipkin' needs @opentelemetry\/exporter-zipkin: npm install @opentelemetry\/sdk-trace .*@opentelemetry\/exporter-zipkin$/,
  )
})

test('a missing provider causes one warning, and calls still work', async (t) => {
  const { db, warnings } = await tracedNode(t)
  await db.put('a', 1)
  const otel = db.plugin('otel')
  assert.deepEqual(
    [otel.enabled(), otel.currentTraceId(), otel.withSpan('nothing', () => 1)],
    [false, undefined, 1],
  )
  const [said, ...more] = warnings()
  assert.deepEqual(more, [])
  assert.match(said!, /no tracer provider answers.*same copy of @opentelemetry\/api/)
})

test('nodes share an exporter, which the last flushes and a later one recreates', async (t) => {
  const to = await receiver(t)
  const otel = { exporter: 'otlp', endpoint: to.http, metrics: true, serviceName: 'shop' } as const
  const { db: one } = await tracedNode(t, otel)
  const { db: other } = await tracedNode(t, otel)
  await one.close()
  await other.put('a', 1)
  await other.close()
  assert.equal(to.spans.filter(({ name }) => name === 'concord.api.put').length, 1)
  const duration = to.metrics.find(({ name }) => name === 'db.client.operation.duration')
  assert.deepEqual(duration?.bounds, [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10])
  assert.deepEqual([duration?.unit, duration?.service], ['s', 'shop'])
  assert.ok(to.metrics.every(({ bounds }) => bounds.length > 0 && bounds[0]! < 0.01))
  const { db: later } = await tracedNode(t, otel)
  await later.put('b', 1)
  await later.close()
  assert.equal(to.spans.filter(({ name }) => name === 'concord.api.put').length, 2)
})

test('nodes that are opened at the same time also share it', async (t) => {
  const to = await receiver(t)
  const otel = { exporter: 'otlp', endpoint: to.http, metrics: true } as const
  const nodes = await Promise.all([tracedNode(t, otel), tracedNode(t, otel), tracedNode(t, otel)])
  assert.deepEqual(
    nodes.flatMap(({ warnings }) => warnings()),
    [],
  )
  const [{ db: last }, ...others] = nodes
  for (const { db } of others) await db.close()
  await last.put('a', 1)
  await last.close()
  assert.equal(to.spans.filter(({ name }) => name === 'concord.api.put').length, 1)
  assert.ok(to.metrics.some(({ name, count }) => name === 'db.client.operation.duration' && count > 0))
})

test('spans that the receiver refuses are reported once, without the headers', async (t) => {
  const refusing = createHttpServer((_, response) => response.writeHead(401).end())
  await new Promise<void>((resolve) => refusing.listen(0, '127.0.0.1', resolve))
  t.after(() => refusing.close())
  const endpoint = `http://127.0.0.1:${(refusing.address() as AddressInfo).port}`
  const { db, lines } = await tracedNode(t, { exporter: 'otlp', endpoint, headers: { key: 'CANARY' } })
  const told = () => lines.filter(({ msg }) => /spans are lost/.test(String(msg)))
  await db.put('a', 1)
  await until('the failure is logged', () => told().length > 0)
  await db.put('a', 1)
  await db.close()
  assert.deepEqual(
    told().map(({ level, reason, trace_id: traceId }) => [level, reason, traceId]),
    [[40, 'Unauthorized', undefined]],
  )
  assert.doesNotMatch(JSON.stringify(lines), /CANARY/)
})

test('metrics that the receiver refuses are reported once, without the headers', async (t) => {
  let refused = 0
  const refusing = createHttpServer(({ url, headers }, response) => {
    if (url === '/v1/metrics') refused++
    response.writeHead(url === '/v1/metrics' ? 401 : 200).end(JSON.stringify(headers))
  })
  await new Promise<void>((resolve) => refusing.listen(0, '127.0.0.1', resolve))
  t.after(() => refusing.close())
  process.env['OTEL_METRIC_EXPORT_INTERVAL'] = '200'
  t.after(() => delete process.env['OTEL_METRIC_EXPORT_INTERVAL'])
  const endpoint = `http://127.0.0.1:${(refusing.address() as AddressInfo).port}`
  const otel = { exporter: 'otlp', endpoint, headers: { key: 'CANARY' }, metrics: true } as const
  const { db, lines } = await tracedNode(t, otel)
  await db.put('a', 1)
  await until('three exports are refused', () => refused >= 3)
  await db.close()
  assert.deepEqual(
    lines
      .filter(({ msg }) => /metrics are lost/.test(String(msg)))
      .map(({ level, reason }) => [level, reason]),
    [[40, 'Unauthorized']],
  )
  assert.doesNotMatch(JSON.stringify(lines), /CANARY/)
})

test('the error for an invalid endpoint or header names it', async (t) => {
  for (const [options, message] of [
    [{ endpoint: 'http://' }, /plugins\.otel\.endpoint: found "http:\/\/", expected a URL such as/],
    [{ headers: { 'a b': 'c' } }, /plugins\.otel\.headers: .*"a b"/],
    [{ headers: { key: 'CANARY\n' } }, /plugins\.otel\.headers: (?!.*CANARY).*"key"/],
  ] as const) {
    for (const exporter of ['otlp', 'otlp-grpc', 'zipkin'] as const) {
      const error = await rejection(tracedNode(t, { exporter, ...options }))
      assert.equal(error.code, 'CONFIG_INVALID', error.message)
      assert.match(error.message, message)
    }
  }
})

test('an option that the exporter does not use is named', async (t) => {
  for (const [options, text] of [
    [{ endpoint: 'http://a:1', headers: { key: 'CANARY' } }, "'none' does not use: endpoint, headers"],
    [{ exporter: 'stdout', headers: { key: 'CANARY' } }, "'stdout' does not use: headers"],
    [{}, undefined],
  ] as const) {
    const { db, lines } = await tracedNode(t, options)
    const said = lines.map(({ msg }) => String(msg)).filter((msg) => msg.includes('does not use'))
    assert.deepEqual(said, text === undefined ? [] : [`plugins.otel.exporter: ${text}`])
    await db.close()
  }
  const error = await rejection(tracedNode(t, { exporter: 'otlp', endpoint: 'collector:4318' }))
  assert.match(
    error.message,
    /plugins\.otel\.endpoint: expected a URL such as "http:\/\/collector:4318", found "collector:4318"/,
  )
})

test('sampleRatio 0 records only traces that callers sample', async (t) => {
  const to = await receiver(t)
  const otel = { exporter: 'otlp-grpc', endpoint: to.grpc, sampleRatio: 0 } as const
  const { db } = await tracedNode(t, otel, { http: { port: 0 } })
  await db.put('a', 1)
  const url = `${db.plugin('http').url}/api/v1/kv/a`
  await fetch(url)
  await fetch(url, { headers: { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` } })
  await db.close()
  const names = to.spans.map(({ name, traceId }) => [name, traceId])
  assert.deepEqual(
    new Map(names as [string, string][]),
    new Map([
      ['GET /api/v1/kv/:key', 'a'.repeat(32)],
      ['concord.api.get', 'a'.repeat(32)],
    ]),
  )
})

test('a receiver that does not respond delays no call', async (t) => {
  const sockets: Socket[] = []
  const silent = createServer((socket) => void sockets.push(socket))
  await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
  const { port } = silent.address() as AddressInfo
  const { db } = await tracedNode(t, { exporter: 'otlp', endpoint: `http://127.0.0.1:${port}` })
  await Promise.all(Array.from({ length: 10_000 }, (_, at) => db.put(`k${at % 10}`, at)))
  await until('the exporter connects', () => sockets.length > 0)
  assert.equal((await db.put('a', 1)).revision, 10_001)
  silent.close()
  for (const socket of sockets) socket.destroy()
  await db.close()
  assert.equal(trace.getTracer('a').startSpan('nothing').isRecording(), false)
})

// By themselves the exporters give up after ten seconds, and that of Zipkin never.
for (const exporter of ['otlp', 'otlp-grpc', 'zipkin'] as const) {
  test(`a closed node leaves no pending request of ${exporter}`, async (t) => {
    const ends: Promise<void>[] = []
    const silent = createServer((socket) => {
      socket.on('error', () => undefined).resume()
      ends.push(new Promise((resolve) => socket.on('close', () => resolve())))
    })
    await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
    t.after(() => void silent.close())
    const { port } = silent.address() as AddressInfo
    const { db } = await tracedNode(t, { exporter, endpoint: `http://127.0.0.1:${port}` })
    await db.put('a', 1)
    await until('a connection has ended', () => ends.length > 0)
    await until('the node has closed all connections', () => db.close().then(() => Promise.all(ends)), 8000)
  })
}

test('close waits for the last spans and the last metrics at the same time', async (t) => {
  const clock = stopSystemClock(t)
  const pending = new Set<string | undefined>()
  const silent = createHttpServer(({ url }, response) => {
    pending.add(url)
    response.on('close', () => pending.delete(url))
  })
  await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
  t.after(() => silent.close().closeAllConnections())
  const endpoint = `http://127.0.0.1:${(silent.address() as AddressInfo).port}`
  const { db } = await tracedNode(t, { exporter: 'otlp', endpoint, metrics: true })
  await db.put('a', 1)
  const closing = db.close()
  await until('both requests are pending', () => pending.has('/v1/traces') && pending.has('/v1/metrics'))
  await clock.advance(2000)
  await until('the node has closed', () => closing.then(() => true))
})

test('the process is described by the config and the variables of OpenTelemetry', () => {
  const of = (serviceName: string | undefined, variables: Record<string, string>) => {
    Object.assign(process.env, variables)
    try {
      const { attributes } = resourceOf(
        resources,
        { serviceName },
        new Variables({ warn: () => assert.fail() }),
      )
      return [attributes['service.name'], attributes['deployment.environment.name']]
    } finally {
      for (const name of Object.keys(variables)) delete process.env[name]
    }
  }
  const all = 'service.name=from-all,deployment.environment.name=production'
  const variables = { OTEL_RESOURCE_ATTRIBUTES: all, OTEL_SERVICE_NAME: 'from-variable' }
  assert.deepEqual(of(undefined, {}), ['concord', undefined])
  assert.deepEqual(of(undefined, { OTEL_RESOURCE_ATTRIBUTES: all }), ['from-all', 'production'])
  assert.deepEqual(of(undefined, variables), ['from-variable', 'production'])
  assert.deepEqual(of('shop', variables), ['shop', 'production'])
})

test('service.instance.id is a UUID, the same for spans and metrics, unless the variable has one', (t) => {
  const id = () =>
    resourceOf(resources, {}, new Variables({ warn: () => assert.fail() })).attributes['service.instance.id']
  assert.match(id() as string, /^[\da-f-]{36}$/)
  assert.equal(id(), id())
  t.after(() => delete process.env['OTEL_RESOURCE_ATTRIBUTES'])
  process.env['OTEL_RESOURCE_ATTRIBUTES'] = 'service.instance.id=pod-7'
  assert.equal(id(), 'pod-7')
})

test('attributes of older conventions are added if the variable requests them', () => {
  const call = { operation: 'put', code: 'OK' } as never
  const request = { method: 'GET', route: '/a', headers: {}, scheme: 'http' } as never
  const namesOf = (optIn?: string) => {
    const conventions = conventionsFor('none', optIn)
    return Object.keys({
      ...conventions.callAttributes(call),
      ...conventions.requestAttributes(request),
      ...conventions.responseAttributes(200),
    })
  }
  const now = namesOf()
  assert.deepEqual(namesOf('database,http'), now)
  assert.equal(now.includes('db.system'), false)
  const added = namesOf('http/dup, database/dup').filter((name) => !now.includes(name))
  assert.deepEqual(added.sort(), [
    'db.operation',
    'db.system',
    'http.method',
    'http.scheme',
    'http.status_code',
    'http.target',
  ])
})

test('an endpoint may be given with or without the path of a signal', () => {
  assert.equal(urlFor('otlp', 'http://a:4318', 'traces'), 'http://a:4318/v1/traces')
  assert.equal(urlFor('otlp', 'https://a/otlp/v1/traces', 'metrics'), 'https://a/otlp/v1/metrics')
  assert.equal(urlFor('otlp-grpc', 'http://a:4317', 'traces'), 'http://a:4317')
  assert.equal(urlFor('zipkin', 'http://a:9411/', 'traces'), 'http://a:9411/api/v2/spans')
})
