// The log on a real PostgreSQL server: order, outcomes of writes through lost connections, outages, expiry and promotions.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { type TestContext, after, test } from 'node:test'
import { promisify } from 'node:util'
import type { ConcordError } from '../../../../core/errors.ts'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())

/** For calls that cannot succeed, however long they wait. */
const BRIEFLY = { timeoutMs: 100 }

async function node(t: TestContext, name: string, url = server.url, config: Config = {}): Promise<Concord> {
  const storage = { postgres: { url, name, onLostHistory: 'stop' } } as const
  const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, ...config })
  atEnd(t, () => db.close())
  return db
}

/** Two nodes of one store; `db` is behind the proxy. */
async function behindProxy(t: TestContext, name: string, config?: Config) {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const [db, other] = await Promise.all([node(t, name, proxy.url, config), node(t, name)])
  const heal = (): void => {
    proxy.restore()
    proxy.reset()
  }
  return { proxy, db, other, heal }
}

async function assertSameState(a: Concord, b: Concord): Promise<void> {
  await Promise.all([a.ready(), b.ready()])
  assert.deepEqual((await a.status()).stateHash, (await b.status()).stateHash)
}

/** A value whose entry `intercept` catches. */
const MARKED = 'x'.repeat(10_000)

/** Makes the server run `action` before it inserts an entry with `MARKED`. */
async function intercept(t: TestContext, action: string): Promise<void> {
  await server.query(`
    create function concord.intercept() returns trigger language plpgsql as $$ begin ${action}; return new; end $$;
    create trigger intercept before insert on concord.log for each row
      when (length(new.data) > ${MARKED.length}) execute function concord.intercept()`)
  atEnd(t, () => server.query('drop function concord.intercept cascade'))
}

/** Holds the append of an entry with `MARKED` in the server, before its commit. */
async function gate(t: TestContext) {
  await server.query('create table concord.gate as select 1; grant select on concord.gate to public')
  atEnd(t, () => server.query('drop table concord.gate'))
  await intercept(t, 'while exists (select from concord.gate) loop perform pg_sleep(0.005); end loop')
  const sleeping = "select from pg_stat_activity where wait_event = 'PgSleep'"
  const release = (): Promise<unknown> => server.query('delete from concord.gate')
  atEnd(t, release)
  return {
    reached: () => until('the append is held', async () => (await server.query(sleeping)).length > 0),
    release,
  }
}

test('concurrent writes of three nodes share entries, get one order, and are seen by the next read anywhere', async (t) => {
  const nodes = await Promise.all([node(t, 'order'), node(t, 'order'), node(t, 'order')])
  const counts = await Promise.all(Array.from({ length: 900 }, (_, at) => nodes[at % 3]!.increment('n')))
  assert.equal(new Set(counts.map((count) => JSON.stringify(count))).size, 900)
  assert.equal(await nodes[0].get('n'), 900)
  assert.ok((await nodes[0].status()).lastIndex < 20)
  for (let at = 0; at < 30; at++) {
    await nodes[at % 3]!.put('k', at)
    assert.equal(await nodes[(at + 1) % 3]!.get('k'), at)
  }
  await until('an idle node has the last write', () => nodes[1].local.get('k') === 29)
  await assertSameState(nodes[0], await node(t, 'order'))
})

test('a write whose answer is lost is applied once, and its caller gets the result', async (t) => {
  const { proxy, db, other, heal } = await behindProxy(t, 'lost-answer')
  const { reached, release } = await gate(t)
  const written = db.put('k', MARKED)
  await reached()
  proxy.blackhole('replies')
  await release()
  await until('the write is in the log', () => other.get('k'))
  const { revision } = await other.put('k', 'later')
  heal()
  assert.equal((await written).revision, revision - 1)
  assert.equal(await db.get('k'), 'later')
  await assertSameState(db, other)
})

test('a write that is sent again while its first attempt still runs is applied once', async (t) => {
  const { proxy, db, other } = await behindProxy(t, 'two-attempts')
  const { reached, release } = await gate(t)
  const before = await db.put('k', 0)
  const written = db.put('k', MARKED)
  await reached()
  proxy.reset()
  const waiting = "select from pg_locks where locktype = 'advisory' and not granted"
  await until('the second attempt waits', async () => (await server.query(waiting)).length > 0)
  await release()
  assert.equal((await written).revision, before.revision + 1)
  assert.equal((await other.put('k', 1)).revision, before.revision + 2)
})

