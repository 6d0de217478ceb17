// `schedules.run` with `wait` reports the run of its own request, whatever other requests do meanwhile.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ScheduledRun } from '../../../plugins/coordination/index.ts'
import { fleet } from './schedule-fixture.ts'

const name = 'job'
const YEARLY = '0 3 1 1 *'
const retrying = { retries: 1, retryDelayMs: 2000, onError() {} }

for (const later of [31, 32]) {
  test(`a caller who misses the end of its run and ${later} later runs gets none of those`, async (t) => {
    const { cluster, leader, a } = await fleet(t, 3)
    const first = Promise.withResolvers<void>()
    let runs = 0
    await leader.db.schedule(name, YEARLY, () => runs++ === 0 && first.promise, { onError() {} })
    const waiting = a.db.schedules.run({ name, wait: true })
    await cluster.advance(1000)
    cluster.partition([a.name])
    first.reject(new Error('no paper'))
    for (let count = 0; count < later; count++) await leader.db.schedules.run({ name, wait: true })
    cluster.heal()
    if (later === 32) return assert.rejects(cluster.settle(waiting), { code: 'CONFLICT', outcome: 'unknown' })
    const { plannedMs, run } = await cluster.settle(waiting)
    assert.deepEqual([run?.plannedMs, run?.outcome, run?.error], [plannedMs, 'failed', 'no paper'])
  })
}

test('a caller waits for its retry, although a later request ends before it', async (t) => {
  const { cluster, leader } = await fleet(t)
  const first = Promise.withResolvers<void>()
  let runs = 0
  const job = ({ attempt }: ScheduledRun): unknown => (runs++ === 0 || attempt === 2) && first.promise
  await leader.db.schedule(name, YEARLY, job, retrying)
  const waiting = leader.db.schedules.run({ name, wait: true })
  await cluster.until(() => runs === 1)
  await leader.db.schedules.run({ name })
  first.reject(new Error('no paper'))
  const { plannedMs, run } = await cluster.settle(waiting)
  assert.deepEqual([run?.plannedMs, run?.outcome, run?.attempt], [plannedMs, 'failed', 2])
})

test('a caller whose retry is replaced by a later request gets its failed attempt', async (t) => {
  const { cluster, leader } = await fleet(t)
  let runs = 0
  await leader.db.schedule(name, YEARLY, () => assert.ok(runs++ > 0), retrying)
  const waiting = leader.db.schedules.run({ name, wait: true })
  await cluster.advance(1000)
  assert.equal((await leader.db.schedules.run({ name, wait: true })).run?.outcome, 'ok')
  const { plannedMs, run } = await cluster.settle(waiting)
  assert.deepEqual([run?.plannedMs, run?.outcome], [plannedMs, 'failed'])
})

test('the remembered runs do not make the record too large for a low limits.valueBytes', async (t) => {
  const { cluster, leader } = await fleet(t, 1, { limits: { valueBytes: 2048 } })
  // Messages of all lengths let the record reach the limit at a request, at the start of a run and at its end.
  let message = ''
  await leader.db.schedule(name, YEARLY, () => Promise.reject(new Error(message)), { onError() {} })
  for (; message.length < 200; message += 'xxxx') {
    const { run } = await cluster.settle(leader.db.schedules.run({ name, wait: true, timeoutMs: 60_000 }))
    assert.equal(run?.error, message)
  }
})
