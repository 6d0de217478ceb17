/**
 * `GET /api/v1/watch` as read by the `EventSource` of a browser: it continues after any break, without a gap
 * or a repeat.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { type Api, api } from '../../support/http-api.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { EventSourceClient, type SentBatch } from './event-source.ts'

const watching = (t: TestContext, options: object = true as never, http: object = {}): Promise<Api> =>
  api(t, http, { plugins: { 'event-stream': options } })

/** A watch begins with a message that has only its position. */
const firstOf = ({ batches }: EventSourceClient): SentBatch =>
  batches.find(({ changes }) => changes.length > 0)!

test('the event id is the revision with its mark, and a reconnect resumes there', async (t) => {
  const { db, url } = await watching(t)
  const source = new EventSourceClient(t, `${url}/api/v1/watch?prefix=app/`)
  await until('the stream is open', () => source.marks.length === 1)
  const expected: string[] = []
  for (let round = 0; round < 5; round++) {
    for (let i = 0; i < 20; i++) {
      expected.push(`app/${round}/${i}`)
      await db.putMany([
        { key: `app/${round}/${i}`, value: 'two\nlines\r\n\ndata: x' },
        { key: 'other', value: i },
      ])
      if (i === 10) source.breakConnection()
    }
  }
  await until('all keys arrive', () => source.keys.length >= expected.length)
  assert.deepEqual(source.keys, expected)
  assert.equal(firstOf(source).changes[0]!.value, 'two\nlines\r\n\ndata: x')
  for (const { data, lastEventId } of source.messages) {
    const { revision, mark } = JSON.parse(data) as SentBatch & { readonly mark: string }
    assert.equal(lastEventId, `${revision}:${mark}`)
  }
  assert.ok(source.connections.length > 1)
  assert.ok(source.connections.slice(1).every(({ lastEventId }) => /^\d+:/.test(lastEventId)))
  // The clients of a node that restarts do not all return in the same second.
  assert.ok(new Set(source.retries).size > 1, `retry: ${source.retries.join(', ')}`)
  assert.ok(source.retries.every((ms) => ms >= 1000 && ms <= 5000))
  const { headers } = source.connections[0]!
  assert.deepEqual(
    ['content-type', 'cache-control', 'x-accel-buffering'].map((name) => headers.get(name)),
    ['text/event-stream', 'no-store', 'no'],
  )
})

test('Last-Event-ID takes precedence over `after` and `snapshot` in the URL', async (t) => {
  const { db, url } = await watching(t)
  for (let i = 1; i <= 4; i++) await db.put(`k${i}`, i)
  for (const query of ['after=0', 'snapshot=true', 'after=1&snapshot=true']) {
    const source = new EventSourceClient(t, `${url}/api/v1/watch?${query}`, '3')
    await until('a key arrives', () => source.keys.length > 0)
    assert.deepEqual([source.keys, source.marks], [['k4'], [3]], query)
    source.close()
  }
  // Some clients cannot set the header for a page of another origin.
  const source = new EventSourceClient(t, `${url}/api/v1/watch?after=0&lastEventId=3`)
  await until('a key arrives', () => source.keys.length > 0)
  assert.deepEqual(source.keys, ['k4'])
})

