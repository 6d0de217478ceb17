// Metrics of calls: by operation, result and latency.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { Calls } from '../../../plugins/prometheus/calls.ts'
import { Exporter } from '../../../plugins/prometheus/exporter.ts'
import { apiOf } from '../../support/http-api.ts'
import { rejection } from '../../support/outcome.ts'
import { scraped } from './node.ts'
import { read, valueOf } from './page.ts'

const COUNT = 'concord_request_duration_seconds_count'

test('calls are counted by operation, outcome and consistency, and failures by code and type', async (t) => {
  const { db, scrape } = await scraped(t)
  await db.put('a', 1)
  await db.put('a', 1, { ttl: 9 })
  await db.get('a')
  await db.get('a', { consistency: 'eventual' })
  for await (const _ of db.entries()) break
  await db.cluster.status()
  await rejection(db.put('', 1))
  await rejection(db.get('a', { minRevision: 99, timeoutMs: 1 }))
  await rejection(db.txn(() => Promise.reject(new Error('x'))))

  const metrics = await scrape()
  const counts = [
    [{ operation: 'put', outcome: 'ok' }, 2],
    [{ operation: 'put', outcome: 'error' }, 1],
    [{ operation: 'get', outcome: 'ok', consistency: 'leader' }, 1],
    [{ operation: 'get', outcome: 'ok', consistency: 'eventual' }, 1],
    [{ operation: 'get', outcome: 'error', consistency: 'leader' }, 1],
    [{ operation: 'entries', outcome: 'ok', consistency: 'leader' }, 1],
    // Calls of the plugin itself are not counted.
    [{ operation: 'cluster.status', outcome: 'ok' }, 1],
    [{ operation: 'status', outcome: 'ok' }, 0],
  ] as const
  for (const [labels, count] of counts) {
    assert.equal(valueOf(metrics, COUNT, labels), count, JSON.stringify(labels))
  }
  const errors = [
    [{ code: 'INVALID_KEY', type: 'client' }, 1],
    [{ code: 'TIMEOUT', type: 'server' }, 1],
    [{ code: 'ERROR', type: 'client' }, 1],
  ] as const
  for (const [labels, count] of errors) {
    assert.equal(valueOf(metrics, 'concord_request_errors_total', labels), count, labels.code)
  }
  assert.equal(valueOf(metrics, 'concord_requests_in_flight'), 0)

  const seed = [
    ['concord_api_put_count_total', { result: 'ok', has_ttl: 'true' }, 1],
    ['concord_api_put_count_total', { result: 'ok', has_ttl: 'false' }, 1],
    ['concord_api_get_count_total', { result: 'ok', consistency: 'eventual' }, 1],
    ['concord_api_get_duration_milliseconds_count', { result: 'error', consistency: 'leader' }, 1],
    ['concord_operation_apply_count_total', { operation: 'put' }, 2],
  ] as const
  for (const [name, labels, count] of seed) assert.equal(valueOf(metrics, name, labels), count, name)
  const quantile = { result: 'ok', has_ttl: 'true', quantile: '0.99' }
  assert.ok(valueOf(metrics, 'concord_api_put_duration_milliseconds', quantile) > 0)
})

test('a poll during a scrape does not count as in flight', async (t) => {
  let page: Promise<string> | undefined
  const observer = definePlugin({
    name: 'observer',
    version: '1.0.0',
    apiVersion: 1,
    after: ['event-stream'],
    setup(ctx) {
      const { clock } = ctx
      const soon = (run: () => void): void => {
        void exporter.start()
        clock.soon(run)
      }
      const changed = {
        clock: { value: Object.create(clock, { soon: { value: soon } }) },
        // Like a poll of members that takes longer than the page.
        store: { value: { status: () => new Promise(() => undefined) } },
      }
      const turning = Object.create(ctx, changed)
      const config = { port: 0, host: '', listen: false, names: 'current', process: false } as const
      const exporter = new Exporter(turning as typeof ctx, config)
      ctx.onReady(() => void (page = exporter.write()))
      ctx.onClose(() => exporter.stop())
    },
  })
  await scraped(t, {}, { use: [observer], plugins: { prometheus: false, observer: true } } as never)
  assert.equal(valueOf(read((await page)!), 'concord_requests_in_flight'), 0)
})

test("another plugin's earlier call is not mistaken for a poll", () => {
  const waiting: object[] = []
  const telemetry = {
    on: () => undefined,
    onLater: (_: string, fn: (event: object) => void) => () =>
      waiting.splice(0).forEach((event) => fn(event)),
  }
  const given = { telemetry, operations: [{ name: 'status', hasConsistency: false }], clock: undefined }
  const calls = new Calls(given as never, () => undefined)
  waiting.push({ operation: 'status', caller: 'plugin', code: 'OK', durationMs: 1 })
  calls.excludeNext('status')
  calls.catchUp()
  assert.equal(calls.ownPending, 1)
  assert.equal(calls.of('status')[0]!.ok.total, 1)
})

