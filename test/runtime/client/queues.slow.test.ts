// Many calls, listings and streams on one connection: they wait for each other, and what cannot be done is refused unsent.

import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { ConcordError, Store } from '../../../runtime/index.ts'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { clientOf, fakeNode, listening } from '../../support/endpoint.ts'
import { gc } from '../../support/garbage.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))

/** More keys than a page has. */
const fill = (db: Store, from = 0): Promise<unknown> =>
  db.putMany(times(300, (at) => ({ key: `k/${1000 + from + at}`, value: at })))

const endOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    ({ code, outcome }: ConcordError) => `${code} ${outcome}`,
  )

async function withQueries(t: TestContext): Promise<Store> {
  const dir = await temporary(t)
  await fileNode(t, dir, { timeoutMs: 60_000, plugins: { query: true } })
  return clientOf(t, join(dir, 'data'))
}

/** A node that answers a put only when the test says so. Eight of these values fill the window. */
async function withSlowNode(t: TestContext, frameBytes = 2 ** 26) {
  const puts: { readonly key: unknown; readonly answer: () => void; readonly end: () => void }[] = []
  const onRequest = (
    { kind, id, head }: Message,
    end: () => void,
    say: (said: Partial<Message>) => void,
  ): void => {
    if (kind !== KIND.request) return
    const { method, key } = head as Readonly<Record<string, unknown>>
    const answer = (): void => say({ kind: KIND.answer, id, head: { revision: id } })
    if (method === 'put') puts.push({ key, answer, end })
    else answer()
  }
  const db = await clientOf(t, await fakeNode(t, onRequest, undefined, { frameBytes }))
  const value = 'x'.repeat(2 ** 20 - 1000)
  const burst = async (count: number, options = {}): Promise<Promise<string>[]> => {
    const ends = times(count, (at) => endOf(db.put(`k${at}`, value, options)))
    // Reads do not wait behind writes.
    await db.status()
    return ends
  }
  return { puts, burst }
}

test('the surplus of a burst is sent in its order as answers arrive', async (t) => {
  stopSystemClock(t)
  const { puts, burst } = await withSlowNode(t)
  const ends = await burst(11)
  assert.equal(puts.length, 8)
  for (let at = 0; at < 11; at++) (await until('the next put arrives', () => puts[at])).answer()
  assert.deepEqual(new Set(await Promise.all(ends)), new Set(['ok']))
  assert.deepEqual(
    puts.map(({ key }) => key),
    times(11, (at) => `k${at}`),
  )
})

test('writes that would be sent too late for their answer are refused before their deadline', async (t) => {
  const clock = stopSystemClock(t)
  const { puts, burst } = await withSlowNode(t)
  const ends = await burst(11, { timeoutMs: 3000 })
  await clock.advance(2100)
  assert.deepEqual(new Set(await Promise.all(ends.slice(8))), new Set(['OVERLOADED not-applied']))
  for (const { answer } of puts) answer()
  assert.deepEqual(new Set(await Promise.all(ends.slice(0, 8))), new Set(['ok']))
  assert.equal(puts.length, 8)
})

/** A burst of 100 puts, of which the node answers 8 after each of these pauses. The others wait for their answers. */
async function drained(t: TestContext, timeoutMs: number, pausesMs: readonly number[]) {
  const clock = stopSystemClock(t)
  const { puts, burst } = await withSlowNode(t, 2 ** 28)
  const ends = await burst(100, { timeoutMs })
  const answer = async (at: number): Promise<void> => {
    ;(await until('the put arrives', () => puts[at])).answer()
    await ends[at]
  }
  for (const [round, pauseMs] of pausesMs.entries()) {
    await clock.advance(pauseMs)
    for (let at = 8 * round; at < 8 * (round + 1); at++) await answer(at)
  }
  return { ends, burst, answer }
}

test('writes whose turn will come too late are refused when the rate of answers shows it', async (t) => {
  // At 4400 ms, 600 ms are left for sending: 17 puts at four times the rate.
  const { ends, burst, answer } = await drained(t, 7500, [1100, 1100, 1100, 1100])
  assert.deepEqual(new Set(await Promise.all(ends.slice(60))), new Set(['OVERLOADED not-applied']))
  assert.equal(await (await burst(1, { timeoutMs: 600 }))[0], 'OVERLOADED not-applied')
  for (let at = 32; at < 55; at++) await answer(at)
  assert.deepEqual(new Set(await Promise.all(ends.slice(0, 55))), new Set(['ok']))
})

for (const [what, pausesMs] of Object.entries({
  'stalls twice': [10, 2000, 2000, 10],
  'becomes three times as fast': [750, 750, 750, 750, 240, 240, 240, 240, 240, 240, 240, 240],
})) {
  test(`no write of a burst is refused if its node ${what} and finishes in time`, async (t) => {
    const { ends, answer } = await drained(t, 7500, pausesMs)
    for (let at = 8 * pausesMs.length; at < 100; at++) await answer(at)
    assert.deepEqual(new Set(await Promise.all(ends)), new Set(['ok']))
  })
}

test('writes that wait are not applied when they are aborted or their connection is lost', async (t) => {
  stopSystemClock(t)
  const { puts, burst } = await withSlowNode(t)
  const sent = await burst(8)
  const abort = new AbortController()
  const [aborted, lost] = [await burst(3, { signal: abort.signal }), await burst(3)]
  abort.abort()
  assert.deepEqual(new Set(await Promise.all(aborted)), new Set(['ABORT_ERR not-applied']))
  assert.equal(getEventListeners(abort.signal, 'abort').length, 0)
  puts[0]!.end()
  assert.deepEqual(new Set(await Promise.all(sent)), new Set(['CONNECTION_LOST unknown']))
  assert.deepEqual(new Set(await Promise.all(lost)), new Set(['CONNECTION_LOST not-applied']))
})

