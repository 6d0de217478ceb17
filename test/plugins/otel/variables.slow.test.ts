// The environment variables of OpenTelemetry, and providers that the application starts after the store.

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttpsServer } from 'node:https'
import { createRequire, registerHooks } from 'node:module'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, beforeEach, test } from 'node:test'
import type * as Api from '@opentelemetry/api'
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'
import { createAuthority } from '../../support/certificates.ts'
import { type ManualClock, stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { type Traced, tracedNode } from './node.ts'
import { type Receiver, receiver } from './receiver.ts'

type Options = Parameters<typeof tracedNode>

let clock: ManualClock
// Stopped, so that the time limit of `close()` does not end an export on a slow machine.
beforeEach((t) => {
  clock = stopSystemClock(t as TestContext)
})

/** Opens a node while the variables are set. Their names are given without `OTEL_`. */
async function nodeWith(
  t: TestContext,
  variables: Record<string, string>,
  otel?: Options[1],
  plugins?: Options[2],
): Promise<Traced> {
  const entries = Object.entries(variables).map(([name, text]) => [`OTEL_${name}`, text] as const)
  for (const [name, text] of entries) process.env[name] = text
  try {
    const node = await tracedNode(t, otel, plugins)
    for (const [name, text] of entries) assert.equal(process.env[name], text)
    return node
  } finally {
    for (const [name] of entries) delete process.env[name]
  }
}

async function putAndClose({ db }: Traced, puts = 1): Promise<void> {
  await Promise.all(Array.from({ length: puts }, () => db.put('a', 1)))
  await db.close()
}

const putsIn = ({ spans }: Receiver): number => spans.filter(({ name }) => name === 'concord.api.put').length
const warningsOf = ({ lines }: Traced): string[] =>
  lines.filter(({ level, msg }) => level === 40 && /OTEL_/.test(String(msg))).map(({ msg }) => String(msg))

// The first test: the later ones leave a context manager in the process.
test('a node that exports only metrics ends its connections when it closes', async (t) => {
  const ends: Promise<void>[] = []
  const silent = createServer((socket) => {
    socket.on('error', () => undefined).resume()
    ends.push(new Promise((resolve) => socket.on('close', () => resolve())))
  })
  await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
  t.after(() => void silent.close())
  const { db, warnings } = await nodeWith(t, {
    TRACES_EXPORTER: 'none',
    METRICS_EXPORTER: 'otlp',
    EXPORTER_OTLP_PROTOCOL: 'grpc',
    EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${(silent.address() as AddressInfo).port}`,
    EXPORTER_OTLP_TIMEOUT: '0',
  })
  await db.put('a', 1)
  const closed = db.close()
  await until('the exporter connects', () => ends.length > 0)
  await clock.advance(2000)
  await Promise.all([closed, ...ends])
  assert.deepEqual(warnings(), [])
})

test('variables alone choose exporters, with an endpoint and a protocol per signal', async (t) => {
  const [spans, metrics] = [await receiver(t), await receiver(t)]
  const node = await nodeWith(t, {
    METRICS_EXPORTER: 'OTLP',
    EXPORTER_OTLP_ENDPOINT: spans.http,
    EXPORTER_OTLP_METRICS_ENDPOINT: metrics.grpc,
    EXPORTER_OTLP_METRICS_PROTOCOL: 'grpc',
    EXPORTER_OTLP_HEADERS: 'team=a%20b,key=all',
    EXPORTER_OTLP_TRACES_HEADERS: 'key=traces',
    EXPORTER_OTLP_COMPRESSION: 'GZIP',
    EXPORTER_OTLP_TIMEOUT: '0',
    SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT: '4',
    SERVICE_NAME: 'shop',
    SDK_DISABLED: '',
  })
  await putAndClose(node)
  assert.deepEqual([putsIn(spans), spans.metrics.length, metrics.spans.length], [1, 0, 0])
  assert.equal((await spans.span('concord.api.put')).attributes['db.system.name'], 'conc')
  const { team, key, 'content-encoding': encoding } = spans.headers
  assert.deepEqual([team, key, encoding, metrics.headers['key']], ['a b', 'traces', 'gzip', 'all'])
  assert.equal(metrics.metrics[0]?.service, 'shop')
  assert.deepEqual(warningsOf(node), [])
})

test('the config wins over variables, except OTEL_SDK_DISABLED', async (t) => {
  const [configured, other] = [await receiver(t), await receiver(t)]
  const otel = { exporter: 'otlp', endpoint: configured.http, sampleRatio: 1, metrics: true } as const
  const disabled = await nodeWith(t, { SDK_DISABLED: 'True' }, otel)
  assert.deepEqual([disabled.db.plugin('otel').enabled(), disabled.warnings()], [false, []])
  await putAndClose(disabled)
  assert.deepEqual(configured.raw, [])

  const elsewhere = { EXPORTER_OTLP_ENDPOINT: other.grpc, EXPORTER_OTLP_PROTOCOL: 'grpc' }
  const off = { TRACES_EXPORTER: 'none', METRICS_EXPORTER: 'none', TRACES_SAMPLER: 'always_off' }
  await putAndClose(await nodeWith(t, { ...elsewhere, ...off }, otel))
  assert.deepEqual([putsIn(configured), configured.metrics.length > 0], [1, true])

  await putAndClose(await nodeWith(t, { ...elsewhere, METRICS_EXPORTER: 'otlp' }, { exporter: 'none' }))
  await putAndClose(await nodeWith(t, { ...elsewhere, ...off }, { metrics: true }))
  assert.deepEqual(other.raw, [])
})

test('an invalid variable causes one warning and is ignored', async (t) => {
  const to = await receiver(t)
  const invalid = {
    SDK_DISABLED: '1',
    TRACES_EXPORTER: 'jaeger',
    TRACES_SAMPLER_ARG: '2',
    BSP_MAX_QUEUE_SIZE: '0',
    METRIC_EXPORT_INTERVAL: '5s',
    RESOURCE_ATTRIBUTES: 'service.name=shop,team',
    EXPORTER_OTLP_TIMEOUT: '-1',
    EXPORTER_OTLP_TRACES_PROTOCOL: 'http/json',
    EXPORTER_OTLP_TRACES_ENDPOINT: 'ftp://user:CANARY@127.0.0.1',
    EXPORTER_OTLP_HEADERS: 'api key=CANARY',
    EXPORTER_OTLP_CERTIFICATE: `${import.meta.filename}.pem`,
  }
  const valid = {
    EXPORTER_OTLP_ENDPOINT: to.grpc,
    EXPORTER_OTLP_PROTOCOL: 'grpc',
    TRACES_SAMPLER: 'traceidratio',
  }
  const node = await nodeWith(t, { ...invalid, ...valid }, { metrics: true })
  await putAndClose(node)
  assert.deepEqual([putsIn(to), to.metrics[0]?.service], [1, 'concord'])
  const warnings = warningsOf(node)
  assert.deepEqual(warnings.map((text) => /^OTEL_(\w+)/.exec(text)![1]!).sort(), Object.keys(invalid).sort())
  assert.ok(warnings.includes('OTEL_TRACES_SAMPLER_ARG is ignored: found "2", expected a number from 0 to 1'))
  assert.doesNotMatch(JSON.stringify(node.lines), /CANARY/)
})

test('certificates in variables are used for both sides of TLS', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'concord-otel-'))
  t.after(() => rmSync(dir, { recursive: true, force: true }))
  const saved = (name: string, text: string): string => {
    writeFileSync(join(dir, name), text)
    return join(dir, name)
  }
  const authority = createAuthority('authority')
  const client = authority.issue('node', ['client'])
  const paths: unknown[] = []
  const tls = {
    ...authority.issue('collector', ['server'], '127.0.0.1'),
    ca: authority.cert,
    requestCert: true,
  }
  const server = createHttpsServer(tls, (request, response) => {
    paths.push(request.url)
    request.resume().on('end', () => response.end())
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.after(() => void server.close())
  const { db } = await nodeWith(t, {
    EXPORTER_OTLP_TRACES_ENDPOINT: `https://127.0.0.1:${(server.address() as AddressInfo).port}/as/given`,
    EXPORTER_OTLP_CERTIFICATE: saved('ca.pem', authority.cert),
    EXPORTER_OTLP_CLIENT_CERTIFICATE: saved('node.pem', client.cert),
    EXPORTER_OTLP_TRACES_CLIENT_KEY: saved('node.key', client.key),
  })
  await db.get('a')
  await db.close()
  assert.deepEqual(paths, ['/as/given'])
})

test('a missing package of an exporter in a variable is only a warning', async (t) => {
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      if (specifier !== '@opentelemetry/exporter-zipkin') return next(specifier, context)
      throw Object.assign(new Error(`Cannot find package '${specifier}'`), { code: 'ERR_MODULE_NOT_FOUND' })
    },
  })
  t.after(() => hooks.deregister())
  const to = await receiver(t)
  const node = await nodeWith(t, { TRACES_EXPORTER: 'zipkin, otlp', EXPORTER_OTLP_ENDPOINT: to.http })
  await putAndClose(node)
  assert.equal(putsIn(to), 1)
  assert.match(warningsOf(node).join(), /is ignored: .*@opentelemetry\/exporter-zipkin/)
})

