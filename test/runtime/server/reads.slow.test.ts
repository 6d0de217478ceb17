// Reads of clients within the read budget: stored bytes arrive as the same values, and no reader keeps the budget for itself.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type IncomingMessage, get } from 'node:http'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Plugin, definePlugin, toJson } from '../../../engine/plugin.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type Config, type Store, type Value, connect } from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { settled, stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { RawClient } from '../../support/endpoint.ts'

const MiB = 1024 * 1024
const PATIENT = { timeoutMs: 3_600_000 }
const LARGE = { n: 1, text: 'x'.repeat(700_000) }
const KEYS = Array.from({ length: 12 }, (_, at) => `large/${at}`)

const identity = definePlugin({
  name: 'identity',
  version: '1.0.0',
  apiVersion: 1,
  setup: (ctx) => ctx.hooks.read.tap((value) => value),
})

const using = (plugin: Plugin, others: Config['plugins'] = {}): Config => ({
  use: [plugin],
  plugins: { ...others, [plugin.name]: true },
})

/** A node whose budget is used up by two large answers. */
async function setUp(t: TestContext, config: Config = {}) {
  const dir = await temporary(t)
  const plugins = { query: true, 'event-stream': true, http: { port: 0 }, ...config.plugins }
  const node = await fileNode(t, dir, { ...config, limits: { readBytes: MiB }, plugins })
  const client = async (): Promise<Store> => {
    const remote = await connect(join(dir, 'data'))
    atEnd(t, () => remote.close())
    return remote
  }
  const raw = async (): Promise<RawClient> => {
    const one = new RawClient(t, (node as OpenNode)[CONTROL].socketPath!)
    await one.sendHello()
    return one
  }
  const fill = (): Promise<unknown> => node.putMany(KEYS.map((key) => ({ key, value: LARGE })))
  return { node, client, raw, fill, url: `${node.plugin('http').url}/api/v1` }
}

const nested = (depth: number): Value => (depth === 0 ? 1 : [nested(depth - 1)])
const VALUES: readonly Value[] = [
  0,
  null,
  2n ** 70n,
  'short',
  'é'.repeat(5000),
  '€'.repeat(40_000),
  Buffer.alloc(50_000, 7),
  {
    buffer: Buffer.from('b'),
    bytes: new Uint8Array(9000),
    at: new Date(5),
    map: new Map([[1, new Set([2])]]),
  },
  { $date: 'not one', toJSON: 1 },
  Array.from({ length: 5000 }, (_, id) => ({ id, tags: [] })),
  nested(64),
]

const CONFIGS: Readonly<Record<string, Config>> = {
  'as they are stored': {},
  'when they are compressed': { plugins: { compression: true } },
  'through a read hook': using(identity, { compression: true }),
}

for (const [how, config] of Object.entries(CONFIGS)) {
  test(`every read of a client returns the values ${how}`, async (t) => {
    const { node, client, url } = await setUp(t, config)
    const db = await client()
    const keys = VALUES.map((_, at) => `k/${String(at).padStart(2, '0')}`)
    await node.putMany(keys.map((key, at) => ({ key, value: VALUES[at]! })))
    const each = (read: (key: string) => Promise<unknown>): Promise<unknown[]> => Promise.all(keys.map(read))
    const valuesOf = (entries: readonly { readonly value?: unknown }[]): unknown[] =>
      entries.map(({ value }) => value)
    const changes = async (options: object): Promise<unknown[]> => {
      const found: unknown[] = []
      for await (const batch of db.watch(options))
        if (found.push(...valuesOf(batch.changes)) === keys.length) break
      return found
    }
    const { results } = await db.txn({ success: keys.map((key) => ({ op: 'get', key }) as const) })
    const reads = {
      get: await each((key) => db.get(key)),
      getEntry: await each(async (key) => (await db.getEntry(key, { consistency: 'strong' }))!.value),
      getMany: await db.getMany(keys),
      txn: results.map((result) => 'entry' in result && result.entry!.value),
      putIf: await each(async (key) => Object(await db.putIf(key, 1, { ifAbsent: true })).current.value),
      entries: valuesOf(await db.entries().toArray()),
      query: valuesOf(await db.query({}).toArray()),
      sorted: valuesOf(await db.query({ order: 'descending' }).toArray()).reverse(),
      page: valuesOf((await db.queryPage({ order: { by: 'absent' } })).entries),
      history: await each(async (key) => (await db.history({ key })).changes[0]!.value),
      watch: await changes({ after: 0 }),
      snapshot: await changes({ snapshot: true }),
    }
    for (const [name, found] of Object.entries(reads)) assert.deepEqual(found, VALUES, name)
    const { data } = (await (await fetch(`${url}/kv`)).json()) as { readonly data: object }
    assert.deepEqual(Object.values(data), toJson(VALUES))
    const text = await fetch(`${url}/kv?key=${keys[5]}`, { headers: { accept: 'text/plain' } })
    assert.equal(await text.text(), VALUES[5])
    assert.equal((await db.putIf(keys[9]!, 1, { expected: VALUES[9]! })).ok, true)
  })
}

