// What plugins keep in their slices across a restore: rules, derived keys and indexes.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import { pino } from 'pino'

import { type SliceChange, type SliceSpace, definePlugin } from '../../../engine/plugin.ts'
import { type Concord, type Config, open } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

/** Counts the users' keys, and notes who has had it counted. */
const counterOf = (version: number) =>
  definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version,
      apply: (space: SliceSpace) => space.get<number>('keys') ?? 0,
      change(space: Omit<SliceSpace, 'scan'>, { previous, value }: SliceChange) {
        const by = (value === undefined ? 0 : 1) - (previous === undefined ? 0 : 1)
        if (by !== 0) space.put('keys', (space.get<number>('keys') ?? 0) + by)
        return undefined
      },
    },
    setup: ({ slice }) => ({ count: () => slice.propose('count' as never) }),
  })

const counter = counterOf(1)

async function opened(t: TestContext, dir: string, more: Config = {}): Promise<Concord> {
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    ...more,
    plugins: { backup: { dir }, query: true, ...more.plugins },
  })
  atEnd(t, () => db.close())
  return db
}

/** Keeps a limit, which a command sets, next to a count that it derives. It fails for the value `'bug'`. */
const quotaOf = (hasBug: boolean) =>
  definePlugin({
    name: 'quota',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply: (space: SliceSpace, most: number) => space.put('most', most),
      change(space: Omit<SliceSpace, 'scan'>, { previous, value }: SliceChange) {
        if (hasBug && value === 'bug') throw new Error('a bug of mine')
        const used =
          (space.get<number>('used') ?? 0) + Number(value !== undefined) - Number(previous !== undefined)
        return used > space.get<number>('most')! ? 'too many keys' : (space.put('used', used) as undefined)
      },
    },
    setup: ({ slice, space }) => ({
      limit: (most: number) => slice.propose(most),
      state: () => Promise.all([space.get('most'), space.get('used')]),
    }),
  })

const quota = quotaOf(false)
const withQuota = (plugin = quota) => ({ use: [plugin], plugins: { quota: true } }) as Config

