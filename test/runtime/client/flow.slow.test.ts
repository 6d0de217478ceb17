// Thousands of calls, listings and streams at once, on every kind of client.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Config, type Remote, type Shared, connect, open } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { openParty } from '../shared-node/parties.ts'

const CONFIG = {
  log: { level: 'silent' },
  timeoutMs: 60_000,
  plugins: { query: true, 'event-stream': true },
} as const satisfies Config

const KINDS: Readonly<Record<string, (t: TestContext, dir: string) => Promise<Remote | Shared>>> = {
  'the socket': async (t, dir) => (await fileNode(t, dir, CONFIG), connect(join(dir, 'data'))),
  HTTP: async (t, dir) => {
    const node = await fileNode(t, dir, { ...CONFIG, plugins: { ...CONFIG.plugins, http: { port: 0 } } })
    return connect(node.plugin('http').url!)
  },
  'a shared node': async (t, dir) => {
    const owner = await openParty({ ...CONFIG, storage: { dir } })
    atEnd(t, () => owner.close())
    return openParty({ ...CONFIG, storage: { dir } })
  },
  'a thread': (_, dir) => open({ ...CONFIG, storage: { dir }, thread: true }),
}

const all = <T>(length: number, call: (at: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, at) => call(at)))

for (const [kind, connectTo] of Object.entries(KINDS)) {
  test(`bursts, listings and watches fit on one connection to ${kind}`, async (t) => {
    const db = await connectTo(t, await temporary(t))
    atEnd(t, () => db.close())
    const revisions = (await all(5000, (at) => db.put(`row/${at}`, at))).map(({ revision }) => revision)
    assert.deepEqual(
      revisions,
      revisions.toSorted((a, b) => a - b),
    )

    const watches = Array.from({ length: 1100 }, () => db.watch({ prefix: 'flag/' }))
    await Promise.all(watches.map((watch) => watch.next()))
    const held = await all(40, async () => {
      const entries = db.entries()
      await entries.next()
      return entries
    })
    const prefix = 'row/4999'
    const lists = await all(2500, (at) =>
      (at % 5 === 0 ? db.query({ prefix }) : db.entries({ prefix })).toArray(),
    )
    assert.deepEqual(new Set(lists.map(({ length }) => length)), new Set([1]))

    await db.put('flag/new', true)
    const batches = await Promise.all(watches.map((watch) => watch.next()))
    assert.deepEqual(new Set(batches.map(({ value }) => value!.changes[0]!.key)), new Set(['flag/new']))
    assert.equal((await held[0]!.toArray()).length, 4999)
  })
}

test('a query of many pages keeps its moment while the loop takes minutes for one page', async (t) => {
  const clock = stopSystemClock(t)
  const db = await KINDS['the socket']!(t, await temporary(t))
  atEnd(t, () => db.close())
  const value = 'x'.repeat(2000)
  await all(2000, (at) => db.put(`k/${1000 + at}`, value))
  const query = db.query()
  await query.next()
  await db.put('k/2999', 'new')
  for (let minutes = 0; minutes < 3; minutes++) await clock.advance(60_000)
  const rest = await query.toArray()
  assert.deepEqual([rest.length, rest.at(-1)!.value], [1999, value])
})