test('a client gets compressed values uncompressed', async (t) => {
  const { node, raw } = await setUp(t, { plugins: { compression: true } })
  await node.put('k', [Buffer.alloc(50_000)])
  const client = await raw()
  client.send({ id: 1, head: { method: 'get', key: 'k' } })
  client.send({ id: 2, head: { method: 'operation', name: 'queryPage', effect: 'read' }, values: [{}] })
  const value = [Buffer.alloc(50_000)]
  assert.deepEqual((await client.message(({ id }) => id === 1)).values, [value])
  assert.deepEqual(Object((await client.message(({ id }) => id === 2)).values[0]).entries[0].value, value)
})

const largeGet = (db: Store): Promise<unknown> => db.get(KEYS[0]!, PATIENT)
const largeQuery = (db: Store): Promise<unknown> => db.query({ prefix: KEYS[2]!, ...PATIENT }).toArray()

/** Waits until the budget is used up, which only a large read shows. Time must be stopped. */
async function blockedRead(db: Store, start = largeGet): Promise<{ readonly read: Promise<unknown> }> {
  return until('a large read waits', async () => {
    let isDone = false
    const read = start(db)
    void read.catch(() => undefined).then(() => (isDone = true))
    for (let round = 0; round < 20; round++) await db.status().then(settled)
    return !isDone && { read }
  })
}

function stopReading(client: RawClient, requests: number): void {
  client.socket.pause()
  for (let id = 1; id <= requests; id++)
    client.send({ id, head: { method: 'get', key: KEYS[0], ...PATIENT } })
}

test('a client that does not read delays only large reads, and then loses its own', async (t) => {
  const clock = stopSystemClock(t)
  const { client, raw, fill } = await setUp(t)
  await fill()
  const [db, stuck] = [await client(), await raw()]
  stopReading(stuck, 40)
  const { read } = await blockedRead(db)
  await db.put('small', 1)
  assert.equal(await db.get('small'), 1)
  let found: unknown
  void read.then((value) => (found = value))
  await clock.advanceUntil('the read is answered', () => found, 250)
  assert.deepEqual(found, LARGE)

  stuck.socket.resume()
  await until('all of its requests have ended', () => stuck.messages.length === 41)
  const codes = stuck.messages
    .slice(1)
    .map(({ kind, head }) => (kind === KIND.answer ? 'ok' : Object(head).code))
  assert.deepEqual(new Set(codes), new Set(['OVERLOADED', 'ok']))
})