test('a write whose wait for the standby was ended is visible, but is acknowledged only after another wait', async (t) => {
  const [db, other] = await Promise.all([node(t, 'standby'), node(t, 'standby')])
  await server.configure({ synchronous_standby_names: 'absent' })
  atEnd(t, () => server.configure({ synchronous_standby_names: null }))
  // The checkpointer tells the sessions that they have to wait.
  await server.query('checkpoint')
  const waiting = "from pg_stat_activity where wait_event = 'SyncRep'"
  const isWaiting = async (): Promise<boolean> => (await server.query(`select ${waiting}`)).length > 0
  let isSettled = false
  const written = db.increment('n').finally(() => (isSettled = true))
  await until('the commit waits', isWaiting)
  await server.query(`select pg_terminate_backend(pid) ${waiting}`)
  await until('the commit is visible', () => other.get('n'))
  await until('the write waits again', async () => isSettled || isWaiting())
  assert.equal(isSettled, false)
  await server.configure({ synchronous_standby_names: null })
  await written
  assert.equal(await db.get('n'), 1)
})

test('a snapshot and its compaction wait for no standby', async (t) => {
  const config = { snapshot: { keepBytes: 0 }, plugins: { 'event-stream': true } } as const
  const db = await node(t, 'no-standby', server.url, config)
  await db.put('k', 1)
  await db.cluster.snapshot()
  // A process on PostgreSQL has no vote to hand over, and goes on writing.
  assert.deepEqual(await db.cluster.leave(), { member: (await db.status()).node.id })
  const { revision } = await db.put('k', 2)
  await server.configure({ synchronous_standby_names: 'absent' })
  atEnd(t, () => server.configure({ synchronous_standby_names: null }))
  await server.query('checkpoint')
  assert.equal((await db.cluster.snapshot()).revision, revision)
  assert.deepEqual(await server.query("select from pg_stat_activity where wait_event = 'SyncRep'"), [])
  await server.configure({ synchronous_standby_names: null })
})

test('a write that has timed out cannot overtake a later one', async (t) => {
  const { proxy, db, other } = await behindProxy(t, 'overtaking')
  const { reached, release } = await gate(t)
  const abort = new AbortController()
  const given = assert.rejects(db.put('k', MARKED, { signal: abort.signal }), { outcome: 'unknown' })
  await reached()
  abort.abort()
  await given
  proxy.reset()
  const later = db.put('k', 'later')
  const waiting = "select from pg_locks where locktype = 'advisory' and not granted"
  await until('the second attempt waits', async () => (await server.query(waiting)).length > 0)
  await release()
  await later
  assert.equal(await other.get('k'), 'later')
  await assertSameState(db, other)
})

test('an entry that the server always refuses names the cause, and blocks neither reads nor later writes', async (t) => {
  const db = await node(t, 'refused')
  await intercept(t, "raise 'refused by a trigger'")
  const abort = new AbortController()
  const given = assert.rejects(db.put('refused', MARKED, { signal: abort.signal }), { outcome: 'unknown' })
  await until('the entry was refused', () => server.log().includes('refused by a trigger'))
  assert.equal(await db.get('refused'), undefined)
  await assert.rejects(db.put('behind', 1, BRIEFLY), { outcome: 'not-applied', message: /by a trigger/ })
  abort.abort()
  await given
  await db.put('later', 1)
  assert.deepEqual(await db.getMany(['refused', 'behind', 'later']), [undefined, undefined, 1])
})

