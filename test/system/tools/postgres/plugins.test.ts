// Every plugin on PostgreSQL: what one process does holds in the two others.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { type Config, type ConcordError, open, type Store } from '../../../../runtime/index.ts'
import {
  invalidationsOf,
  manyTags,
  page as pageWith,
  render,
  server,
  stateOf,
} from '../../../runtime/adapters/next-build.ts'
import { bans } from '../../../support/fixtures/operations/bans.ts'
import { until } from '../../../support/until.ts'
import { checkCache } from '../../contract/caches.ts'
import { changesOf, listOf } from '../../contract/reads.ts'
import { type Fleet, inTurn, routesToServer, startFleet, TOKEN } from './fleet.ts'

const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
const times = <T>(length: number, call: (n: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, n) => call(n)))

for (const route of routesToServer()) {
  describe(`three processes, ${route.name}`, () => {
    const endings: (() => Promise<unknown>)[] = []
    /** The bodies that the collector has received, as hex. */
    let spans = ''
    let fleet: Fleet
    let [a, b, c, any] = [] as unknown as [Store, Store, Store, Store]

    before(async () => {
      const dir = await mkdtemp(join(tmpdir(), 'concord-test-'))
      endings.push(() => rm(dir, { recursive: true, force: true }))
      const collector = createServer((request, response) => {
        request.on('data', (piece: Buffer) => (spans += piece.toString('hex')))
        request.once('end', () => response.end())
      })
      await once(collector.listen(0, '127.0.0.1'), 'listening')
      endings.push(async () => collector.close().closeAllConnections())
      const endpoint = `http://127.0.0.1:${(collector.address() as AddressInfo).port}`
      const configOf = (id: string): Config => ({
        storage: route.storage(),
        log: { level: 'silent' },
        timeoutMs: 60_000,
        pluginTimeoutMs: 60_000,
        plugins: {
          'audit-log': { dir: join(dir, `audit-${id}`), plainKeys: true },
          backup: { dir: join(dir, 'backups') },
          cache: true,
          compression: true,
          coordination: true,
          'event-stream': true,
          otel: { exporter: 'otlp', endpoint },
          prometheus: { listen: false },
          query: true,
        },
      })
      // Spans are exported soon after they end, not every five seconds.
      process.env['OTEL_BSP_SCHEDULE_DELAY'] = '100'
      fleet = await startFleet(configOf, (close) => endings.push(close))
      ;[{ db: a }, { db: b }, { db: c }] = fleet
      any = inTurn([a, b, c])
    })
    after(async () => {
      for (const end of endings.reverse()) await end()
    })

    test("a scan of a plugin's space has what another node has written", async (t) => {
      const storage = route.storage() as { postgres: { name: string } }
      const config = {
        storage: { postgres: { ...storage.postgres, name: `${storage.postgres.name}_bans` } },
        log: { level: 'silent' },
        timeoutMs: 60_000,
        use: [bans],
        plugins: { bans: true },
      } as Config
      const writer = await open(config)
      t.after(() => writer.close())
      const reader = await open(config)
      t.after(() => reader.close())
      for (let count = 1; count <= 20; count++) {
        await writer.bans.add({ user: `user${count}` })
        assert.equal((await reader.bans.list()).length, count)
      }
    })

    test('auth: a token works in every process at once, and in none after its revocation', async () => {
      const grants = [{ prefix: 'auth/', permissions: ['read', 'write'] }] as const
      const { id, token } = await a.tokens.create({ name: 'narrow', grants })
      for (const db of [b, c, a]) {
        await db.put('auth/k', 1, { token })
        await assert.rejects(db.put('other', 1, { token }), { code: 'FORBIDDEN' })
      }
      const watch = c.watch({ prefix: 'auth/', token })
      await watch.next()
      const ended = assert.rejects(listOf(watch), { code: 'UNAUTHORIZED' })
      await b.tokens.revoke({ id })
      await assert.rejects(a.get('auth/k', { token }), { code: 'UNAUTHORIZED' })
      await assert.rejects(c.put('auth/k', 2, { token }), { code: 'UNAUTHORIZED' })
      await ended
    })

    test('audit-log: each process records its own calls, in an intact chain', async () => {
      for (const { db } of fleet) await db.put('audited', 1)
      for (const { id, db } of fleet) {
        const entries = await listOf(db.audit.query({ key: 'audited' }))
        assert.deepEqual(
          entries.map(({ node, operation }) => [node, operation]),
          [[id, 'put']],
        )
        assert.equal((await db.audit.verify()).result, 'intact')
      }
    })

    test('compression: a value is stored compressed, and read whole everywhere', async () => {
      const value = 'a line that compresses well\n'.repeat(10_000)
      const bytesAt = async (db: Store): Promise<number> =>
        (await db.status({ consistency: 'strong' })).memory.usedBytes
      const earlier = await bytesAt(c)
      await b.put('compressed', value)
      assert.deepEqual(await times(3, () => any.get('compressed')), [value, value, value])
      assert.ok((await bytesAt(c)) - earlier < value.length / 10)
    })

    test('event-stream: all processes deliver the same changes, and an expiry once', async () => {
      const { revision: start } = await a.put('start', 1)
      const live = [a, b, c].map((db) => changesOf(db, { prefix: 'watched/', after: start }, 32))
      const puts = await times(30, (n) => any.put(`watched/${n}`, n))
      const short = await b.put('watched/short', 1, { ttl: 0.05 })
      const [first, ...others] = (await Promise.all(live)).map((changes) =>
        changes.map(({ revision, type, key }) => ({ revision, type, key })),
      )
      assert.deepEqual(others, [first, first])
      // The revisions may have gaps: auth records the use of tokens every 15 s.
      const written = puts.map(({ revision }, n) => ({ revision, type: 'put', key: `watched/${n}` }))
      const expiredAt = first!.at(-1)!.revision
      assert.deepEqual(first, [
        ...written.toSorted((x, y) => x.revision - y.revision),
        { revision: short.revision, type: 'put', key: 'watched/short' },
        { revision: expiredAt, type: 'expire', key: 'watched/short' },
      ])
      assert.ok(expiredAt > short.revision)
    })

    test('query: a unique index admits one of the concurrent writers', async () => {
      await a.indexes.create({ name: 'email', prefix: 'user/', path: 'email', unique: true })
      const results = await times(9, (n) =>
        any.put(`user/${n}`, { email: 'ada' }).then(
          () => 'ok',
          ({ code }: ConcordError) => code,
        ),
      )
      assert.deepEqual(results.toSorted(), [...Array<string>(8).fill('NOT_UNIQUE'), 'ok'])
      const counts = await times(3, () => any.count({ prefix: 'user/', where: { path: 'email', eq: 'ada' } }))
      assert.deepEqual(counts, [1, 1, 1])
    })

    test('cache: all processes have the same items', () => checkCache(a, b))

    test('cache: the tag history has the concurrent revalidations of all processes', async (t) => {
      const servers = [a, b, c].map((db) => server(t, () => db))
      await until('the page is stored', async () => {
        await render(servers[0]!(), '/a', pageWith('tag29'))
        return (await stateOf(servers[0]!(), '/a')) === 'fresh'
      })
      const tags = manyTags(30)
      await times(30, (n) => servers[n % 3]!().revalidateTag(tags[n]!, { expire: 3600 }))
      await until('their times are fixed', async () => {
        const askedMs = Date.now()
        const invalidations = await invalidationsOf(b, tags)
        return invalidations.filter(({ wallMs, isSoft }) => isSoft && wallMs < askedMs).length === 30
      })
      assert.notEqual(await stateOf(servers[0]!(), '/a'), 'fresh')
    })

    test('coordination: a lock protects a read and a write, and its tokens rise', async () => {
      const tokens: number[] = []
      await times(9, () =>
        any.lock('counter', { ttl: 600 }, async ({ token, guard }) => {
          tokens.push(token)
          await any.put('locked', ((await any.get<number>('locked')) ?? 0) + 1, { guard })
        }),
      )
      assert.equal(await any.get('locked'), 9)
      assert.deepEqual(
        tokens,
        [...new Set(tokens)].sort((x, y) => x - y),
      )
    })

    test('coordination: of many tries in all processes, as many as the permits get a ticket', async () => {
      const tries = await times(30, () =>
        any.lock('tried', { ttl: 600, permits: 2, waitMs: 0 }).then(
          () => 'held',
          (error: { code: string }) => error.code,
        ),
      )
      assert.deepEqual(tries.toSorted(), [...Array<string>(28).fill('LOCK_HELD'), 'held', 'held'])
      const [info] = await any.locks.list({ name: 'tried' })
      assert.deepEqual([info!.holders.length, info!.waiting], [2, 0])
    })

    test('coordination: the leadership passes to a candidate in another process', async () => {
      const leaders: string[] = []
      const candidate = (db: Store, value: string) =>
        db.elect('leader', { ttl: 600, value, onLeader: () => void leaders.push(value) })
      const first = await candidate(a, 'a')
      await until('the first leads', () => leaders.length === 1)
      const second = await candidate(b, 'b')
      assert.equal((await c.leader('leader'))?.value, 'a')
      await first.close()
      await until('the second leads', () => leaders.length === 2)
      assert.equal((await c.leader('leader'))?.value, 'b')
      await second.close()
    })

    test('coordination: a limit is exact over all processes', async () => {
      const results = await times(90, () => any.limit('shared', { limit: 20, window: 365 * 86_400 }))
      assert.equal(results.filter(({ ok }) => ok).length, 20)
    })

    test('coordination: reserves of all processes admit no more than the limit', async () => {
      for (const algorithm of ['fixed-window', 'sliding-window', 'token-bucket'] as const) {
        const rate = { limit: 200, window: 365 * 86_400, algorithm, reserve: 10 }
        const counts = await times(3, async (n) => {
          let count = 0
          while (count <= 200 && (await [a, b, c][n]!.limit('reserved', rate)).ok) count++
          return count
        })
        const sum = counts.reduce((all, count) => all + count)
        assert.ok(sum > 0 && sum <= 200, `${algorithm}: ${sum}`)
        assert.equal((await a.limit('reserved', { ...rate, cost: 0 })).used, 200)
      }
    })

    test('coordination: a block holds in all processes, until one of them resets its prefix', async () => {
      const options = { limit: 1, window: 3600, blockFor: 7200 }
      await a.limit('blocked/ada', options)
      await b.limit('blocked/ada', options)
      assert.ok((await c.limits.list({ prefix: 'blocked/' })).counters[0]!.blockedMs > 3_600_000)
      assert.deepEqual(await a.limits.resetPrefix({ prefix: 'blocked/' }), { count: 1 })
      assert.equal((await c.limit('blocked/ada', options)).ok, true)
    })

    test('http: every process serves reads and writes, and is ready', async () => {
      for (const [n, { url }] of fleet.entries()) {
        const body = JSON.stringify({ value: n })
        assert.ok((await fetch(`${url}/api/v1/kv/served`, { method: 'PUT', headers, body })).ok)
        const read = await fetch(`${fleet[(n + 1) % 3]!.url}/api/v1/kv/served`, { headers })
        assert.equal(((await read.json()) as { data: { value: unknown } }).data.value, n)
        assert.equal((await fetch(`${url}/readyz`)).status, 200)
      }
    })

    test('prometheus: every process reports the revision of a write by another', async () => {
      const { revision } = await a.put('measured', 1)
      for (const { url } of fleet) {
        await until('the revision is on the page', async () => {
          const page = await (await fetch(`${url}/metrics`, { headers })).text()
          return Number(/^concord_revision\S* (\S+)$/m.exec(page)![1]) >= revision
        })
      }
    })

    test('otel: every process continues the trace of a write', async () => {
      const traces = await times(3, async (n) => {
        const trace = `${n + 1}abc`.repeat(8)
        const traced = { ...headers, traceparent: `00-${trace}-${'1'.repeat(16)}-01` }
        await fetch(`${fleet[n]!.url}/api/v1/kv/traced`, {
          method: 'PUT',
          headers: traced,
          body: '{"value":1}',
        })
        return trace
      })
      await until('the spans are exported', () => traces.every((trace) => spans.includes(trace)))
    })

    test('backup: one process creates it, another restores it, and the third has the data', async () => {
      await a.put('restored', 'before')
      const { name } = await a.backup.create()
      await c.put('restored', 'after')
      assert.ok((await c.backup.verify({ name })).isValid)
      await b.backup.restore({ name })
      assert.equal(await c.get('restored'), 'before')
      await assert.rejects(a.put('user/new', { email: 'ada' }), { code: 'NOT_UNIQUE' })
    })

    test('all processes end with the same state', async () => {
      const states = await until('all are at the same index', async () => {
        const all = await times(3, () => any.status({ consistency: 'strong' }))
        return new Set(all.map(({ stateHash }) => stateHash.index)).size === 1 && all
      })
      assert.equal(new Set(states.map(({ stateHash }) => stateHash.hash)).size, 1)
      assert.deepEqual(
        states.flatMap(({ unsafe }) => unsafe),
        [],
      )
    })
  })
}
