// Pauses, waits and ends of runs around restarts, takeovers and `close()`.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { ConcordError, sleep } from '../../../engine/plugin.ts'
import { type Config, connect } from '../../../runtime/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { commands } from '../../support/cli/command.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { fleet, only, SECONDLY } from './schedule-fixture.ts'

const name = 'job'
const NIGHTLY = '0 3 1 1 *'
const plugins = { coordination: true }

test('a process that was cut off during a whole pause skips its times', async (t) => {
  const { cluster, leader, a, starts, note, info } = await fleet(t, 3)
  await a.db.schedule(name, SECONDLY, note, { onError() {} })
  await leader.db.schedules.pause({ name })
  cluster.partition([a.name])
  await cluster.advance(8000)
  await leader.db.schedules.resume({ name })
  cluster.heal()
  await cluster.until(() => starts.length > 0)
  assert.equal(starts[0], 9)
  assert.equal((await info()).counts.skipped, 8)
})

test('a resume that a wrong clock has dated does not prolong the pause', async (t) => {
  const { cluster, leader, starts, note, zeroMs } = await fleet(t)
  await leader.db.schedule(name, SECONDLY, note)
  const key = 'schedules/job/state'
  await leader.db.put(key, { ...(await leader.db.get<object>(key)), resumedMs: zeroMs + 86_400_000 })
  await cluster.advance(2000)
  assert.deepEqual(starts, [1, 2])
})

test('a wait outlasts the default deadline, and the leader', async (t) => {
  const { cluster, leader, a, b } = await fleet(t, 3)
  const finished = Promise.withResolvers<void>()
  await b.db.schedule(name, NIGHTLY, () => finished.promise, { ttl: 60 })
  const waiting = a.db.schedules.run({ name, wait: true })
  await cluster.advance(1000)
  await cluster.stop(leader.name)
  await cluster.advance(20_000)
  finished.resolve()
  assert.equal((await cluster.settle(waiting)).run?.outcome, 'ok')
})

for (const fault of ['refused', 'slow']) {
  test(`a wait ends in time although eventual reads are ${fault}`, async (t) => {
    const { cluster, leader, ctx } = await fleet(t, 3)
    const { db } = leader
    await db.schedule(name, NIGHTLY, () => {})
    const getEntry = db.getEntry.bind(db)
    let eventualReads = 0
    t.mock.method(db, 'getEntry', async (...[key, options]: Parameters<typeof getEntry>) => {
      if (options?.consistency === 'eventual') {
        eventualReads++
        if (fault === 'refused') throw new ConcordError('FORBIDDEN', 'this node does not know the token yet')
        await sleep(ctx.clock, 500)
      }
      return getEntry(key, options)
    })
    const { run } = await cluster.settle(db.schedules.run({ name, wait: true, timeoutMs: 300 }))
    assert.equal(run?.outcome, 'ok')
    assert.ok(eventualReads > 0)
  })
}

test('a wait outlasts outages of less than a minute each, and ends in a longer one', async (t) => {
  const { cluster, leader, a } = await fleet(t, 3)
  await (await leader.db.schedule(name, NIGHTLY, () => {})).close()
  let hasEnded = false
  const waiting = a.db.schedules.run({ name, wait: true, timeoutMs: 300_000 })
  void Promise.allSettled([waiting]).then(() => (hasEnded = true))
  for (const outage of ['first', 'second']) {
    cluster.heal()
    await cluster.advance(5000)
    cluster.partition([a.name])
    await cluster.advance(55_000)
    assert.equal(hasEnded, false, `the wait has ended in the ${outage} outage`)
  }
  await cluster.advance(30_000)
  assert.equal(hasEnded, true)
  await assert.rejects(waiting, {
    outcome: 'unknown',
    retryable: false,
    message: /the run has been requested/,
  })
})