test('in an outage calls are refused as not applied, local reads go on, and all resumes by itself', async (t) => {
  const { proxy, db, other, heal } = await behindProxy(t, 'outage', { limits: { queueBytes: 1024 * 1024 } })
  const leaders: (string | null)[] = []
  await db.put('k', 1)
  db.on('leader', ({ leader }) => leaders.push(leader))
  proxy.refuse()
  await until('the outage is noticed', async () => leaders.at(-1) === null)
  assert.equal((await db.status()).ready, false)
  const refusal = { code: 'NO_LEADER', outcome: 'not-applied', message: /database at 127\.0\.0\.1/ }
  await assert.rejects(db.put('refused', 1, BRIEFLY), refusal)
  await assert.rejects(db.get('k', BRIEFLY), refusal)
  await assert.rejects(db.ready(BRIEFLY), { ...refusal, code: 'NOT_READY' })
  assert.equal(db.local.get('k'), 1)
  assert.equal(await db.get('k', { consistency: 'eventual' }), 1)

  await other.put('k', 2)
  const read = db.get('k')
  const writes = Array.from({ length: 120 }, (_, at) => db.put(`waiting/${at}`, MARKED))
  const settled = Promise.allSettled(writes)
  await assert.rejects(writes.at(-1)!, { code: 'OVERLOADED' })
  heal()
  assert.equal(await read, 2)
  const accepted = (await settled).filter(({ status }) => status === 'fulfilled').length
  assert.ok(accepted > 100)
  assert.equal(await other.get('refused'), undefined)
  assert.equal((await other.status()).keys, 1 + accepted)
  assert.equal(leaders.at(-1), 'postgres')
})

test('a key expires without a read after the node that wrote it has closed', async (t) => {
  const writer = await node(t, 'expiry', server.url, { shutdownMs: 60_000 })
  const other = await node(t, 'expiry')
  const written = writer.put('k', 1, { ttl: 0.2 })
  await writer.close()
  const { revision } = await written
  await until('the key has expired', async () => (await other.status()).revision > revision)
  assert.equal((await other.status()).keys, 0)
})

test('a script that does not close its node ends after its last call', async () => {
  const script = `
    import { open } from ${JSON.stringify(import.meta.resolve('../../../../dist/runtime/index.js'))}
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60000, storage: { postgres: { url: process.argv[1], name: 'script' } } })
    await db.put('k', 'done')
    console.log(await db.get('k'))`
  const args = ['--input-type=module', '--eval', script, server.url]
  const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: 60_000 })
  assert.equal(stdout, 'done\n')
})

test('after the promotion of a stale standby, nodes that saw lost entries stop, and no revision is issued again', async (t) => {
  const standby = await server.standby()
  atEnd(t, () => standby.close())
  const { proxy, db, other } = await behindProxy(t, 'promotion')
  const kept = await db.put('kept', 1)
  const { lastIndex } = await db.status()
  const copied = `select from concord.log join concord.stores on store = id where name = 'promotion' and idx = ${lastIndex}`
  await until('the standby has the write', () =>
    standby.query(copied).then(
      ({ length }) => length > 0,
      () => false,
    ),
  )
  await standby.stopReplication()
  for (let at = 0; at < 5; at++) await db.put('lost', at)
  await standby.promote()

  const successor = await node(t, 'promotion', standby.url, { plugins: { 'event-stream': true } })
  assert.deepEqual(await successor.getMany(['kept', 'lost']), [1, undefined])
  const first = await successor.put('new', 0)
  assert.ok(first.revision > (await other.put('lost', 'on the old primary')).revision)
  const changesAfter = async (revision: number): Promise<string | undefined> => {
    for await (const { changes } of successor.watch({ after: revision }))
      if (changes.length > 0) return changes[0]!.key
    return undefined
  }
  assert.equal(await changesAfter(kept.revision), 'new')
  await assert.rejects(changesAfter(kept.revision + 3), { code: 'REVISION_UNKNOWN', message: /failover/ })
  // The new history grows longer than the lost one, so only the origins tell them apart.
  for (let at = 0; at < 10; at++) await successor.put('new', at)
  proxy.retarget(standby)
  proxy.reset()
  const { reason, error } = await db.closed
  assert.deepEqual([reason, (error as { code?: string }).code], ['failed', 'DIVERGED'])
  const { details, message } = error as ConcordError
  assert.equal(details!['reason'], 'history-lost')
  assert.equal(details!['keptRevision'], kept.revision)
  assert.match(
    message,
    new RegExp(`lost \\d+ entries .* revisions ${kept.revision + 1} to \\d+, written from 20`),
  )
  await assertSameState(successor, await node(t, 'promotion', standby.url))
})
