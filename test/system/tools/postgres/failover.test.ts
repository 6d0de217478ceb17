// Two statements of a process that reach two servers. `npm run chaos -- postgres` tries every boundary between statements.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { decompress } from '../../../../runtime/postgres/snapshot-table.ts'
import { atEnd } from '../../../support/node.ts'
import { startPooledPair } from '../../../support/postgres.ts'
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
  await assert.rejects(behind.get('lost'))
  assert.equal(((await behind.closed).error as { code?: string }).code, 'DIVERGED')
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

// The last test: it leaves two servers that do not replicate.
test('after a switchover, the old read-only primary answers no default read', async (t) => {
  await pair.addStandby()
  const { primary: old, standby: next, address } = pair
  const nodes = [await node(t, 'switch', address.url), await node(t, 'switch', pair.gate.url)]
  await nodes[0]!.put('k', 'old')
  await nodes[1]!.get('k')
  await old.configure({ default_transaction_read_only: 'on' })
  await next.promote()
  await (await node(t, 'switch', next.url)).put('k', 'new')
  for (const db of nodes) {
    await until('the read is refused for its reason', async () => {
      const outcome = await db.get('k', { timeoutMs: 100 }).catch((error: Error) => error)
      assert.equal((outcome as { code?: string }).code, 'NO_LEADER', `found ${String(outcome)}`)
      return /read-only/.test((outcome as Error).message)
    })
    assert.equal(await db.get('k', { consistency: 'eventual' }), 'old')
  }
  // The old server keeps its connections. A process leaves it by itself; PgBouncer has to be told.
  address.retarget(next)
  assert.equal(await nodes[0]!.get('k'), 'new')
  address.reset()
  assert.equal(await nodes[1]!.get('k'), 'new')
})
