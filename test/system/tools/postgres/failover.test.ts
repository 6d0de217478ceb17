// Two statements of a process that reach two servers. `npm run chaos -- postgres` tries every boundary between statements.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { decompress } from '../../../../runtime/postgres/snapshot-table.ts'
import { atEnd } from '../../../support/node.ts'
import { startPooledPair, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { type Boundary, runTrial } from '../../chaos/postgres/boundaries.ts'

const pair = await startPooledPair()
after(() => pair.close())

const inSnapshot = (statement: RegExp): Boundary => ({ step: 'snapshot', statement })
const LEASE = inSnapshot(/insert into S\.snapshots/)

async function node(t: TestContext, name: string, url: string, config: Config = {}): Promise<Concord> {
  const storage = { postgres: { url, name, pollMs: 10_000, timeoutMs: 60_000 } }
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    snapshot: { keepBytes: 0 },
    storage,
    ...config,
  })
  atEnd(t, () => db.close())
  return db
}

test('the log is not deleted on a server that lacks the snapshot', async () => {
  assert.ok(await runTrial(pair, { lagFrom: LEASE, failAt: inSnapshot(/delete from S\.log/) }))
})

test('a snapshot is not completed on a server that lacks its changes', async () => {
  const lagFrom = inSnapshot(/insert into S\.changes/)
  assert.ok(await runTrial(pair, { lagFrom, failAt: inSnapshot(/set state = 'complete'/) }))
})

test('a start begins again on a server that has only the beginning of the snapshot', async () => {
  const lagFrom = inSnapshot(/insert into S\.snapshot_parts/)
  assert.ok(await runTrial(pair, { lagFrom, failAt: { step: 'load', statement: /join S\.snapshot_parts/ } }))
})

test('a process that fell behind continues on a server that has not compacted the log', async () => {
  assert.ok(await runTrial(pair, { lagFrom: LEASE, failAt: { step: 'reload', statement: /as newest/ } }))
})

test('a process that fell behind does not load a snapshot of another history', async (t) => {
  await pair.addStandby()
  const [behind, writer] = [await node(t, 'forks', pair.gate.url), await node(t, 'forks', pair.primary.url)]
  await pair.freezeStandby()
  await pair.primary.configure({ synchronous_standby_names: null })
  await behind.put('lost', 1)
  await writer.put('lost', 2)
  await writer.cluster.snapshot()
  await writer.close()
  const replaceHistory = async (): Promise<void> => {
    await pair.failOver()
    const successor = await node(t, 'forks', pair.primary.url)
    for (let at = 0; at < 5; at++) await successor.put('new', at)
    await successor.cluster.snapshot()
  }
  let replaced: Promise<void> | undefined
  pair.gate.beforeStatement = (text) =>
    text.includes('as newest') ? (replaced ??= replaceHistory()) : replaced
  atEnd(t, async () => (pair.gate.beforeStatement = undefined))
  await assert.rejects(behind.get('lost'), { code: 'NOT_READY', message: /the database has lost/ })
  assert.deepEqual(await behind.getMany(['lost', 'new']), [undefined, 4])
})

test('compacted history is erased again on the next server, and later changes stay', async (t) => {
  await pair.addStandby()
  const join = (): Promise<Concord> => node(t, 'erased', pair.gate.url, { plugins: { 'event-stream': true } })
  const db = await join()
  await db.put('password', 'hunter2')
  const { revision } = await db.put('password', 'see the vault')
  await db.put('kept', 'later')
  await db.cluster.snapshot()
  let lag: Promise<void> | undefined
  let failover: Promise<void> | undefined
  pair.gate.beforeStatement = (text) => {
    if (text.startsWith('update "concord".changes')) return (lag ??= pair.freezeStandby())
    return lag && text.startsWith('delete from "concord".changes') ? (failover ??= pair.failOver()) : failover
  }
  atEnd(t, async () => (pair.gate.beforeStatement = undefined))
  await db.compactHistory({ revision })
  await until('the failover has begun', () => failover !== undefined)
  await db.get('kept')
  await until('the table has lost the value', async () => {
    const rows = await pair.primary.query<{ data: Buffer }>('select data from concord.changes')
    const blocks = await Promise.all(rows.map(({ data }) => decompress(data, 'a block')))
    return !blocks.some((bytes) => bytes.includes('hunter2'))
  })
  const { changes } = await (await join()).history({ key: 'kept' })
  assert.deepEqual(
    changes.map(({ value }) => value),
    ['later'],
  )
})

