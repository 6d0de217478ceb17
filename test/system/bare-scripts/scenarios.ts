/**
 * What the bare scripts do. Each scenario makes its call wait where it can, and asserts the effect. Whatever ends the wait comes
 * from `later`, so only the call itself can keep the process alive.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Config, Store } from '../../../runtime/index.ts'

export interface Scenario {
  readonly plugins: readonly string[]
  readonly run: (db: Store) => Promise<void>
}

type Runs = Readonly<Record<string, Scenario['run']>>

/** Enough keys for several pages, and for the pauses of long loops. */
const KEYS = 5000
const YEARLY = '0 0 1 1 *'
const LIMIT = { limit: 10, window: 3600 }

export const configOf = (dir: string, { plugins }: Scenario): Config => ({
  storage: { dir: join(dir, 'data') },
  log: { level: 'silent' },
  timeoutMs: 60_000,
  plugins: Object.fromEntries(
    plugins.map((name) => [
      name,
      name === 'backup' || name === 'audit-log' ? { dir: join(dir, name) } : true,
    ]),
  ),
})

/** Runs `act` after a pause that does not keep the process alive. */
const later = <R>(act: () => Promise<R>): Promise<R> => sleep(200, undefined, { ref: false }).then(act)

async function fill(db: Store): Promise<void> {
  for (let first = 0; first < KEYS; first += 500)
    await db.putMany(Array.from({ length: 500 }, (_, at) => ({ key: `k/${first + at}`, value: first + at })))
}

/** Reads the stream up to the first record that has `text` in its JSON. */
async function readUntil(stream: AsyncIterable<unknown>, text: string): Promise<void> {
  for await (const record of stream) if (JSON.stringify(record).includes(text)) return
  assert.fail(`the stream has ended without ${text}`)
}

/** The streams behind `db.subscribe` have no public types. */
async function readMessage(db: Store, name: 'subscribe' | 'receive', input: object): Promise<void> {
  const { pubsub } = db as unknown as {
    pubsub: Record<typeof name, (input: object) => AsyncIterable<unknown>>
  }
  void later(() => db.publish('news', 'hello'))
  await readUntil(pubsub[name](input), 'news')
}

async function filledCache(db: Store): Promise<ReturnType<Store['cache']>> {
  const cache = db.cache('pages')
  await cache.set('a', 1, { tags: ['odd'] })
  await cache.set('b', 2)
  return cache
}

const ofStore: Runs = {
  async entries(db) {
    await fill(db)
    assert.equal((await db.entries({ prefix: 'k/' }).toArray()).length, KEYS)
  },
  async txn(db) {
    const add = (): Promise<unknown> =>
      db.txn(async (tx) => tx.put('n', ((await tx.get<number>('n')) ?? 0) + 1))
    await Promise.all([add(), add(), add()])
    assert.equal(await db.get('n'), 3)
  },
}

const ofAuditLog: Runs = {
  async 'audit.query'(db) {
    await db.audit.log({ operation: 'audited' })
    await readUntil(db.audit.query(), 'audited')
  },
  async 'audit.export'(db) {
    await db.audit.log({ operation: 'audited' })
    await readUntil(db.audit.export(), 'audited')
  },
}

const ofBackup: Runs = {
  async 'backup.download'(db) {
    await fill(db)
    const { name, sizeBytes } = await db.backup.create()
    let received = 0
    for await (const part of db.backup.download({ name })) received += part.length
    assert.equal(received, sizeBytes)
  },
  async 'backup.restore'(db) {
    await fill(db)
    const { name } = await db.backup.create()
    await db.delete('k/7')
    await db.backup.restore({ name })
    assert.equal(await db.get('k/7'), 7)
  },
}

const ofCache: Runs = {
  async 'cache.get'(db) {
    assert.equal(await (await filledCache(db)).get('b'), 2)
  },
  async 'cache.set'(db) {
    const cache = await filledCache(db)
    await cache.set('a', 3)
    assert.equal(await cache.get('a'), 3)
  },
  async 'cache.getOrSet'(db) {
    let loads = 0
    const read = (): Promise<number> => db.cache('pages').getOrSet('a', () => sleep(50, ++loads))
    assert.deepEqual(await Promise.all([read(), read()]), [1, 1])
  },
  async 'cache.lookup'(db) {
    assert.partialDeepStrictEqual(await (await filledCache(db)).lookup('b'), { value: 2 })
  },
  async 'cache.delete'(db) {
    const cache = await filledCache(db)
    await cache.delete('b')
    assert.deepEqual(await cache.keys(), ['a'])
  },
  async 'cache.invalidate'(db) {
    const cache = await filledCache(db)
    await cache.invalidate({ tags: ['odd'] })
    assert.deepEqual(await cache.keys(), ['b'])
  },
  async 'cache.clear'(db) {
    const cache = await filledCache(db)
    await cache.clear()
    assert.deepEqual(await cache.keys(), [])
  },
  async 'cache.keys'(db) {
    assert.deepEqual((await (await filledCache(db)).keys()).toSorted(), ['a', 'b'])
  },
}