test('reconnecting during a snapshot restarts it', async (t) => {
  const { db, url } = await watching(t)
  const value = 'x'.repeat(4000)
  for (let i = 0; i < 2000; i += 100)
    await db.putMany(
      Array.from({ length: 100 }, (_, at) => ({ key: `k${String(i + at).padStart(4, '0')}`, value })),
    )
  const source = new EventSourceClient(t, `${url}/api/v1/watch?snapshot=true`)
  await until('the snapshot begins', () => source.batches.some(({ snapshot }) => snapshot === 'part'))
  source.breakConnection()
  const parts = (): string[] =>
    source.batches.flatMap(({ snapshot }) => (snapshot === 'part' ? [] : [String(snapshot)]))
  await until('the snapshot ends', () => parts().includes('end'))
  assert.deepEqual(parts(), ['begin', 'begin', 'end'])
  assert.equal(source.connections[1]!.lastEventId, '')
  const whole = source.batches.slice(source.batches.findLastIndex(({ snapshot }) => snapshot === 'begin'))
  assert.equal(whole.flatMap(({ changes }) => changes).length, 2000)
  await db.delete('k0000')
  await until('a change follows the snapshot', () => source.batches.at(-1)!.snapshot === undefined)
  assert.deepEqual(
    source.batches.at(-1)!.changes.map(({ type, key }) => [type, key]),
    [['delete', 'k0000']],
  )
})

test('heartbeats have a name and no id, and an empty message advances the position', async (t) => {
  const { db, url } = await watching(t)
  const source = new EventSourceClient(t, `${url}/api/v1/watch?prefix=app/&heartbeatMs=100`)
  await until('a heartbeat arrives', () => source.named('heartbeat').length > 0)
  const { revision } = await db.put('other', 1)
  await until('the event ID advances', () => source.lastEventId.startsWith(`${revision}:`))
  const count = source.named('heartbeat').length
  await until('more heartbeats arrive', () => source.named('heartbeat').length > count + 1)
  const [before, last] = source.named('heartbeat').slice(-2) as { readonly clusterTime: number }[]
  assert.deepEqual(last, { revision, clusterTime: last!.clusterTime, leaderlessMs: 0 })
  assert.ok(last.clusterTime > before!.clusterTime)
  assert.deepEqual([source.marks, source.keys], [[0, revision], []])
  assert.ok(source.messages.every(({ type, hasId }) => hasId === (type === 'message')))
})

test('a permanent error is an event, then 204 ends the EventSource', async (t) => {
  const { db, url } = await watching(t, { retainBytes: 65_536, retainMs: 0 })
  for (let i = 0; i < 40; i++) await db.put(`k${i % 4}`, `${i}`.padEnd(50_000, 'x'))
  for (const [query, type, code] of [
    ['after=1', 'compacted', 'COMPACTED'],
    ['after=999', 'refused', 'REVISION_UNKNOWN'],
    ['types=expired', 'refused', 'INVALID_ARGUMENT'],
    ['after=x', 'refused', 'INVALID_REQUEST'],
    ['prefxi=a', 'refused', 'INVALID_REQUEST'],
    ['wait=1s', 'refused', 'INVALID_ARGUMENT'],
  ]) {
    const source = new EventSourceClient(t, `${url}/api/v1/watch?${query}`)
    await until('the source is closed', () => source.isClosed)
    assert.deepEqual(
      source.connections.map(({ status }) => status),
      [200, 204],
      query,
    )
    assert.deepEqual(
      source.messages.map((one) => one.type),
      [type],
      query,
    )
    assert.equal((source.named(type!)[0] as { readonly code: string }).code, code, query)
  }
  // With `snapshot`, missing history is not an error.
  const source = new EventSourceClient(t, `${url}/api/v1/watch?snapshot=true`, '1')
  await until('the snapshot ends', () => source.batches.some(({ snapshot }) => snapshot === 'end'))
})

test('at the limit, new streams retry and open ones continue', async (t) => {
  const { db, url } = await watching(t, true as never, { streams: 2 })
  const opened = [1, 2].map(() => new EventSourceClient(t, `${url}/api/v1/watch`))
  await until('all streams are open', () => opened.every(({ messages }) => messages.length > 0))
  const late = new EventSourceClient(t, `${url}/api/v1/watch`)
  await until('the source is turned away twice', () => late.named('bye').length > 1)
  const refusal = late.named('bye')[0] as { readonly code: string; readonly message: string }
  assert.equal(refusal.code, 'RATE_LIMITED')
  assert.match(refusal.message, /^this client already reads 2 streams/)
  assert.ok(
    late.retries.every((ms) => ms >= 5000),
    `retry: ${late.retries.join(', ')}`,
  )
  assert.deepEqual([late.isClosed, ...opened.map(({ connections }) => connections.length)], [false, 1, 1])
  opened[0]!.close()
  await until('the stream is open', () => late.marks.length > 0)
  await db.put('k', 1)
  await until('both sources get the key', () => late.keys.length === 1 && opened[1]!.keys.length === 1)
})

