/**
 * `GET` and `POST /api/v1/watch` for programs: lines of JSON and long polls, with the status codes of all
 * routes.
 */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { poll } from '../../../plugins/event-stream/http/long-poll.ts'
import type { WatchBatch } from '../../../plugins/event-stream/index.ts'
import { type Api, api } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'
import { ampleMemory } from '../../support/result-memory.ts'
import { ManualClock } from '../../support/clock.ts'

interface Batch {
  readonly revision: number
  readonly snapshot?: string
  readonly changes: readonly {
    readonly key: string
    readonly value?: unknown
    readonly selections?: string[]
  }[]
}

const watching = (t: TestContext, options: object | true = true): Promise<Api> =>
  api(t, {}, { plugins: { 'event-stream': options } })

const keysOf = (batches: readonly Batch[]): string[] =>
  batches.flatMap(({ changes }) => changes.map(({ key }) => key))

/** Reads lines until the key `end` is put. */
async function linesOf(t: TestContext, url: string, init: RequestInit = {}): Promise<[Response, Batch[]]> {
  const abort = new AbortController()
  t.after(() => abort.abort())
  const response = await fetch(url, { ...init, signal: abort.signal })
  const batches: Batch[] = []
  let text = ''
  for await (const piece of response.body!.pipeThrough(new TextDecoderStream())) {
    const lines = (text + piece).split('\n')
    text = lines.pop()!
    batches.push(...lines.map((line) => JSON.parse(line) as Batch))
    if (keysOf(batches).includes('end')) break
  }
  return [response, batches]
}

test('GET and POST default to JSON lines', async (t) => {
  const { db, url } = await watching(t)
  await db.putMany([
    { key: 'app/a', value: new Date(0) },
    { key: 'b', value: 1 },
  ])
  await db.delete('app/a')
  await db.touch('b', 100)
  await db.put('end', 1)
  const body = { prefix: '', after: 0, types: ['put', 'delete'], previous: true }
  const [posted, byPost] = await linesOf(t, `${url}/api/v1/watch`, {
    method: 'POST',
    body: JSON.stringify(body),
    headers: { 'content-type': 'application/json', accept: '*/*' },
  })
  const query = 'after=0&types=put,delete&previous=true'
  for (const accept of ['*/*', 'application/x-ndjson', 'text/html,application/xhtml+xml,*/*;q=0.8']) {
    const [got, byGet] = await linesOf(t, `${url}/api/v1/watch?${query}`, { headers: { accept } })
    assert.deepEqual(byGet.slice(1), byPost.slice(1))
    for (const { headers } of [got, posted]) {
      assert.match(headers.get('content-type')!, /^application\/x-ndjson/)
      assert.equal(headers.get('cache-control'), 'no-store')
    }
  }
  assert.deepEqual(keysOf(byPost), ['app/a', 'b', 'app/a', 'end'])
  // With a body, unknown parameters are ignored, and those that the body has too must agree with it.
  const [, beside] = await linesOf(t, `${url}/api/v1/watch?utm=x&ticket=y&after=0`, {
    method: 'POST',
    body: JSON.stringify(body),
    headers: { 'content-type': 'application/json' },
  })
  assert.deepEqual(beside.slice(1), byPost.slice(1))
  assert.deepEqual(byPost[1]!.changes[0]!.value, { $date: '1970-01-01T00:00:00.000Z' })
})

test('one stream can have several selections, as JSON in the query', async (t) => {
  const { db, url } = await watching(t)
  await db.putMany([
    { key: 'flags/a', value: 1 },
    { key: 'other', value: 1 },
    { key: 'end', value: 1 },
  ])
  const selections = [{ name: 'flags', prefix: 'flags/' }, { name: 'all of them' }]
  const query = new URLSearchParams({ after: '0', selections: JSON.stringify(selections) })
  const [, batches] = await linesOf(t, `${url}/api/v1/watch?${query.toString()}`)
  const changes = batches.flatMap((batch) => batch.changes)
  assert.deepEqual(
    changes.map((change) => change.selections),
    [['flags', 'all of them'], ['all of them'], ['all of them']],
  )
})

test('watch errors have the usual status and name the field', async (t) => {
  const { db, call } = await watching(t, { retainBytes: 65_536, retainMs: 0 })
  for (let i = 0; i < 40; i++) await db.put(`k${i % 4}`, `${i}`.padEnd(50_000, 'x'))
  const cases: [query: string, status: number, message: RegExp][] = [
    ['after=1', 410, /snapshot/],
    ['after=999', 409, /after/],
    ['types=expired', 400, /types: found "expired", expected .*expire/],
    ['types=', 400, /types: found ""/],
    ['wait=soon', 400, /wait: found "soon", expected a time such as/],
    ['wait=1h', 400, /wait: found "1h"/],
    ['wait=10m', 400, /wait: found "10m", expected .* at most 5m/],
    ['selections=flags', 400, /selections: found "flags", expected JSON/],
    ['lastEventId=x', 400, /Last-Event-ID: found "x", expected the id/],
    ['prefxi=a', 400, /there is no "prefxi"/],
  ]
  for (const [query, status, message] of cases) {
    const answer = await call('GET', `/api/v1/watch?${query}`)
    assert.equal(answer.status, status, `${query}: ${answer.text}`)
    assert.match(answer.body.error.message, message)
  }
  assert.equal((await call('POST', '/api/v1/watch', { body: { after: 1 } })).status, 410)
  assert.equal((await call('POST', '/api/v1/watch', { body: { wait: 5 } })).status, 400)
  assert.equal((await call('POST', '/api/v1/watch?after=1', { body: {} })).status, 410)
  assert.equal((await call('POST', '/api/v1/watch?after=9', { body: { after: 1 } })).status, 400)
  const resumed = await call('POST', '/api/v1/watch?lastEventId=1', { body: {} })
  assert.equal(resumed.status, 400, 'the position would be lost beside a body')
  assert.match(resumed.body.error.message, /lastEventId: found it in the query of a POST/)
})

