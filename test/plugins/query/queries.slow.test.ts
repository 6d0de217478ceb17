// What queries guarantee beside the right keys: limits, consistency, permissions, and deletions of exactly
// the selected keys.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { runInNewContext } from 'node:vm'
import { ConcordError, type Entry } from '../../../engine/plugin.ts'
import type { Query } from '../../../plugins/query/index.ts'
import type { Concord, Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { anotherCaller, memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { fails } from '../../support/outcome.ts'

const on = (t: TestContext, config: Config = {}): Promise<Concord> =>
  memoryNode(t, { ...config, plugins: { query: true, ...config.plugins } })

async function read<T = unknown>(
  db: Concord,
  query?: Query<T> & { readonly token?: string },
): Promise<Entry<T>[]> {
  const entries: Entry<T>[] = []
  for await (const entry of db.query<T>(query)) entries.push(entry)
  return entries
}
const keysOf = async (db: Concord, query?: Query & { readonly token?: string }): Promise<string[]> =>
  (await read(db, query)).map(({ key }) => key)

/** `n/0000` and so on, each with its number. */
async function numbered(db: Concord, count: number): Promise<string[]> {
  const keys = Array.from({ length: count }, (_, n) => `n/${String(n).padStart(4, '0')}`)
  for (let at = 0; at < count; at += 500) {
    await db.putMany(keys.slice(at, at + 500).map((key, n) => ({ key, value: { n: at + n } })))
  }
  return keys
}

describe('a result', () => {
  test('streams all matches in order; limit counts matches', async (t) => {
    const db = await on(t)
    const keys = await numbered(db, 1700)
    assert.deepEqual(await keysOf(db), keys)
    const where = { path: 'n', gte: 1200 }
    assert.deepEqual(await keysOf(db, { where, limit: 3 }), keys.slice(1200, 1203))
    assert.deepEqual(await keysOf(db, { where, after: keys[1600]! }), keys.slice(1601))
    assert.deepEqual(await keysOf(db, { limit: 0 }), [])
    assert.deepEqual(await read(db, { prefix: keys[5]! }), [await db.getEntry(keys[5]!)])
    assert.deepEqual(await read(db, { prefix: keys[5]!, values: false }), [
      { ...(await db.getEntry(keys[5]!)), value: undefined },
    ])
  })

  test('in pages shows whether there are more, and each page is limited', async (t) => {
    const db = await on(t)
    const keys = await numbered(db, 250)
    const where = { path: 'n', lt: 200 }
    const found: string[] = []
    for (let after: string | undefined, more = true; more; after = found.at(-1)) {
      const page = await db.queryPage({ where, after })
      found.push(...page.entries.map(({ key }) => key))
      more = page.more
      assert.equal(page.next, more ? found.at(-1) : undefined)
    }
    assert.deepEqual(found, keys.slice(0, 200))
    const { revision } = await db.status()
    assert.deepEqual(await db.queryPage({ limit: 0 }), { entries: [], more: true, revision })
    assert.deepEqual(await db.queryPage({ prefix: 'x', limit: 0 }), { entries: [], more: false, revision })
    const last = await db.queryPage({ order: { by: 'n', direction: 'descending' }, limit: 1 })
    const next = '{"by":249,"key":"n/0249"}'
    assert.deepEqual(last, { entries: [await db.getEntry(keys[249]!)], more: true, next, revision })

    await db.putMany(keys.map((key) => ({ key, value: 'x'.repeat(10_000) })))
    const { entries, more } = await db.queryPage({ limit: 200 })
    assert.ok(more && entries.length > 40 && entries.length < 60, `${entries.length} entries`)
    assert.equal((await db.queryPage({ limit: 200, values: false })).entries.length, 200)
  })

  test('keeps the revision of its snapshot while writes continue', async (t) => {
    const db = await on(t)
    const keys = await numbered(db, 600)
    const { revision } = await db.status()
    const found = db.query({ prefix: 'n/' })
    await found.next()
    await db.delete(keys.at(-1)!)
    assert.deepEqual(
      (await found.toArray()).map(({ key }) => key),
      keys.slice(1),
    )
    assert.equal(found.revision, revision)
  })

  test('toArray refuses more than 32 MiB, like that of entries', async (t) => {
    const db = await on(t)
    const value = new Uint8Array(1_000_000)
    for (let n = 0; n < 34; n++) await db.put(`big/${n}`, value)
    const refusal = { code: 'BATCH_TOO_LARGE', message: /^toArray: .* after 33 records.*for await/ }
    await assert.rejects(db.query().toArray(), refusal)
    await assert.rejects(db.entries().toArray(), refusal)
    assert.equal((await db.entries({ prefix: 'big/1' }).toArray()).length, 11)
  })

  test('an index finds a date of another realm, and skips an offset', async (t) => {
    const db = await on(t)
    await db.indexes.create({ name: 'at', prefix: 'd/', path: 'at' })
    await db.putMany(Array.from({ length: 50 }, (_, n) => ({ key: `d/${n}`, value: { at: new Date(n) } })))
    const query = { prefix: 'd/', where: { path: 'at', eq: runInNewContext('new Date(7)') as Date } }
    assert.equal((await db.explain(query)).index, 'at')
    assert.deepEqual(await keysOf(db, query), ['d/7'])
    const part = { prefix: 'd/', order: { by: 'at' }, offset: 30, limit: 2 }
    assert.deepEqual(await keysOf(db, part), ['d/30', 'd/31'])
  })

  test('in descending order reads only the end of the range', async (t) => {
    const db = await on(t)
    const keys = await numbered(db, 1700)
    await db.putMany(['a', 'n', 'n0', '\uff5e', '\u{1f600}'].map((key) => ({ key, value: 1 })))
    const order = 'descending'
    const last = (to: number, count: number): string[] => keys.slice(to - count, to).reverse()
    const cases: readonly (readonly [Query, string[], number])[] = [
      [{ limit: 3 }, ['\u{1f600}', '\uff5e', 'n0'], 64],
      [{ prefix: 'n/', limit: 3 }, last(1700, 3), 64],
      [{ prefix: 'n/', limit: 100 }, last(1700, 100), 400],
      [{ range: ['n/0100', 'n/0199'], limit: 5 }, last(200, 5), 64],
      [{ range: ['n/0100', 'n/0109'], limit: 50 }, last(110, 10), 10],
      [{ prefix: 'n/', after: keys[900]!, limit: 2 }, last(900, 2), 64],
      [{ prefix: 'n/', after: 'a', limit: 2 }, [], 0],
      // Needs 64 keys, then 512.
      [{ prefix: 'n/', where: { path: 'n', lt: 1600 }, limit: 2 }, last(1600, 2), 576],
      [{ prefix: 'x', limit: 2 }, [], 0],
    ]
    for (const [query, expected, most] of cases) {
      assert.deepEqual(await keysOf(db, { ...query, order }), expected)
      const told = await db.explain({ ...query, order })
      assert.ok(told.keys <= most, `${JSON.stringify(query)}: ${told.keys} keys`)
    }
  })

  test('sorts by a field, with ties in key order', async (t) => {
    const db = await on(t)
    const values = { a: 3, b: 10, c: null, d: '2', e: 3, f: undefined, g: -1, h: 2n }
    await db.putMany(Object.entries(values).map(([key, by]) => ({ key, value: { in: { by } } })))
    const order = { by: 'in.by' } as const
    const sorted = ['f', 'c', 'g', 'a', 'e', 'b', 'h', 'd']
    assert.deepEqual(await keysOf(db, { order }), sorted)
    assert.deepEqual(await keysOf(db, { order, limit: 5 }), sorted.slice(0, 5))
    const descending = { ...order, direction: 'descending' } as const
    assert.deepEqual(await keysOf(db, { order: descending }), ['d', 'h', 'b', 'a', 'e', 'g', 'c', 'f'])
    assert.deepEqual(await keysOf(db, { order: descending, limit: 4, values: false }), ['d', 'h', 'b', 'a'])
    await fails(
      keysOf(db, { order, after: 'a' }),
      'INVALID_ARGUMENT',
      /^after: found "a", expected `next` of the previous page/,
    )
    await fails(
      keysOf(db, { order: { by: 'a', desc: true } as never }),
      'INVALID_ARGUMENT',
      /^order: found "desc"/,
    )
  })

  test('has a byte limit only when it must be sorted', async (t) => {
    const db = await on(t)
    const value = 'x'.repeat(1_000_000)
    for (let i = 0; i < 34; i++) await db.put(`k${i}`, value)
    const error = await fails(
      keysOf(db, { order: 'descending' }),
      'BATCH_TOO_LARGE',
      /^order: the matches take more than 33554432 bytes/,
    )
    assert.deepEqual([error.outcome, error.details], ['not-applied', { limitBytes: 33_554_432 }])
    await fails(db.plugin('query').where(), 'BATCH_TOO_LARGE', /with db\.query, or set a limit/)
    assert.equal((await keysOf(db, { order: 'descending', limit: 33 })).length, 33)
    assert.equal((await keysOf(db)).length, 34)
  })

  test('contains no expired key', async (t) => {
    const db = await on(t)
    await db.put('a', 1, { ttl: 0.001 })
    await db.put('b', 1)
    await until('the key expires', () => db.local.get('a') === undefined)
    assert.deepEqual(await keysOf(db), ['b'])
    assert.equal(await db.count(), 1)
  })

  test('yields to the event loop during a slow predicate', async (t) => {
    const db = await on(t)
    await numbered(db, 300)
    let turns = 0
    let isOver = false
    const turn = (): void => {
      turns++
      if (!isOver) setImmediate(turn)
    }
    setImmediate(turn)
    const slow = (): boolean => {
      const untilMs = performance.now() + 0.5
      while (performance.now() < untilMs);
      return true
    }
    assert.equal(await db.count({ where: slow }), 300)
    isOver = true
    // 150 ms of work, in steps of slightly more than two.
    assert.ok(turns >= 30, `${turns} turns`)
  })
})

test('explain shows how many keys were examined, and how many had another type', async (t) => {
  const db = await on(t)
  await numbered(db, 20)
  await db.putMany([
    { key: 'n/text', value: { n: '5' } },
    { key: 'n/null', value: { n: null } },
    { key: 'o', value: 1 },
  ])
  const { revision } = await db.status()
  const about = { index: null, prefix: 'n/', revision }
  assert.deepEqual(await db.explain({ prefix: 'n/', where: { path: 'n', lt: 5 } }), {
    ...about,
    keys: 22,
    matches: 5,
    otherTypes: 1,
  })
  assert.deepEqual(await db.explain({ prefix: 'n/', limit: 2 }), {
    ...about,
    keys: 2,
    matches: 2,
    otherTypes: 0,
  })
  // Two characters that begin with the same UTF-16 unit have no common prefix.
  assert.equal((await db.explain({ range: ['\u{1f600}', '\u{1f601}'] })).prefix, '')
  // All keys between two others begin with their common prefix.
  assert.deepEqual(await db.explain({ range: ['n/0003', 'n/0007'] }), {
    ...about,
    prefix: 'n/000',
    keys: 5,
    matches: 5,
    otherTypes: 0,
  })
})

describe('a selection never becomes wider by mistake', () => {
  const refused: readonly (readonly [object | undefined, RegExp])[] = [
    [undefined, /^deleteWhere: found no selection, expected .* or all: true for all keys$/],
    [{ prefix: '' }, /^deleteWhere: found no selection/],
    [{ suffix: '', contains: '', where: { path: 'n', eq: 1 } }, /^deleteWhere: found only `where`/],
    [{ where: () => true }, /^deleteWhere: found only `where`/],
    [{ prefx: 'n/' }, /found "prefx"; .* Did you mean "prefix"\?/],
    [{ prefix: undefined }, /^deleteWhere: prefix: found undefined/],
    [{ prefix: 'n/', where: undefined }, /^deleteWhere: where: found undefined/],
    [{ prefix: 'n/', where: { path: 'owner', eq: undefined } }, /^deleteWhere: where\.eq: found undefined/],
    [{ prefix: 'n/', where: { and: [] } }, /^where\.and: found an empty list/],
    [{ all: true, dryRun: true, where: { and: [] } }, /^where\.and: found an empty list/],
    [{ prefix: 'n/', where: { or: [{ and: [] }] } }, /^where\.or\[0\]\.and: found an empty list/],
    [
      { prefix: 'n/', where: async () => false },
      /^where, for the key "n\/0000": found a promise, expected true or false/,
    ],
    [{ prefix: 'n/', where: () => undefined }, /^where, for the key "n\/0000": found undefined/],
    [{ prefix: 'n/', all: true }, /^all: found true/],
    [{ range: ['n/'] }, /^range: found an array, expected two keys/],
    [{ pattern: '' }, /^pattern: found ""/],
    [{ pattern: '(?=n)' }, /^pattern: found "\(\?=n\)", expected an RE2 pattern/],
    [{ pattern: '(a{30}){30}' }, /expected a simpler pattern: this one has \d+ steps, the maximum is 600/],
  ]
  test('unknown, undefined and empty conditions are refused, and nothing is deleted', async (t) => {
    const db = await on(t)
    await numbered(db, 3)
    for (const [selection, message] of refused) {
      const error = await fails(db.deleteWhere(selection as never), 'INVALID_ARGUMENT', message)
      if (!error.message.startsWith('where, ')) assert.equal(error.outcome, 'not-applied')
    }
    const thrown = await fails(
      db.count({
        where: () => {
          throw new TypeError('no such thing')
        },
      }),
      'INVALID_ARGUMENT',
      /^where: the function threw an error for the key "n\/0000": TypeError: no such thing$/,
    )
    assert.ok(thrown.cause instanceof TypeError)
    const none = [{ path: 'n', in: [] }, { or: [] }].map((where) => db.deleteWhere({ prefix: 'n/', where }))
    assert.deepEqual(
      (await Promise.all(none)).map(({ deleted }) => deleted),
      [0, 0],
    )
    assert.equal(await db.count(), 3)
    assert.equal((await db.deleteWhere({ all: true })).deleted, 3)
  })
})

describe('deleteWhere', () => {
  test('deletes the selected keys, except those that no longer match', async (t) => {
    const db = await on(t, { limits: { batch: 600 } })
    const keys = await numbered(db, 1300)
    const changed = ['n/0007', 'n/0700']
    const puts: Promise<unknown>[] = []
    const told = await db.deleteWhere<{ n: number }>({
      prefix: 'n/',
      where: ({ n }, { key }) => {
        if (changed.includes(key)) puts.push(anotherCaller(db).put(key, { n: 1000 }))
        return n !== 1000
      },
    })
    await Promise.all(puts)
    assert.deepEqual(told, {
      deleted: 1297,
      matches: 1299,
      first: keys[0],
      last: keys.at(-1),
      segments: [{ prefix: 'n/', keys: 1299 }],
    })
    assert.deepEqual(await keysOf(db), ['n/0007', 'n/0700', 'n/1000'])
  })

  test('needs few commands, however many keys of a batch have changed', async (t) => {
    // A scan ends a batch when its time is used up. Without time, all keys are in one batch.
    stopSystemClock(t)
    const db = await on(t)
    const keys = await numbered(db, 400)
    const { lastIndex } = await db.status()
    const others = keys.filter((_, n) => n % 2 === 1)
    let changing: Promise<unknown> | undefined
    const where = ({ n }: { n: number }): boolean => {
      changing ??= anotherCaller(db).putMany(others.map((key) => ({ key, value: { n: -1 } })))
      return n >= 0
    }
    assert.equal((await db.deleteWhere({ prefix: 'n/', where })).deleted, 200)
    await changing
    assert.deepEqual(await keysOf(db), others)
    // The changes, the deletion that they make fail, and the deletion of the other keys.
    const entries = (await db.status()).lastIndex - lastIndex
    assert.ok(entries <= 3, `${entries} entries`)
  })

  test('reports that some keys were deleted before it failed', async (t) => {
    const db = await on(t)
    await numbered(db, 100)
    const slowly = ({ n }: { n: number }): boolean => {
      const untilMs = performance.now() + 0.2
      while (performance.now() < untilMs);
      if (n < 99) return true
      throw new Error('no')
    }
    const error = await fails(
      db.deleteWhere({ prefix: 'n/', where: slowly }),
      'INVALID_ARGUMENT',
      /"n\/0099": Error: no\. \d+ keys were deleted before/,
    )
    const { deleted } = error.details as { readonly deleted: number }
    assert.deepEqual([error.outcome, await db.count()], ['unknown', 100 - deleted])
  })

  test('uses one command for each batch, of the size that the cluster allows', async (t) => {
    const db = await on(t, { limits: { batch: 4 } })
    for (let n = 0; n < 20; n++) await db.put(`k/${n}`, n)
    const { revision } = await db.status()
    assert.equal((await db.deleteWhere({ prefix: 'k/' })).deleted, 20)
    assert.equal((await db.status()).revision - revision, 5)
  })

  test('skips the first keys with an offset', async (t) => {
    const db = await on(t)
    const keys = await numbered(db, 10)
    const { matches, first, last } = await db.deleteWhere({ prefix: 'n/', offset: 3, limit: 4 })
    assert.deepEqual([matches, first, last], [4, keys[3], keys[6]])
    assert.equal((await db.deleteWhere({ prefix: 'n/', offset: 20 })).matches, 0)
    assert.deepEqual(await keysOf(db), [...keys.slice(0, 3), ...keys.slice(7)])
  })

  test('reports what it would delete, by segment, and selects with a linearizable read', async (t) => {
    const db = await on(t)
    const keys = ['users-archive/x', 'users/a', 'users/b/c', 'usersfile']
    await db.putMany(keys.map((key) => ({ key, value: 1 })))
    const asked = { prefix: 'users', dryRun: true, consistency: 'eventual' } as const
    assert.deepEqual(await db.deleteWhere(asked), {
      deleted: 0,
      matches: 4,
      first: 'users-archive/x',
      last: 'usersfile',
      segments: [
        { prefix: 'users-archive/', keys: 1 },
        { prefix: 'users/', keys: 2 },
        { prefix: 'users', keys: 1 },
      ],
    })
    assert.equal(await db.count(), 4)
    const none = { deleted: 0, matches: 0, first: null, last: null, segments: [] }
    assert.deepEqual(await db.deleteWhere({ prefix: 'x' }), none)
  })
})

test("a deletion never selects from a partitioned node's state", async (t) => {
  const cluster = await testCluster({ config: { plugins: { query: true } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  await leader.db.put('k/1', 1)
  const { name, db } = cluster.nodes.find((node) => node.name !== leader.name)!
  await db.get('k/1')
  const others = cluster.nodes.flatMap((node) => (node.name === name ? [] : [node.name]))
  cluster.partition([name], others)
  const stale = db.with({ consistency: 'eventual' })
  assert.equal(await stale.count(), 1)
  await assert.rejects(stale.deleteWhere({ prefix: 'k/', dryRun: true }), ConcordError)
})

test('queries skip unreadable keys; deletion needs the whole prefix', async (t) => {
  const db = await on(t, { plugins: { auth: true } })
  const auth = db.plugin('auth')
  const { token: admin } = await auth.bootstrap()
  const { token } = await auth.createToken({
    name: 'a',
    grants: [
      { prefix: 'a/', permissions: ['read'] },
      { prefix: 'a/tmp/', permissions: ['delete'] },
    ],
  })
  await db.putMany(
    ['a/1', 'a/tmp/1', 'b/1'].map((key) => ({ key, value: 1 })),
    { token: admin },
  )
  assert.deepEqual(await keysOf(db, { token }), ['a/1', 'a/tmp/1'])
  assert.deepEqual(await keysOf(db, { token, order: 'descending' }), ['a/tmp/1', 'a/1'])
  assert.deepEqual([await db.count({ token }), (await db.explain({ token })).keys], [2, 2])
  const service = db.plugin('query')
  assert.deepEqual(await service.keys({ token }), ['a/1', 'a/tmp/1'])
  await fails(keysOf(db, { prefix: 'b/', token }), 'FORBIDDEN', /may not read/)
  await fails(db.deleteWhere({ prefix: 'a/', token }), 'FORBIDDEN', /may not delete keys below "a\/"/)
  await fails(db.deleteWhere({ suffix: '1', token }), 'FORBIDDEN', /may not delete all keys$/)
  await fails(db.indexes.list({ token }), 'FORBIDDEN', /may not administer the cluster$/)
  await fails(db.count(), 'UNAUTHORIZED', /token/)
  await fails(service.count(), 'UNAUTHORIZED', /token/)
  assert.equal((await db.deleteWhere({ range: ['a/tmp/0', 'a/tmp/9'], token })).deleted, 1)
  assert.deepEqual(await keysOf(db, { token: admin }), ['a/1', 'b/1'])
})

test('the service returns keys, entries and numbers', async (t) => {
  const db = await on(t)
  const keys = await numbered(db, 30)
  const { keys: listed, where, count, deleteWhere } = db.plugin('query')
  for (const call of [listed, where, count])
    await fails(call(null as never), 'INVALID_ARGUMENT', /^selection: found null, expected an object$/)
  assert.deepEqual(await listed({ prefix: 'n/', offset: 3, limit: 2 }), keys.slice(3, 5))
  assert.deepEqual(await listed({ offset: 28 }), keys.slice(28))
  assert.deepEqual(await where<{ n: number }>({ where: ({ n }) => n === 7 }), [await db.getEntry('n/0007')])
  assert.equal(await count({ pattern: /[05]$/g }), 6)
  assert.deepEqual(
    await Promise.all([
      count({ prefix: 'n/', offset: 3, limit: 20 }),
      count({ offset: 28, limit: 20 }),
      count({ offset: 31 }),
      count({ limit: 0 }),
    ]),
    [20, 2, 0, 0],
  )
  assert.equal(await deleteWhere({ pattern: '[05]$' }), 6)
  await fails(
    listed({ offset: -1 }),
    'INVALID_ARGUMENT',
    /^offset: found -1, expected a whole number from 0$/,
  )
})