test('an operation of a plugin counts as one call, also if the plugin is off', async (t) => {
  const greeter = definePlugin({
    name: 'greeter',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => undefined,
    operations: {
      greet: operation({
        summary: 'x',
        access: 'public',
        effect: 'write',
        touches: () => [{ key: 'greeted' }],
        run: ({ store }) => store.put('greeted', 1),
      }),
    },
  })
  const { db, scrape } = await scraped(t, {}, { use: [greeter], plugins: { greeter: true } as never })
  await db.putMany([
    { key: 'a', value: 1 },
    { key: 'b', value: 2 },
  ])
  await (db as unknown as { greet(): Promise<unknown> }).greet()
  await rejection(db.watch().next())
  const metrics = await scrape()
  assert.equal(valueOf(metrics, COUNT, { operation: 'greet', outcome: 'ok' }), 1)
  assert.equal(valueOf(metrics, COUNT, { operation: 'put', outcome: 'ok' }), 0)
  assert.equal(valueOf(metrics, COUNT, { operation: 'other', outcome: 'error' }), 1)
  const batch = { operation: 'putMany' }
  assert.equal(valueOf(metrics, 'concord_batch_operations_sum', batch), 2)
  assert.equal(valueOf(metrics, 'concord_batch_operations_bucket', { ...batch, le: '1' }), 0)
  assert.equal(valueOf(metrics, 'concord_batch_operations_bucket', { ...batch, le: '5' }), 1)
})

test('a stream is in flight while open, and counted at its first record', async (t) => {
  const { db, scrape } = await scraped(t, {}, { plugins: { 'event-stream': true } })
  const watch = db.watch()
  await watch.next()
  const counted = { operation: 'watch', outcome: 'ok' }
  const open = await scrape()
  assert.equal(valueOf(open, 'concord_watch_streams'), 1)
  assert.equal(valueOf(open, 'concord_requests_in_flight'), 1)
  assert.equal(valueOf(open, COUNT, counted), 1)
  await watch.return?.()
  const closed = await scrape()
  assert.equal(valueOf(closed, 'concord_watch_streams'), 0)
  assert.equal(valueOf(closed, 'concord_requests_in_flight'), 0)
  assert.equal(valueOf(closed, COUNT, counted), 1)
})

test('a stream that has ended leaves nothing behind, even inside an operation or before its first record', async (t) => {
  const [asked, late] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()]
  const declared = { summary: 'read', access: 'store', effect: 'read' } as const
  const opened: number[] = []
  const reader = definePlugin({
    name: 'reader',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      'reader.all': operation({ ...declared, run: ({ store }) => store.query({ prefix: 'a' }).toArray() }),
      'reader.late': operation({
        ...declared,
        stream: true,
        async *run() {
          asked.resolve()
          yield await late.promise
        },
      }),
    },
    setup: (ctx) => void ctx.telemetry.on('call.opened', ({ call }) => opened.push(call)),
  })
  const { db, scrape } = await scraped(
    t,
    {},
    { use: [reader], plugins: { reader: true, query: true } as object },
  )
  const calls = Reflect.get(db, 'reader') as { all(): Promise<unknown>; late(): AsyncGenerator<string, void> }
  await db.put('a', 1)
  const add = t.mock.method(Set.prototype, 'add')
  await calls.all()
  const stream = calls.late()
  void stream.next()
  await asked.promise
  await stream.return()
  late.resolve('too late')
  await new Promise(setImmediate)
  await scrape()
  const sets = add.mock.calls.filter((one) => one.arguments[0] === opened[0]).map((one) => one.this)
  add.mock.restore()
  assert.equal(opened.length, 1)
  assert.deepEqual(sets, [new Set()])
})

test('a transaction that conflicts with another write is counted as a retry', async (t) => {
  const { db, scrape } = await scraped(t)
  let runs = 0
  await db.txn(async (tx) => {
    const before = (await tx.get<number>('a')) ?? 0
    if (runs++ === 0) await db.put('a', 5)
    tx.put('a', before + 1)
  })
  assert.equal(await db.get('a'), 6)
  assert.equal(valueOf(await scrape(), 'concord_txn_retries_total'), 1)
})

test('a GET over HTTP counts as a get under the original names, unless it asks for the TTL', async (t) => {
  const { db, scrape } = await scraped(t, {}, { plugins: { http: { port: 0 } } })
  await db.put('a', 1)
  for (const query of ['', '', '?with_ttl=true']) await apiOf(db).call('GET', `/api/v1/kv/a${query}`)
  const metrics = await scrape()
  const names = [
    'get_count_total',
    'get_duration_milliseconds_count',
    'get_with_ttl_duration_milliseconds_count',
  ]
  assert.deepEqual(
    names.map((name) => valueOf(metrics, `concord_api_${name}`, { result: 'ok', consistency: 'leader' })),
    [2, 2, 1],
  )
})