test('a long poll returns new changes, and every response advances the position', async (t) => {
  const { db, call } = await watching(t)
  const ask = async (query: string): Promise<{ batches: Batch[]; revision: number }> => {
    const { status, headers, body, text } = await call('GET', `/api/v1/watch?prefix=app/&${query}`)
    assert.equal(status, 200, text)
    assert.equal(headers.get('cache-control'), 'no-store')
    return body.data
  }
  await db.put('other', 1)
  const first = await ask('wait=1ms')
  assert.deepEqual(first, { batches: [], revision: 1 })

  // A change ends the wait at once.
  const waiting = ask(`after=${first.revision}&wait=5m`)
  await db.put('app/a', 1)
  const second = await waiting
  assert.deepEqual([keysOf(second.batches), second.revision], [['app/a'], 2])

  // Only other keys change: the empty response has a new position.
  const quiet = ask(`after=${second.revision}&wait=1500ms`)
  const { revision } = await db.put('other', 2)
  assert.deepEqual(await quiet, { batches: [], revision })

  // Missed changes arrive in several responses, without a gap or a repeat.
  for (let i = 0; i < 700; i++) void db.put(`app/${i}`, i)
  await db.put('app/end', 1)
  const seen: string[] = []
  let after = revision
  let answers = 0
  while (seen.at(-1) !== 'app/end') {
    const next = await ask(`after=${after}&wait=10s`)
    assert.ok(next.batches.length <= 256)
    seen.push(...keysOf(next.batches))
    after = next.revision
    answers++
  }
  assert.deepEqual(seen, [...Array.from({ length: 700 }, (_, i) => `app/${i}`), 'app/end'])
  assert.ok(answers > 2)
})

test('a long poll may begin with a snapshot, which is complete', async (t) => {
  const { db, call } = await watching(t)
  for (let i = 0; i < 900; i++) void db.put(`k${String(i).padStart(3, '0')}`, i)
  await db.put('z', 1)
  const { body } = await call('POST', '/api/v1/watch', { body: { prefix: 'k', snapshot: true, wait: '1m' } })
  const { batches, revision } = body.data as { batches: Batch[]; revision: number }
  assert.equal(revision, 901)
  assert.deepEqual([batches[0]!.snapshot, batches.at(-1)!.snapshot], ['begin', 'end'])
  assert.equal(keysOf(batches).length, 900)
})

test('a long poll returns its changes before a snapshot begins', async () => {
  const batch = (revision: number, more: object = {}): WatchBatch => ({
    revision,
    clusterTime: 0,
    changes: [],
    ...more,
  })
  const change = { type: 'put', key: 'k', value: 1, revision: 6, createRevision: 6, version: 1 } as const
  const given = [
    batch(6, { changes: [change] }),
    batch(90, { snapshot: 'begin' }),
    batch(90, { snapshot: 'part' }),
  ]
  const stream = Readable.from(given)[Symbol.asyncIterator]()
  const found = await poll(batch(5), stream, new ManualClock(), 1000, ampleMemory())
  // From there the next call is COMPACTED, and so begins with the snapshot.
  assert.deepEqual(found, { batches: given.slice(0, 1), revision: 6 })
})

test('a client that requests events with POST gets them like a browser', async (t) => {
  const { db, url } = await watching(t)
  await db.put('k', 1)
  const abort = new AbortController()
  const response = await fetch(`${url}/api/v1/watch`, {
    method: 'POST',
    body: JSON.stringify({ prefix: 'k', after: 0 }),
    headers: { 'content-type': 'application/json', accept: 'text/event-stream' },
    signal: abort.signal,
  })
  let text = ''
  for await (const piece of response.body!.pipeThrough(new TextDecoderStream())) {
    text += piece
    if (text.includes('"key":"k"')) break
  }
  abort.abort()
  assert.match(text, /^retry: \d+\n\nid: 0:.+\ndata: \{.*\}\n\nid: 1:.+\ndata: \{.*\}\n\n$/)
})

test('a pending long poll returns its position when the node closes', async (t) => {
  const { db, url } = await watching(t)
  await db.put('k', 1)
  // It is pending once the node has sent where the watch begins.
  let isWaiting = false
  const hear = (): void => void (isWaiting = true)
  subscribe('concord.call.opened', hear)
  t.after(() => unsubscribe('concord.call.opened', hear))
  const answer = fetch(`${url}/api/v1/watch?wait=5m&after=1`)
  await until('the request is waiting', () => isWaiting)
  await db.close()
  assert.deepEqual(await (await answer).json(), { status: 'ok', data: { batches: [], revision: 1 } })
})