test('a starting node tells an EventSource to retry, others 503', async (t) => {
  const found: unknown[] = []
  const early = definePlugin({
    name: 'early',
    version: '1.0.0',
    apiVersion: 1,
    requires: ['http'],
    async setup(ctx) {
      const server = createServer(ctx.plugin('http').handler)
      await once(server.listen(0, '127.0.0.1'), 'listening')
      const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/api/v1/watch`
      for (const accept of ['text/event-stream', '*/*']) {
        const response = await fetch(url, { headers: { accept } })
        found.push(response.status, await response.text())
      }
      server.close()
      server.closeAllConnections()
    },
  })
  await api(t, {}, { use: [early], plugins: { early: true, 'event-stream': true } } as never)
  const [status, text, ...others] = found
  assert.equal(status, 200)
  assert.match(text as string, /^retry: \d+\nevent: bye\ndata: .*NOT_READY.*\n\n$/)
  assert.deepEqual(others, [503, ''])
})

test('a leaderless node breaks the stream; heartbeats say for how long', async (t) => {
  const cluster = await localCluster(t, ['a', 'b', 'c'], {
    plugins: { http: { port: 0 }, 'event-stream': true },
  })
  // A member without data has no revision at which a stream could begin, so let this one have some.
  const members = await cluster.startAll()
  await members[0]!.put('k', 1)
  await Promise.all(members.map((member) => member.close()))
  const url = (await cluster.start('a')).plugin('http').url!
  const source = new EventSourceClient(t, `${url}/api/v1/watch?timeout_ms=300`, '5')
  await until('the source is turned away twice', () => source.named('bye').length > 1)
  assert.ok(!source.isClosed)
  const quiet = new EventSourceClient(
    t,
    `${url}/api/v1/watch?snapshot=true&consistency=eventual&heartbeatMs=100`,
  )
  const leaderless = (): number[] =>
    (quiet.named('heartbeat') as { leaderlessMs: number }[]).map(({ leaderlessMs }) => leaderlessMs)
  await until('heartbeats report no leader', () => leaderless().length > 2)
  assert.ok(leaderless()[0]! > 0 && leaderless()[2]! > leaderless()[0]!)
  assert.partialDeepStrictEqual(quiet.named('heartbeat')[0], { behindMs: 2 ** 31 - 1 })
})

test('a restart causes no gap and no repeat', async (t) => {
  const dir = await temporary(t)
  const start = (port: number): Promise<Concord> =>
    open({
      storage: { dir: `${dir}/data` },
      log: { level: 'silent' },
      plugins: { http: { port }, 'event-stream': true },
    })
  let db = await start(0)
  atEnd(t, () => db.close())
  const url = db.plugin('http').url!
  const source = new EventSourceClient(t, `${url}/api/v1/watch?prefix=app/`)
  await until('a message arrives', () => source.messages.length > 0)
  await db.put('app/1', 1)
  await until('a key arrives', () => source.keys.length === 1)
  await db.close()
  const bye = await until('the node has said why it ends the stream', () => source.named('bye')[0])
  assert.equal((bye as { readonly code: string }).code, 'STOPPED')
  db = await start(Number(new URL(url).port))
  await db.put('app/2', 2)
  await until('the second key arrives', () => source.keys.length === 2)
  assert.deepEqual([source.keys, source.isClosed], [['app/1', 'app/2'], false])
})