suite('a restore', () => {
  test('brings back the rules of a slice, in an empty store and over stricter ones', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir, withQuota())
    await db.plugin(quota).limit(2)
    await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
    const { name } = await db.backup.create()
    await db.deleteMany(['a', 'b'])
    await db.plugin(quota).limit(0)
    for (const target of [db, await opened(t, dir, withQuota())]) {
      assert.equal((await target.backup.restore({ name })).leftOut, undefined)
      assert.deepEqual(await target.plugin(quota).state(), [2, 2])
      await assert.rejects(target.put('c', 1), { code: 'RULE_BROKEN' })
    }
  })

  test('is refused, with the name of the plugin, when a slice fails for a key', async (t) => {
    const dir = await temporary(t)
    const source = await opened(t, dir)
    await source.put('a', 'bug')
    const { name } = await source.backup.create()
    const db = await opened(t, dir, withQuota(quotaOf(true)))
    await db.put('a', 'fine')
    await db.plugin(quota).limit(5)
    await assert.rejects(db.backup.restore({ name }), { code: 'PLUGIN_FAILED', message: /"quota".* "a"/ })
    assert.deepEqual([await db.get('a'), (await db.status()).sliceFailures], ['fine', { quota: 1 }])
  })

  test('names what it leaves out, in its result and in the log', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir, withQuota())
    await db.plugin(quota).limit(2)
    await db.indexes.create({ name: 'by-mail', prefix: 'users/', path: 'mail' })
    const { name } = await db.backup.create()
    const lines: string[] = []
    const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(line) })
    const without = await opened(t, dir, { log: { logger }, plugins: { query: false } })
    for (const dryRun of [true, false]) {
      const { leftOut = [] } = await without.backup.restore({ name, dryRun })
      assert.deepEqual(
        leftOut.map(({ plugin }) => plugin),
        ['quota', 'query'],
      )
      assert.match(
        leftOut[1]!.message,
        /indexes \("by-mail"\) are not in force: the plugin is off on this node/,
      )
    }
    assert.equal(lines.filter((line) => line.includes('has left out data of plugin')).length, 2)
    await db.indexes.drop({ name: 'by-mail' })
    await db.indexes.create({ name: 'by-mail', prefix: 'users/', path: 'email' })
    assert.match(
      (await db.backup.restore({ name })).leftOut![0]!.message,
      /"by-mail" is not restored.*another index/,
    )
  })

  test("keeps the keys that a slice derives from the users' keys in step with them", async (t) => {
    const more = { use: [counter], plugins: { counter: true } } as Config
    const db = await opened(t, await temporary(t), more)
    const { count } = db.plugin(counter)
    assert.equal(await count(), 0)
    for (const key of ['a/1', 'a/2', 'b/1']) await db.put(key, 1)
    const { name } = await db.backup.create()
    await db.put('a/3', 1)
    await db.put('b/2', 1)
    assert.equal(await count(), 5)
    await db.backup.restore({ name, prefix: 'a/' })
    assert.equal(await count(), 4)
    await db.backup.restore({ name })
    assert.equal(await count(), 3)
  })

  test('with data of a newer plugin is refused before anything changes, also as a dry run', async (t) => {
    const dir = await temporary(t)
    const withCounter = (version: number) =>
      opened(t, dir, { use: [counterOf(version)], plugins: { counter: true } } as Config)
    const newer = await withCounter(3)
    await newer.plugin(counter).count()
    await newer.put('a', 1)
    const { name } = await newer.backup.create()
    const older = await withCounter(2)
    await older.put('b', 1)
    const { revision } = await older.put('b', 2)
    const refused = {
      code: 'UNSUPPORTED',
      message: /plugin "counter": .* in version 3, .* supports versions up to 2/,
    }
    await assert.rejects(older.backup.restore({ name, dryRun: true }), refused)
    await assert.rejects(older.backup.restore({ name }), refused)
    assert.equal((await older.put('b', 3)).revision, revision + 1)
    await older.backup.restore({ name, prefix: 'a' })
    assert.equal(await older.get('a'), 1)
    const same = await withCounter(3)
    await same.backup.restore({ name })
    assert.equal(await same.plugin(counter).count(), 1)
  })

  test('creates the indexes of the backup, also in a cluster that never had one', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir)
    await db.indexes.create({ name: 'by-mail', prefix: 'users/', path: 'mail', unique: true })
    await db.indexes.create({ name: 'by-age', prefix: 'users/', path: 'age' })
    for (let i = 0; i < 100; i++) await db.put(`users/${i}`, { mail: `${i}@example.org`, age: i % 10 })
    const { name } = await db.backup.create()
    const other = await opened(t, dir)
    await other.backup.restore({ name })
    const names = (await other.indexes.list()).map((index) => index.name)
    assert.deepEqual(names.toSorted(), ['by-age', 'by-mail'])
    await assert.rejects(other.put('users/new', { mail: '7@example.org' }), { code: 'NOT_UNIQUE' })
    await other.put('users/new', { mail: 'new@example.org' })
  })

  test('is refused when it violates a unique index of the cluster; nothing changes', async (t) => {
    const dir = await temporary(t)
    const db = await opened(t, dir)
    await db.put('users/1', { mail: 'same' })
    await db.put('users/2', { mail: 'same' })
    const { name } = await db.backup.create()
    const other = await opened(t, dir)
    await other.indexes.create({ name: 'by-mail', prefix: 'users/', path: 'mail', unique: true })
    await other.put('users/3', { mail: 'other' })
    await assert.rejects(other.backup.restore({ name }), { code: 'NOT_UNIQUE', message: /users\/2/ })
    assert.deepEqual(await other.get('users/3'), { mail: 'other' })
    assert.equal(await other.get('users/1'), undefined)
  })
})

/** Has a key of its own for each of the users' keys. */
const mirror = definePlugin({
  name: 'mirror',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    apply: (space: SliceSpace) => Array.from(space.scan(), ({ key }) => key),
    change(space: Omit<SliceSpace, 'scan'>, { key, value }: SliceChange) {
      if (value === undefined) space.delete(key)
      else space.put(key, true)
      return undefined
    },
  },
  setup: ({ slice }) => ({ keys: () => slice.propose('keys' as never) }),
})

test('a node starts from a snapshot that follows the restore of a prefix in which another key has expired', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const config = {
    use: [counter, mirror],
    plugins: { backup: { dir: `${dir}/backups` }, query: true, counter: true, mirror: true },
  }
  const db = await fileNode(t, dir, config)
  await db.plugin(counter).count()
  await db.plugin(mirror).keys()
  await db.indexes.create({ name: 'by-mail', prefix: 'users/', path: 'mail', unique: true })
  await db.put('users/members/ada', { mail: 'ada@example.org' })
  const { name } = await db.backup.create()
  await db.delete('users/members/ada')
  await db.put('users/guests/ada', { mail: 'ada@example.org' }, { ttl: 1 })
  // No timer runs, so the guest is still stored when the restore needs her address.
  clock.nowMs += 1500
  await db.backup.restore({ name, prefix: 'users/members/' })
  await db.cluster.snapshot()
  const later = await db.backup.create()
  await db.close()

  const restarted = await fileNode(t, dir, config)
  assert.deepEqual(await restarted.get('users/members/ada'), { mail: 'ada@example.org' })
  assert.equal(await restarted.plugin(counter).count(), 1)
  assert.deepEqual(await restarted.plugin(mirror).keys(), ['users/members/ada'])
  await restarted.put('users/members/bob', { mail: 'bob@example.org' })
  assert.equal(await restarted.plugin(counter).count(), 2)
  await restarted.backup.restore({ name: later.name })
  assert.equal(await restarted.plugin(counter).count(), 1)
})