test('a process is not removed from the list after it has sent another heartbeat', async (t) => {
  await node(t, 'list', pair.primary.url)
  await pair.primary.query(`insert into concord.processes
    select id, unnest(array['back', 'gone']), 0, 0, 0, '' from concord.stores where name = 'list'`)
  pair.gate.beforeStatement = async (text) => {
    if (text.startsWith('delete from "concord".processes'))
      await pair.primary.query(`update concord.processes set seen_ms = concord.now_ms() where id = 'back'`)
  }
  atEnd(t, async () => (pair.gate.beforeStatement = undefined))
  await node(t, 'list', pair.gate.url)
  const listed = await pair.primary.query(`select id from concord.processes where id in ('back', 'gone')`)
  assert.deepEqual(listed, [{ id: 'back' }])
})

test('a read-only server serves default reads, also behind a pooler and after a restart', async (t) => {
  const { primary, address, gate } = pair
  const nodes = [await node(t, 'full', address.url), await node(t, 'full', gate.url)]
  const writer = await node(t, 'full', primary.url)
  await writer.put('k', 1)
  await primary.configure({ default_transaction_read_only: 'on' })
  atEnd(t, () => primary.configure({ default_transaction_read_only: null }))
  for (const db of nodes) assert.equal(await db.get('k'), 1)
  await assert.rejects(writer.put('refused', 1, { timeoutMs: 200 }), { code: /^(?:TIMEOUT|NO_LEADER)$/ })

  await primary.stop()
  await primary.start()
  for (const db of nodes) assert.equal(await db.get('k'), 1)

  await primary.configure({ default_transaction_read_only: null })
  await writer.put('k', 2)
  for (const db of nodes) assert.equal(await db.get('k'), 2)
})

test('a read-only server hides expired keys, and after its restart serves a process that is behind', async (t) => {
  const { primary: server } = pair
  // Standbys could lack the entries that a restarted server has.
  await server.configure({ synchronous_standby_names: null })
  const address = await startProxy(server)
  atEnd(t, () => address.close())
  const config = { plugins: { coordination: true } }
  const [writer, behind, closing] = [
    await node(t, 'due', server.url, config),
    await node(t, 'due', address.url, config),
    await node(t, 'due', server.url, { ...config, shutdownMs: 600_000 }),
  ]
  await writer.put('sessions/ada', 1)
  address.refuse()
  await writer.put('sessions/bob', 2, { ttl: 3600 })
  await writer.put('sessions/eve', 3)
  await server.configure({ default_transaction_read_only: 'on' })
  atEnd(t, () => server.configure({ default_transaction_read_only: null }))
  // Cluster time advances by the wall time since the last entry.
  await server.query(
    `begin read write;
    update concord.log set wall_ms = wall_ms - 7200000 where store = (select id from concord.stores where name = 'due');
    commit`,
  )
  const assertServes = async (db: Concord): Promise<void> => {
    assert.equal(await db.get('sessions/bob'), undefined)
    const keys: string[] = []
    for await (const { key } of db.entries({ prefix: 'sessions/' })) keys.push(key)
    assert.deepEqual(keys, ['sessions/ada', 'sessions/eve'])
    assert.deepEqual(await db.locks.list(), [])
  }
  await assertServes(writer)
  // The deletion of the key cannot succeed, and no caller waits for it.
  await closing.get('sessions/bob')
  let isClosed = false
  void closing.close().then(() => (isClosed = true))
  await until('close() has not waited for the deletion', () => isClosed, 20_000)
  await server.stop()
  await server.start()
  address.restore()
  for (const db of [writer, behind]) await assertServes(db)

  await server.configure({ default_transaction_read_only: null })
  await behind.put('other', 1)
  await until('the key is deleted', async () => (await writer.status()).keys === 3)
  await assertServes(writer)
  await Promise.all([writer.close(), behind.close()])
})

