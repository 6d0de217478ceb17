// What holds after the promotion of an asynchronous standby that lacks the latest writes.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type ConcordError, type Config, connect, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { rejection } from '../../../support/outcome.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const primary = await startPostgres()
after(() => primary.close())

/** A store on the primary, with a standby of its own and an address that can move to that. */
async function replicatedStore(t: TestContext, name: string, config: Config) {
  const [standby, address] = await Promise.all([primary.standby(), startProxy(primary)])
  atEnd(t, () => Promise.all([standby.close(), address.close()]))
  const join = async (url = address.url, onLostHistory: 'reload' | 'stop' = 'reload'): Promise<Concord> => {
    const storage = { postgres: { url, name, onLostHistory } }
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, ...config })
    atEnd(t, () => db.close())
    return db
  }
  const beginLoss = async (): Promise<void> => {
    const [sent] = await primary.query<{ lsn: string }>('select pg_current_wal_flush_lsn()::text as lsn')
    const replayed = 'select where pg_last_wal_replay_lsn() >= $1'
    await until('the standby has caught up', async () => (await standby.query(replayed, [sent!.lsn])).length)
    await standby.stopReplication()
  }
  const moveAddress = (): void => {
    address.retarget(standby)
    address.reset()
  }
  return { standby, join, beginLoss, moveAddress }
}

const restartOf = (db: Concord): Promise<unknown> => new Promise((resolve) => db.on('restart', resolve))

async function firstChange(db: Concord, revision: number): Promise<string | undefined> {
  for await (const { changes } of db.watch({ after: revision }))
    if (changes.length > 0) return changes[0]!.key
  return undefined
}

test('H100: revisions continue above a lost jump, and no process resumes a watch at a lost one', async (t) => {
  const store = await replicatedStore(t, 'jump', { plugins: { 'event-stream': true } })
  const witnesses = [await store.join(undefined, 'stop'), await store.join(undefined, 'stop')]
  const db = witnesses[0]!
  const kept = await db.put('kept', 1)
  await store.beginLoss()
  const lost = await db.put('lost', 1)
  // As a restart of the primary with a clock that is an hour ahead.
  await primary.query(`update concord.stores set created_ms = created_ms - 3600000 where name = 'jump';
    delete from concord.current_epoch`)
  const highest = await db.put('lost', 2)
  assert.ok(highest.revision > 3_600_000_000)
  await witnesses[1]!.get('lost')
  await store.standby.promote()
  const fresh = await store.join(store.standby.url)
  const early = await fresh.put('early', 1)
  assert.ok(early.revision > lost.revision && early.revision < highest.revision)

  store.moveAddress()
  for (const witness of witnesses) {
    const { details } = (await witness.closed).error as ConcordError
    assert.deepEqual(
      [details!['reason'], details!['keptRevision'], details!['revision']],
      ['history-lost', kept.revision, highest.revision],
    )
    await assert.rejects(witness.get('kept'), { code: 'STOPPED', message: /the database has lost 3 entries/ })
  }
  assert.ok((await fresh.put('late', 1)).revision > highest.revision)
  const raised = await store.standby.query('select from concord.epochs where epoch >= 3600')
  assert.equal(raised.length, 1)

  await fresh.cluster.snapshot()
  const fromSnapshot = await store.join(store.standby.url)
  for (const each of [fresh, fromSnapshot]) {
    for (const { revision } of [highest, lost])
      await assert.rejects(firstChange(each, revision), { code: 'REVISION_UNKNOWN' })
    assert.equal(await firstChange(each, kept.revision), 'early')
    assert.equal(await firstChange(each, early.revision), 'late')
  }
})

test('H101: locks from before the loss end, watches say why they end, and mirrors reload', async (t) => {
  const plugins = { coordination: true, http: { port: 0 } }
  const store = await replicatedStore(t, 'locks', { plugins })
  const [db, script] = [await store.join(), await store.join()]
  const client = await connect(db.plugin('http').url!, { timeoutMs: 60_000 })
  atEnd(t, () => client.close())
  await db.put('flags/kept', 1)
  const mirrors = [await db.mirror({ prefix: 'flags/' }), await client.mirror({ prefix: 'flags/' })]
  const released = await script.lock('report', { ttl: 3600 })
  const waiting = client.lock('report', { ttl: 3600 })
  await until('the client waits', async () => (await db.locks.list())[0]!.waiting)
  await db.put('locks/of/the-application', 'stays', { ttl: 3600 })

  await store.beginLoss()
  await released.release()
  await script.close()
  const promoted = await waiting
  const { revision } = await db.put('flags/lost', 1)
  await Promise.all(mirrors.map((mirror) => mirror.reached(revision, { timeoutMs: 60_000 })))
  const ends = [db, client].map((each) => rejection(firstChange(each as Concord, revision)))
  const restarted = restartOf(db)
  await store.standby.promote()
  store.moveAddress()
  await restarted

  for (const { guard } of [released, promoted])
    await assert.rejects(db.put('guarded', 1, { guard }), { code: 'GUARD_FAILED' })
  await until('the holder knows', () => promoted.signal.aborted)
  await promoted.release()
  await until('its ticket is gone', async () => (await db.locks.list())[0]!.waiting === 0)
  const [report] = await db.locks.list()
  assert.ok(report!.holders[0]!.ttl! <= 10, 'the released ticket blocks only briefly')
  assert.ok((await db.getEntry('locks/of/the-application'))!.ttl! > 10)

  for (const { code, details } of (await Promise.all(ends)) as ConcordError[])
    assert.deepEqual([code, details?.['reason']], ['STOPPED', 'history-lost'])
  const next = await db.put('flags/new', 1)
  for (const mirror of mirrors) {
    await mirror.reached(next.revision, { timeoutMs: 60_000 })
    assert.deepEqual([...mirror.keys()].sort(), ['flags/kept', 'flags/new'])
  }
})