test('samplers and propagators decide which requests are recorded', async (t) => {
  const [sampled, unsampled] = ['a'.repeat(32), 'b'.repeat(32)]
  for (const [variables, expected] of [
    [{ TRACES_SAMPLER: 'always_on' }, ['new', sampled, unsampled]],
    [{ TRACES_SAMPLER: 'always_off' }, []],
    [{ TRACES_SAMPLER: 'parentbased_traceidratio', TRACES_SAMPLER_ARG: '0' }, [sampled]],
    [{ PROPAGATORS: 'b3' }, ['new', 'new', 'new']],
  ] as const) {
    const to = await receiver(t)
    const { db } = await nodeWith(
      t,
      variables,
      { exporter: 'otlp', endpoint: to.http },
      { http: { port: 0 } },
    )
    for (const traceparent of [
      '',
      `00-${sampled}-${'c'.repeat(16)}-01`,
      `00-${unsampled}-${'c'.repeat(16)}-00`,
    ]) {
      await fetch(`${db.plugin('http').url}/api/v1/kv/a`, { headers: { traceparent } })
    }
    await db.close()
    const calls = to.spans.filter(({ name }) => name === 'concord.api.get')
    const ids = calls.map(({ traceId }) => ([sampled, unsampled].includes(traceId) ? traceId : 'new'))
    assert.deepEqual(ids, expected, JSON.stringify(variables))
  }
})