test('reads on a read-only server share their connections, at a limited rate', async (t) => {
  const { primary } = pair
  const address = await startProxy(primary)
  atEnd(t, () => address.close())
  const db = await node(t, 'rate', address.url)
  await db.put('k', 1)
  // With 20 processes, each may connect every 200 ms: much less often than it could.
  await primary.query(`insert into concord.processes
    select id, 'other' || generate_series(1, 19), 0, 0, concord.now_ms(), '' from concord.stores where name = 'rate'`)
  await until('all are listed', async () => (await db.cluster.members()).length === 20)
  await primary.configure({ default_transaction_read_only: 'on' })
  atEnd(t, () => primary.configure({ default_transaction_read_only: null }))
  const [before, startedMs] = [address.accepted, performance.now()]
  for (let round = 0; round < 10; round++)
    assert.deepEqual(new Set(await Promise.all(Array.from({ length: 50 }, () => db.get('k')))), new Set([1]))
  const [opened, elapsedMs] = [address.accepted - before, performance.now() - startedMs]
  // A refused heartbeat, at most one a second, also ends its connection.
  assert.ok(opened <= 2 + elapsedMs / 200 + elapsedMs / 1000, `${opened} connections in ${elapsedMs} ms`)
  await until('the old connections are closed', () => address.connections <= 1)
  await db.close()
})

test('a token stays usable on a read-only server, and is refused once the new connections fail', async (t) => {
  await pair.addStandby()
  const { primary } = pair
  const address = await startProxy(primary)
  atEnd(t, () => address.close())
  const token = `sk_concord_${'r'.repeat(32)}`
  const storage = { postgres: { url: address.url, name: 'contact' } }
  const db = await node(t, 'contact', address.url, { storage, plugins: { auth: { bootstrapToken: token } } })
  // After a stall of this process, a read waits for the database until its deadline.
  const outcome = (): Promise<unknown> =>
    db
      .get('k', { token, consistency: 'eventual', timeoutMs: 1000 })
      .catch((error: { code: string }) => error.code)
  await until('the token is accepted', () => db.put('k', 1, { token }).catch(() => undefined))
  await primary.configure({ default_transaction_read_only: 'on' })
  atEnd(t, () => primary.configure({ default_transaction_read_only: null }))
  // These take longer than the contact from before lasts.
  const before = address.accepted
  await until('idle polls have reconnected', () => address.accepted >= before + 6)
  await until('the token is still accepted', async () => (await outcome()) === 1)
  address.retarget(pair.standby)
  await until('the token is refused', async () => (await outcome()) === 'NOT_READY')
  await db.close()
})

// The last test: it leaves two servers that do not replicate.
test('no default read is stale after a switchover that leaves the old connections open', async (t) => {
  await pair.addStandby()
  const { primary: old, standby: next } = pair
  const address = await startProxy(old)
  atEnd(t, () => address.close())
  const join = (): Promise<Concord> => node(t, 'switch', address.url)
  // `waiting` has seen the server read-only when the address moves, and `idle` has not.
  const [busy, waiting, idle] = [await join(), await join(), await join()]
  let acknowledged = 0
  await busy.put('k', acknowledged)
  const assertCurrent = async (db: Concord): Promise<void> => {
    const least = acknowledged
    const found = (await db.get<number>('k'))!
    assert.ok(found >= least, `found ${found} after ${least} was acknowledged`)
  }
  const ended = new AbortController()
  const reading = (async () => {
    while (!ended.signal.aborted) await assertCurrent(busy)
  })()
  reading.catch(() => undefined)
  atEnd(t, async () => ended.abort())

  await old.configure({ default_transaction_read_only: 'on' })
  await next.promote()
  const writer = await node(t, 'switch', next.url)
  await assertCurrent(waiting)
  address.retarget(next)
  for (const value of [1, 2, 3]) {
    await writer.put('k', value)
    acknowledged = value
    await Promise.all([busy, waiting, idle].map(assertCurrent))
  }
  ended.abort()
  await reading
  await idle.put('k', ++acknowledged)
  await assertCurrent(busy)

  // An outdated address, as from a cache of DNS, does not stop a process that knows the new primary.
  address.retarget(old)
  address.reset()
  await until('the read is refused for its reason', async () => {
    const outcome = await busy.get('k', { timeoutMs: 100 }).catch((error: Error) => error)
    assert.equal((outcome as { code?: string }).code, 'NO_LEADER', `found ${String(outcome)}`)
    return /read-only and lacks entry/.test((outcome as Error).message)
  })
  address.retarget(next)
  await assertCurrent(busy)
})
