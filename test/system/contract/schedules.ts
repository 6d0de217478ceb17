/** Schedules are the same on every surface that has methods. */
import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { test } from 'node:test'
import type { ScheduledRun } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import type { Subject } from './surfaces.ts'

export function scheduleTests(subject: Subject): void {
  test('a schedule runs a planned time once, guards its writes, and can be listed and removed', async () => {
    const { db, direct } = subject
    const runs: ScheduledRun[] = []
    const job = async (run: ScheduledRun): Promise<void> => {
      await db.put('contract/scheduled', run.plannedAt, { guard: run.guard })
      runs.push(run)
    }
    const options = { ttl: 3600, timeZone: 'Asia/Tokyo', catchUp: true, backlog: 5 }
    const both = await Promise.all(
      [db, db].map((one) => one.schedule('contract', '* * * * * *', job, options)),
    )
    await until('it has run', () => runs.length > 0)
    await Promise.all(both.map((one) => one.close({ interrupt: false })))
    const { plannedAt, guard } = runs.at(-1)!
    assert.equal(new Set(runs.map((run) => run.plannedAt.getTime())).size, runs.length)
    await assert.rejects(db.put('contract/scheduled', 0, { guard }), { code: 'GUARD_FAILED' })
    const listed = await db.schedules.list({ prefix: 'contract' })
    assert.deepEqual(listed, await direct.schedules.list({ prefix: 'contract' }))
    const { timeZone, counts, last } = listed[0]!
    assert.deepEqual([timeZone, counts.ok], ['Asia/Tokyo', runs.length])
    assert.deepEqual([last?.plannedMs, last?.host, last?.outcome], [plannedAt.getTime(), hostname(), 'ok'])
    assert.deepEqual(await db.schedules.remove({ name: 'contract' }), { removed: true })
  })

  test('a paused schedule runs on request, with its retries', async () => {
    const { db } = subject
    const name = 'contract-by-hand'
    const job = ({ attempt }: ScheduledRun): void => assert.equal(attempt, 2)
    const schedule = await db.schedule(name, '@yearly', job, {
      retries: 1,
      retryDelayMs: 0,
      ttl: 3600,
      onError() {},
    })
    assert.deepEqual(await db.schedules.pause({ name }), { changed: true })
    const { run } = await db.schedules.run({ name, wait: true, timeoutMs: 60_000 })
    assert.deepEqual([run?.outcome, run?.attempt, run?.isManual], ['ok', 2, true])
    assert.deepEqual(await db.schedules.resume({ name }), { changed: true })
    assert.deepEqual(await db.schedules.renew({ name, createRevision: 1, ttl: 1 }), { renewed: false })
    await schedule.close()
    await db.schedules.remove({ name })
  })
}