const ofCoordination: Runs = {
  async 'locks.wait'(db) {
    const first = await db.lock('job')
    const { token } = await db.locks.enqueue({ name: 'job', id: 'b', ttl: 600 })
    void later(() => first.release())
    await readUntil(db.locks.wait({ keys: ['locks/job/b'], fencingTokens: [token] }), 'locks/job/b')
    assert.equal((await db.leader('job'))?.token, token)
  },
  async lock(db) {
    const first = await db.lock('job')
    void later(() => first.release())
    await db.lock('job', () => later(() => db.put('ran', true)))
    assert.equal(await db.get('ran'), true)
  },
  async 'lock that is never released'(db) {
    const { token } = await db.lock('job')
    // By then the holder has a stream in the background, which must let the process exit.
    await sleep(600)
    assert.equal((await db.leader('job'))?.token, token)
  },
  async elect(db) {
    const first = await db.lock('primary')
    const elected = Promise.withResolvers<void>()
    const candidacy = await db.elect('primary', { value: 'next', onLeader: () => elected.resolve() })
    void later(() => first.release())
    await elected.promise
    assert.equal((await db.leader('primary'))?.value, 'next')
    await candidacy.close()
  },
  async leader(db) {
    const { token } = await db.lock('primary')
    assert.equal((await db.leader('primary'))?.token, token)
  },
  async observeLeader(db) {
    const seen = Promise.withResolvers<number>()
    const observer = await db.observeLeader('primary', {
      onChange: ({ leader }) => leader && seen.resolve(leader.token),
    })
    const { token } = await later(() => db.lock('primary'))
    assert.equal(await seen.promise, token)
    await observer.close()
  },
  async register(db) {
    await db.register('api', { address: 'a:1' })
    assert.equal((await db.entries({ prefix: 'services/api/' }).toArray()).length, 1)
  },
  async services(db) {
    const instances = await db.services('api')
    void later(() => db.register('api', { address: 'a:1' }))
    await new Promise((resolve) => instances.on('change', resolve))
    assert.equal([...instances.values()][0]?.address, 'a:1')
    await instances.close()
  },
  async limit(db) {
    const results = await Promise.all(
      Array.from({ length: 12 }, () => db.limit('user', { ...LIMIT, reserve: 2 })),
    )
    assert.equal(results.filter(({ ok }) => ok).length, LIMIT.limit)
  },
  async resetLimit(db) {
    await db.limit('user', LIMIT)
    await db.resetLimit('user')
    assert.equal((await db.limit('user', LIMIT)).used, 1)
  },
  async 'limits.add'(db) {
    await db.limits.add({ key: 'user', by: 2, ttl: 3600 })
    assert.equal((await db.limits.add({ key: 'user', by: 3, ttl: 3600 })).count, 5)
  },
  async schedule(db) {
    const ran = Promise.withResolvers<number>()
    const schedule = await db.schedule('report', YEARLY, ({ plannedAt }) => ran.resolve(plannedAt.getTime()))
    const { plannedMs } = await later(() => db.schedules.run({ name: 'report' }))
    assert.equal(await ran.promise, plannedMs)
    await schedule.close()
  },
  async 'schedules.runAndWait'(db) {
    const start = (): ReturnType<Store['schedule']> =>
      db.schedule('report', YEARLY, () => db.put('ran', true))
    await (await start()).close()
    const starting = later(start)
    await db.schedules.run({ name: 'report', wait: true })
    assert.equal(await db.get('ran'), true)
    await (await starting).close()
  },
}

const ofEventStream: Runs = {
  async watch(db) {
    void later(() => db.put('a', 'hello'))
    await readUntil(db.watch({ snapshot: true }), 'hello')
  },
  async 'watch that is no longer read'(db) {
    assert.equal((await db.watch({ snapshot: true, timeoutMs: 600_000 }).next()).value?.snapshot, 'begin')
  },
  async mirror(db) {
    await fill(db)
    const mirror = await db.mirror({ prefix: 'k/' })
    const { revision } = await later(() => db.put('k/new', 1))
    await mirror.reached(revision)
    assert.equal(mirror.size, KEYS + 1)
    await mirror.close()
  },
  async publish(db) {
    const { revision: after } = await db.put('a', 1)
    await db.publish('news', 'hello')
    const received = Promise.withResolvers()
    const subscription = await db.subscribe('news', received.resolve, { after })
    assert.equal(await received.promise, 'hello')
    await subscription.close()
  },
  async subscribe(db) {
    const received = Promise.withResolvers()
    const subscription = await db.subscribe('news', received.resolve)
    void later(() => db.publish('news', 'hello'))
    assert.equal(await received.promise, 'hello')
    await subscription.close()
  },
  'pubsub.subscribe': (db) => readMessage(db, 'subscribe', { channel: 'news' }),
  'pubsub.receive': (db) => readMessage(db, 'receive', { channels: ['news'], prefixes: [] }),
}

const ofQuery: Runs = {
  async query(db) {
    await fill(db)
    assert.equal((await db.query({ prefix: 'k/' }).toArray()).length, KEYS)
  },
}

const needing = (plugins: readonly string[], runs: Runs): [string, Scenario][] =>
  Object.entries(runs).map(([name, run]) => [name, { plugins, run }])

/** By the name of the method or operation. */
export const SCENARIOS: ReadonlyMap<string, Scenario> = new Map([
  ...needing([], ofStore),
  ...needing(['audit-log'], ofAuditLog),
  ...needing(['backup'], ofBackup),
  ...needing(['cache'], ofCache),
  ...needing(['coordination', 'event-stream'], ofCoordination),
  ...needing(['event-stream'], ofEventStream),
  ...needing(['query'], ofQuery),
])
