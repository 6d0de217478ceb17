/** A fleet on PostgreSQL turns a plugin on, rolls that back, and turns it on again. */
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type ConcordError, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { closeAndLeave } from './brief-waits.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

const LIMIT = { limit: 5, window: 600 }

async function start(t: TestContext, name: string, coordination: boolean): Promise<Concord> {
  const db = await open({
    storage: { postgres: { url: server.url, name, pollMs: 20 } },
    plugins: { coordination },
    log: { level: 'silent' },
    timeoutMs: 60_000,
  })
  atEnd(t, () => db.close())
  return db
}

test('no request fails while a plugin is turned on, rolled back, and turned on again', async (t) => {
  const failures: unknown[] = []
  let counted = 0

  /** Starts a process that writes and reads until it is stopped. */
  async function serve(coordination: boolean) {
    const db = await start(t, 'deploys', coordination)
    const stopping = new AbortController()
    let requests = 0
    const load = async (): Promise<void> => {
      for (; !stopping.signal.aborted; requests++) {
        await db.increment('count')
        const atLeast = ++counted
        assert.ok((await db.get<number>('count'))! >= atLeast)
      }
    }
    const loads = [load(), load()].map((running) => running.catch((error) => failures.push(error)))
    await until('it serves', () => requests >= 4 || failures.length > 0)
    async function stop(): Promise<void> {
      if (stopping.signal.aborted) return
      stopping.abort()
      await Promise.all(loads)
      await closeAndLeave(server, db)
    }
    atEnd(t, stop)
    return { db, stop }
  }

  const fleet = [await serve(false), await serve(false), await serve(false)]
  async function deploy(coordination: boolean): Promise<void> {
    for (const [at, previous] of fleet.entries()) {
      fleet[at] = await serve(coordination)
      await previous.stop()
    }
  }
  await deploy(true)
  // A process that starts when all others have the plugin activates its slice.
  await closeAndLeave(server, await start(t, 'deploys', true))
  await deploy(false)
  await fleet[0]!.db.cluster.snapshot()
  await deploy(true)
  for (const [at, { db }] of fleet.entries()) assert.equal((await db.limit('k', LIMIT)).used, at + 1)
  await assert.rejects(start(t, 'deploys', false), { code: 'SLICE_MISSING' })

  await Promise.all(fleet.map(({ stop }) => stop()))
  assert.deepEqual(failures, [])
  assert.equal(await (await start(t, 'deploys', true)).get('count'), counted)
})

test('a process without the plugin that starts during its first use either prevents it, or does not open', async (t) => {
  for (let round = 0; round < 8; round++) {
    const db = await start(t, `race${round}`, true)
    const opening = start(t, `race${round}`, false).catch((error: ConcordError) => error)
    if (round === 7) await opening
    for (let reads = 0; reads < round * 6; reads++) await db.get('k')
    const limited = await db.limit('k', LIMIT).catch((error: ConcordError) => error)
    const other = await opening
    const refusals = [limited, other].filter((outcome) => outcome instanceof Error)
    assert.deepEqual(
      refusals.map(({ code }) => code),
      ['SLICE_MISSING'],
      refusals.join('; '),
    )
    if (!(other instanceof Error)) {
      await other.put('k', 1)
      await closeAndLeave(server, other)
      assert.equal((await db.limit('k', LIMIT)).used, 1)
    }
    await db.close()
  }
})

test('a process announces the first use of a plugin, so that one without it waits for the outcome', async (t) => {
  const db = await start(t, 'announced', true)
  await server.query(`
    create table reports (report text);
    create function keep_report() returns trigger language plpgsql security definer as
      'begin insert into public.reports values (new.report); return new; end';
    create trigger keep_report after insert or update on concord.processes for each row execute function keep_report()`)
  await db.limit('k', LIMIT)
  const rows = await server.query<{ report: string }>('select report from reports')
  const announced = rows.flatMap(({ report }) => (JSON.parse(report) as { announced: object[] }).announced)
  assert.deepEqual(announced[0], { kind: 'slice', name: 'coordination', version: 1, isFirstUse: true })
})

test('coordination has the settings that earlier versions write, and a process without it accepts them', async (t) => {
  await (await start(t, 'earlier', true)).close()
  const rows = await server.query<{ data: Buffer }>(
    `select data from concord.log where store = (select id from concord.stores where name = 'earlier')`,
  )
  assert.ok(rows.some(({ data }) => data.includes('coordination\x01\x02{}')))
  await (await start(t, 'earlier', false)).put('k', 1)
})
