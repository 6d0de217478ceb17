// On PostgreSQL, too, what a new process replays depends on the data, not on the calls that have made it.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())

const RATE = { limit: 1_000_000, window: 3600 }

async function join(t: TestContext, schema: string): Promise<Concord> {
  const storage = { postgres: { url: server.url, schema, pollMs: 20 } }
  const db = await open({
    storage,
    plugins: { coordination: true },
    timeoutMs: 60_000,
    shutdownMs: 120_000,
    log: { level: 'silent' },
  })
  atEnd(t, () => db.close())
  return db
}

async function countCalls(db: Concord, calls: number): Promise<void> {
  for (let done = 0; done < calls; done += 500)
    await Promise.all(Array.from({ length: 500 }, (_, at) => db.limit(`user-${at % 50}`, RATE)))
}

test('many small commands make one snapshot due, which the other process counts from', async (t) => {
  const [writer, other] = [await join(t, 'running'), await join(t, 'running')]
  await countCalls(writer, 25_000)
  const indexes = () => Promise.all([writer, other].map(async (db) => (await db.status()).snapshotIndex))
  await until('both know of a snapshot', async () => !(await indexes()).includes(0))
  const [first, second] = await indexes()
  assert.equal(first, second)
})

test('a process that closes leaves the next one nothing to replay', async (t) => {
  const first = await join(t, 'closing')
  await countCalls(first, 5000)
  const { appliedIndex, snapshotIndex } = await first.status()
  assert.equal(snapshotIndex, 0)
  await first.close()
  const second = await join(t, 'closing')
  // The first process may have added a periodic entry before it closed.
  assert.ok((await second.status()).snapshotIndex >= appliedIndex)
  assert.equal((await second.limit('user-0', RATE)).used, 5000 / 50 + 1)
})