test('writes beyond the bytes that may wait are refused at once', async (t) => {
  stopSystemClock(t)
  const { burst } = await withSlowNode(t, 10 * 2 ** 20)
  assert.equal((await burst(8)).length, 8)
  const ends = await burst(12)
  assert.equal(await ends.at(-1), 'OVERLOADED not-applied')
})

test('reads that wait for a write do not keep that write out', async (t) => {
  const db = await (await listening(t)).client()
  const reads = times(2200, () => db.get('k', { minRevision: 1, timeoutMs: 60_000 }))
  await db.put('k', 1, { timeoutMs: 60_000 })
  assert.deepEqual(new Set(await Promise.all(reads)), new Set([1]))
})

test('a caller holds hundreds of queries open, and lists inside their loops', async (t) => {
  const db = await withQueries(t)
  await db.putMany([1, 2].map((n) => ({ key: `cart/${n}`, value: n })))
  const open = times(200, () => db.query({ prefix: 'cart/' }))
  const inner = await Promise.all(
    open.map(async (outer) => {
      await outer.next()
      return (await db.entries({ prefix: 'cart/' }).toArray()).length + (await outer.toArray()).length
    }),
  )
  assert.deepEqual(new Set(inner), new Set([3]))
})

test('entries and queries stay open for a loop that takes minutes for a page', async (t) => {
  const clock = stopSystemClock(t)
  const db = await withQueries(t)
  for (let from = 0; from < 3000; from += 300) await fill(db, from)
  const listings = [db.entries(), db.query()]
  for (const listing of listings) await listing.next()
  await db.put('k/3999', 'new')
  for (let minutes = 0; minutes < 3; minutes++) await clock.advance(60_000)
  for (const listing of listings) {
    const rest = await listing.toArray()
    assert.deepEqual([rest.length, rest.at(-1)!.value], [2999, 299])
  }
})

/** A client that holds all of the 128 places which a node without memory for more gives it. */
async function atTheBound(t: TestContext) {
  const { client, node } = await listening(t, { iteratorBytes: 0, iteratorIdleMs: 1000 })
  await fill(node)
  const db = await client()
  const held = times(128, () => db.entries({ timeoutMs: 60_000 }))
  await Promise.all(held.map((entries) => entries.next()))
  const list = (from: Store, timeoutMs: number): Promise<string> =>
    endOf(from.entries({ prefix: 'k/1000', timeoutMs }).toArray())
  return { client, db, held, list }
}

test('at the bound, listings wait their turn, and idle ones make room', async (t) => {
  const clock = stopSystemClock(t)
  const { client, db, held, list } = await atTheBound(t)
  assert.equal(await list(await client(), 500), 'ok')
  const late = list(db, 500)
  const patient = times(20, () => list(db, 60_000))
  await db.status()
  await clock.advance(450)
  assert.equal(await late, 'OVERLOADED not-applied')
  await held[0]!.return?.()
  assert.deepEqual(new Set(await Promise.all(patient)), new Set(['ok']))

  await clock.advance(1000)
  await assert.rejects(held[1]!.toArray(), ({ code, details }: ConcordError) => {
    assert.deepEqual([code, details?.['cursor']], ['SNAPSHOT_TOO_OLD', 'k/1031'])
    return true
  })
})

test('listings that their caller has dropped give their places back', async (t) => {
  stopSystemClock(t)
  const { db, held, list } = await atTheBound(t)
  let end: string | undefined
  void list(db, 60_000).then((found) => (end = found))
  held.length = 0
  await until('the listing has ended', () => (gc(), end))
  assert.equal(end, 'ok')
})

test('an iterator whose first page arrives after its caller gave up is closed', async (t) => {
  const abort = new AbortController()
  let closed: unknown
  const dir = await fakeNode(t, ({ kind, id, head }, _, say) => {
    if (kind === KIND.cancel) return say({ kind: KIND.answer, id, head: { records: [], iterator: 7 } })
    const { method, iterator } = head as Readonly<Record<string, unknown>>
    if (method === 'entries') abort.abort()
    else if (iterator !== 0) closed = iterator
  })
  const db = await clientOf(t, dir)
  await assert.rejects(db.entries({ signal: abort.signal }).next(), { name: 'AbortError' })
  assert.equal(await until('it is closed', () => closed), 7)
})

test('a watch begins at its call, also in a burst of reads or of writes', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { timeoutMs: 60_000, plugins: { 'event-stream': true } })
  const db = await clientOf(t, join(dir, 'data'))
  const firstKey = async (watch: ReturnType<Store['watch']>): Promise<string | undefined> => {
    for await (const { changes } of watch) if (changes.length > 0) return changes[0]!.key
    return undefined
  }
  const { revision } = await db.put('before', 0)
  const reads = times(2100, () => db.get('k', { minRevision: revision + 1 }))
  const readAtOnce = firstKey(db.watch())
  const readLater = db.watch()
  await db.put('k', 1)
  await Promise.all(reads)
  await db.put('later', 2)
  assert.deepEqual([await readAtOnce, await firstKey(readLater)], ['k', 'k'])

  const beforeBurst = firstKey(db.watch())
  await Promise.all(times(600, (at) => db.put(`burst/${at}`, 'x'.repeat(10_000))))
  await db.put('later', 3)
  assert.equal(await beforeBurst, 'burst/0')
})