test('tracesPerSecond counts the traces that remain after the sampler', async (t) => {
  const to = await receiver(t)
  const variables = { TRACES_SAMPLER: 'traceidratio', TRACES_SAMPLER_ARG: '0.25' }
  await putAndClose(await nodeWith(t, variables, { exporter: 'otlp', endpoint: to.http }), 400)
  // 100 on average, with a standard deviation of 9; a limit before the sampler would leave 25.
  assert.ok(putsIn(to) > 45 && putsIn(to) < 160, String(putsIn(to)))
})

test('batch size and export interval apply before the node closes', async (t) => {
  const to = await receiver(t)
  const variables = {
    BSP_SCHEDULE_DELAY: '3600000',
    BSP_MAX_EXPORT_BATCH_SIZE: '1',
    METRIC_EXPORT_INTERVAL: '50',
    EXPORTER_OTLP_ENDPOINT: to.http,
  }
  const { db } = await nodeWith(t, variables, { metrics: true })
  await db.get('a')
  await to.span('concord.api.get')
  const exports = () => to.metrics.filter(({ name }) => name === 'db.client.operation.duration').length
  await until('metrics are exported twice', () => exports() >= 2)
  await db.close()
})

test('close() exports spans and metrics at the same time', async (t) => {
  const paths = new Set<string>()
  const silent = createServer((socket) => {
    socket.on('error', () => undefined)
    socket.once('data', (request) => paths.add(request.toString('latin1').split(' ')[1]!))
  })
  await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
  t.after(() => void silent.close())
  const endpoint = `http://127.0.0.1:${(silent.address() as AddressInfo).port}`
  const { db } = await nodeWith(
    t,
    // No timer of the SDK may end the first export.
    {
      BSP_SCHEDULE_DELAY: '3600000',
      BSP_EXPORT_TIMEOUT: '0',
      METRIC_EXPORT_INTERVAL: '3600000',
      METRIC_EXPORT_TIMEOUT: '0',
      EXPORTER_OTLP_TIMEOUT: '0',
    },
    { exporter: 'otlp', endpoint, metrics: true },
  )
  await db.put('a', 1)
  const closed = db.close()
  await until('both signals are sent', () => paths.size === 2)
  await clock.advance(2000)
  await closed
})

test('an SDK that is required after open() gets the spans', async (t) => {
  const { trace } = createRequire(import.meta.url)('@opentelemetry/api') as typeof Api
  const to = await receiver(t)
  for (const variables of [{}, { EXPORTER_OTLP_ENDPOINT: to.http }]) {
    const node = await nodeWith(t, variables)
    await node.db.get('a')
    const exporter = new InMemorySpanExporter()
    const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] })
    assert.equal(trace.setGlobalTracerProvider(provider), true)
    await putAndClose(node)
    trace.disable()
    assert.equal(exporter.getFinishedSpans()[0]?.name, 'concord.api.put')
  }
  assert.deepEqual(
    to.spans.map(({ name }) => name),
    ['concord.api.get'],
  )
})