test('a key without a TTL does not expire after a loss, even if it resembles a ticket', async (t) => {
  const store = await replicatedStore(t, 'permanent', { plugins: { coordination: true } })
  const db = await store.join()
  await db.put('locks/settings/exports', { permits: 3, team: 'billing' })
  const before = await db.getEntry('locks/settings/exports')
  const { guard } = await db.lock('report', { ttl: 3600 })

  await store.beginLoss()
  await db.put('lost', 1)
  const restarted = restartOf(db)
  await store.standby.promote()
  store.moveAddress()
  await restarted

  await until('the lock has ended', async () => {
    return (await db.getEntry(guard.key))?.createRevision !== guard.createRevision
  })
  assert.deepEqual(await db.getEntry('locks/settings/exports'), before)
})

test('locks from before the loss also end if limits.batch is low', async (t) => {
  const store = await replicatedStore(t, 'batch', { plugins: { coordination: true }, limits: { batch: 10 } })
  const db = await store.join()
  const locks = await Promise.all(Array.from({ length: 7 }, (_, n) => db.lock(`job-${n}`, { ttl: 3600 })))

  await store.beginLoss()
  await db.put('lost', 1)
  const restarted = restartOf(db)
  await store.standby.promote()
  store.moveAddress()
  await restarted

  for (const { guard } of locks) {
    await until('the lock has ended', async () => {
      return (await db.getEntry(guard.key))?.createRevision !== guard.createRevision
    })
    await assert.rejects(db.put('guarded', 1, { guard }), { code: 'GUARD_FAILED' })
  }
})

test('a schedule does not start a planned time again whose run the database has lost', async (t) => {
  const store = await replicatedStore(t, 'schedule', { plugins: { coordination: true } })
  const db = await store.join()
  const started: number[] = []
  const mayEnd = Promise.withResolvers<void>()
  atEnd(t, async () => mayEnd.resolve())
  await db.schedule('tick', '* * * * * *', ({ plannedAt }) => {
    started.push(plannedAt.getTime())
    return mayEnd.promise
  })
  const waitingMs = await until(
    'a planned time waits',
    async () => (await db.get<{ waiting: number[] }>('schedules/tick/state'))!.waiting[0],
  )
  await store.beginLoss()
  mayEnd.resolve()
  await until('that time has started', () => started.includes(waitingMs))
  const restarted = restartOf(db)
  await store.standby.promote()
  store.moveAddress()
  await restarted
  // The key of the first run is back, and would delay the next one.
  await db.delete('schedules/tick/run')
  const restartedMs = Date.now()
  await until('a later time has started', () => started.at(-1)! > restartedMs)
  assert.deepEqual(started, [...new Set(started)])
})

test('a process hands out no permit of a reserve whose write the database has lost', async (t) => {
  const store = await replicatedStore(t, 'reserve', { plugins: { coordination: true } })
  const [db, other] = [await store.join(), await store.join()]
  const rate = { limit: 1000, window: 3600, reserve: 20 }
  const usedAt = async (each: Concord): Promise<number> => (await each.limit('k', { ...rate, cost: 0 })).used
  await other.limit('k', { ...rate, cost: 100 })
  await store.beginLoss()
  let admitted = 100
  await until('the process holds permits', async () => {
    await db.limit('k', rate)
    admitted++
    return (await usedAt(other)) > admitted
  })
  const restarted = Promise.all([restartOf(db), restartOf(other)])
  await store.standby.promote()
  store.moveAddress()
  await restarted
  assert.equal(await usedAt(db), 100)
  // The count is now higher than the lost one, so it does not show the loss.
  await other.limit('k', { ...rate, cost: 899 })
  const later = [await db.limit('k', rate), await db.limit('k', rate)]
  assert.deepEqual(
    later.map(({ ok }) => ok),
    [true, false],
  )
})