test('a client that pauses loses no answer while no other client waits', async (t) => {
  const clock = stopSystemClock(t)
  const { client, raw, fill } = await setUp(t)
  await fill()
  const [db, paused] = [await client(), await raw()]
  stopReading(paused, 40)
  const abort = new AbortController()
  const { read } = await blockedRead(db, () => db.get(KEYS[0]!, { ...PATIENT, signal: abort.signal }))
  abort.abort()
  await assert.rejects(read, { name: 'AbortError' })
  await db.status()
  for (let ticks = 0; ticks < 20; ticks++) await clock.advance(250)
  paused.socket.resume()
  await until('all of its requests have ended', () => paused.messages.length === 41)
  assert.deepEqual(new Set(paused.messages.slice(1).map(({ kind }) => kind)), new Set([KIND.answer]))
})

test('HTTP clients that do not read are disconnected when others need the room', async (t) => {
  const clock = stopSystemClock(t)
  const { client, fill, url } = await setUp(t)
  await fill()
  const db = await client()
  const request = get(`${url}/watch?snapshot=true`, { agent: false }).on('error', () => undefined)
  const other = get(`${url}/watch?after=0`, { agent: false }).on('error', () => undefined)
  atEnd(t, async () => void [request.destroy(), other.destroy()])
  const responses = await Promise.all(
    [request, other].map(async (one) => (await once(one, 'response'))[0] as IncomingMessage),
  )
  const { read } = await blockedRead(db, largeQuery)
  let found: unknown
  void read.then((value) => (found = value))
  await clock.advanceUntil('the read is answered', () => found, 250)
  await Promise.race(responses.map((response) => once(response.resume(), 'error')))
})

test('a sorted query that is not read ends with OVERLOADED when others need the room', async (t) => {
  const clock = stopSystemClock(t)
  const { client, fill } = await setUp(t)
  await fill()
  const db = await client()
  const queries = [1, 2].map(() => db.query({ order: { by: 'n' }, ...PATIENT }))
  await queries[0]!.next()
  await queries[1]!.next()
  const { read } = await blockedRead(db, largeQuery)
  let found: unknown
  void read.then((value) => (found = value))
  await clock.advanceUntil('the read is answered', () => found, 250)
  const ends = await Promise.all(
    queries.map((query) =>
      query.toArray().then(
        ({ length }) => length,
        ({ code }) => code,
      ),
    ),
  )
  assert.deepEqual(new Set(ends), new Set([KEYS.length - 1, 'OVERLOADED']))
})

test('loops over streams that use up the budget can get large values and run small queries', async (t) => {
  // Time stands still, so nothing is evicted.
  stopSystemClock(t)
  const { client, fill } = await setUp(t)
  await fill()
  const db = await client()
  await db.putMany([1, 2, 3].map((n) => ({ key: `small/${n}`, value: { n } })))
  const queries = [1, 2].map(() => db.query({ prefix: 'large/', order: { by: 'n' } }))
  for (const query of queries) await query.next()
  await blockedRead(db, largeQuery)
  assert.deepEqual(await db.get(KEYS[0]!), LARGE)
  assert.equal((await db.query({ prefix: 'small/' }).toArray()).length, 3)
  assert.equal((await db.query({ prefix: 'small/', order: { by: 'n' } }).toArray()).length, 3)
  for (const query of queries) assert.equal((await query.toArray()).length, KEYS.length - 1)
})

test('a query that has waited for room returns every key as it was at its start', async (t) => {
  stopSystemClock(t)
  const { client, fill } = await setUp(t)
  await fill()
  const db = await client()
  const items = [1, LARGE, 2].map((value, at) => ({ key: `mixed/${at}`, value }))
  await db.putMany(items)
  const others = [1, 2].map(() => db.query({ prefix: 'large/', order: { by: 'n' } }))
  for (const other of others) await other.next()
  const query = db.query({ prefix: 'mixed/' })
  assert.equal((await query.next()).value?.key, 'mixed/0')
  await db.deleteMany(items.map(({ key }) => key))
  for (const other of others) await other.return?.()
  const rest = await query.toArray()
  assert.deepEqual(
    rest.map(({ key, value }) => ({ key, value })),
    items.slice(1),
  )
})

