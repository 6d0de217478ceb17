// What holds after the promotion of an asynchronous standby that lacks the latest writes.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type ConcordError, type Config, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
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

async function firstChange(db: Concord, revision: number): Promise<string | undefined> {
  for await (const { changes } of db.watch({ after: revision }))
    if (changes.length > 0) return changes[0]!.key
  return undefined
}

test('revisions continue above a lost jump, and no process resumes a watch at a lost one', async (t) => {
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