test('a wait ends with a lost run, also if no process is left to record that', async (t) => {
  const { cluster, a, b } = await fleet(t, 3)
  const started = Promise.withResolvers<void>()
  const job = (): Promise<void> => (started.resolve(), new Promise(() => {}))
  await b.db.schedule(name, NIGHTLY, job, { ttl: 2, onError() {} })
  const waiting = a.db.schedules.run({ name, wait: true, timeoutMs: 20_000 })
  await cluster.settle(started.promise)
  cluster.crash(b.name)
  assert.equal((await cluster.settle(waiting)).run?.outcome, 'lost')
})

test('a method of another plugin does not get the calls of an operation with wait', async (t) => {
  const operations = { deploy: declared({ input: { wait: { type: 'boolean' } }, run: () => 'operation' }) }
  const sample = pluginOf(operations, 'sample', { methods: { deployAndWait: () => 'method' } })
  const db = await memoryNode(t, { use: [sample], plugins: { sample: true } } as Config)
  assert.equal(await call(db, 'deploy', { wait: true }), 'operation')
})

test('a wait outlasts the owner of a shared store', async (t) => {
  const dir = await temporary(t)
  const owner = await fileNode(t, dir, { shared: true, plugins })
  const db = await fileNode(t, dir, { shared: true, plugins })
  const [started, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  await db.schedule(name, NIGHTLY, () => (started.resolve(), finished.promise), { ttl: 60 })
  const waiting = db.schedules.run({ name, wait: true })
  await started.promise
  await owner.close()
  finished.resolve()
  assert.equal((await waiting).run?.outcome, 'ok')
})

test('a timeout, a signal and close() end a wait, which holds up no write', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins: { ...plugins, http: { port: 0 } } })
  await (await db.schedule(name, NIGHTLY, () => {})).close()
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  const waiting = { name, wait: true }
  const aborting = new AbortController()
  const ends = [
    assert.rejects(client.schedules.run({ ...waiting, signal: aborting.signal }), { name: 'AbortError' }),
    assert.rejects(client.schedules.run(waiting), { code: 'STOPPED', outcome: 'unknown' }),
  ]
  await until('the request', async () => (await db.schedules.list())[0]!.waiting === 1)
  await assert.rejects(client.schedules.run({ ...waiting, timeoutMs: 300 }), {
    code: 'TIMEOUT',
    message: /may still take place/,
    outcome: 'unknown',
  })
  const answer = await apiOf(db).call('POST', '/api/v1/schedules/run?timeout_ms=300', { body: waiting })
  assert.equal(answer.status, 504)
  await client.put('later', 1)
  aborting.abort()
  await ends[0]
  await client.close()
  await ends[1]
})

test('a wait over HTTP outlasts the default deadline', async (t) => {
  const db = await memoryNode(t, { timeoutMs: 500, plugins: { ...plugins, http: { port: 0 } } })
  await db.schedule(name, NIGHTLY, () => new Promise((resolve) => setTimeout(resolve, 1000)))
  const answer = await apiOf(db).call('POST', '/api/v1/schedules/run', { body: { name, wait: true } })
  assert.equal(answer.status, 200)
})

test('schedules run --wait exits with 1 for a failed run, and ends at --timeout', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins })
  let runs = 0
  const schedule = await db.schedule(name, NIGHTLY, () => assert.ok(runs++ > 0), { onError() {} })
  const concord = commands(t, dir)
  const exitCode = async (...flags: string[]) =>
    (await concord(['schedules', 'run', name, '--wait', '--data', join(dir, 'data'), ...flags])).code
  assert.deepEqual([await exitCode(), await exitCode()], [1, 0])
  await schedule.close()
  assert.equal(await exitCode('--timeout', '500ms'), 8)
})

test('a job that has returned before close() is ok', async (t) => {
  const { cluster, leader, ctx, info } = await fleet(t)
  const ran = Promise.withResolvers<void>()
  const schedule = await leader.db.schedule(name, SECONDLY, async () => {
    await sleep(ctx.clock, 10)
    ran.resolve()
  })
  await cluster.settle(ran.promise.then(() => schedule.close()))
  assert.deepEqual((await info()).counts, only({ ok: 1 }))
})