test('a burst of writes that return large values is refused in part, before it writes', async (t) => {
  const { client, fill } = await setUp(t)
  await fill()
  const db = await client()
  const success = [
    { op: 'increment', key: 'count' },
    { op: 'get', key: KEYS[0]! },
  ] as const
  const write = (): Promise<string> =>
    db.txn({ success }).then(
      () => 'ok',
      ({ code, outcome }) => `${code} ${outcome}`,
    )
  const ends = await Promise.all(Array.from({ length: 40 }, write))
  assert.deepEqual([...new Set(ends)].sort(), ['OVERLOADED not-applied', 'ok'])
  assert.equal(await db.get('count'), ends.filter((end) => end === 'ok').length)
  assert.equal(await write(), 'ok')
})

test('snapshots that wait for their turn hold no room that the others need', async (t) => {
  stopSystemClock(t)
  const { client, fill } = await setUp(t)
  await fill()
  const db = await client()
  const count = async (): Promise<number> => {
    let keys = 0
    for await (const { changes, snapshot } of db.watch({ snapshot: true })) {
      keys += changes.length
      if (snapshot === 'end') break
    }
    return keys
  }
  assert.deepEqual(new Set(await Promise.all(Array.from({ length: 10 }, count))), new Set([KEYS.length]))
})

test('a hook that reads with the options of a client gets decoded values', async (t) => {
  let read: Promise<unknown> | undefined
  const reader = definePlugin({
    name: 'reader',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) =>
      ctx.hooks.authorize.tap(({ caller, operation, options }) => {
        if (caller === 'client' && operation === 'get') read = ctx.store.get(KEYS[1]!, options)
      }),
  })
  const { client, fill } = await setUp(t, using(reader))
  await fill()
  await (await client()).get(KEYS[0]!)
  assert.deepEqual(await read, LARGE)
})

test('a change log in memory keeps less than retainBytes when the process has no room for it', async (t) => {
  const isKept = async (): Promise<boolean> => {
    const db = await memoryNode(t, { plugins: { 'event-stream': true } })
    for (let writes = 0; writes < 12; writes++) await db.put('k', LARGE)
    return (await db.history({ key: 'k', limit: 1 })).oldest === 0
  }
  assert.equal(await isKept(), true)
  t.mock.method(process, 'constrainedMemory', () => 110 * MiB)
  assert.equal(await isKept(), false)
})

test('reads release their memory however they end', async (t) => {
  // Time stands still, so nothing is evicted: what two reads leave behind blocks the next one for ever.
  stopSystemClock(t)
  const { node, client, raw, fill, url } = await setUp(t)
  await fill()
  const db = await client()
  const sorted = { order: { by: 'n' } }
  const leave = async (stream: AsyncIterable<unknown>, records: number): Promise<void> => {
    let left = records
    for await (const _ of stream) if (--left === 0) return
  }
  const reads: readonly (() => Promise<unknown>)[] = [
    () => db.getMany(KEYS),
    () => db.history({ key: KEYS[0]! }),
    () => db.putIf(KEYS[0]!, 1, { expected: 2 }),
    () => db.queryPage(sorted),
    () => node.queryPage(sorted),
    () => node.query(sorted).next(),
    () => leave(db.entries(), 2),
    () => leave(db.query(sorted), 1),
    () => leave(db.watch({ after: 0 }), 2),
    () => leave(db.watch({ snapshot: true }), 2),
    async () => (await fetch(`${url}/kv`)).arrayBuffer(),
    async () => (await fetch(`${url}/watch?after=0`)).body!.cancel(),
    async () => {
      const abort = new AbortController()
      const read = db.getMany(KEYS, { signal: abort.signal }).catch(() => undefined)
      await db.status().then(() => abort.abort())
      await read
    },
    async () => {
      const gone = await raw()
      stopReading(gone, 10)
      await db.status()
      gone.socket.destroy()
    },
  ]
  for (const read of reads) {
    await Promise.all([read(), read(), read()])
    assert.deepEqual(await db.get(KEYS[0]!), LARGE)
    await largeQuery(db)
  }
})
