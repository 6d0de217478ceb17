/** What a store must have and do after the calls of `autopilot-workload.ts`, on disks and on PostgreSQL. */
import assert from 'node:assert/strict'
import type { Concord } from '../../runtime/index.ts'
import { until } from '../support/until.ts'
import { EVERY_SECOND, hallOf } from './autopilot-workload.ts'

/** Sells nothing, because no hall has that many seats. */
export async function assertSeats(db: Concord, free: number): Promise<void> {
  assert.equal(await hallOf(db).sell(1000), free)
}

/** @param compacted the revision up to which the history was deleted. */
export async function assertHistory(db: Concord, compacted: number): Promise<void> {
  const { changes, oldest, earliest } = await db.history({ key: 'password' })
  assert.deepEqual(
    changes.map(({ value }) => value),
    ['third', 'second'],
  )
  assert.deepEqual([oldest, earliest], [compacted, { revision: compacted, value: 'first' }])
  const firstAfter = async (after: number): Promise<unknown> => {
    for await (const batch of db.watch({ key: 'password', after }))
      if (batch.changes[0]) return batch.changes[0].value
    return undefined
  }
  await assert.rejects(firstAfter(compacted - 1), { code: 'COMPACTED' })
  assert.equal(await firstAfter(compacted), 'second')
}

/** The schedule that has ended before the snapshot and the backup keeps its record, and counts on. */
export async function assertReportGoesOn(db: Concord): Promise<void> {
  const listed = async () => (await db.schedules.list({ prefix: 'report' }))[0]!
  const { cron, timeZone, last, counts } = await listed()
  assert.deepEqual([cron, timeZone, last?.outcome], [EVERY_SECOND, 'Europe/Berlin', 'ok'])
  assert.deepEqual(counts, { ok: 1, failed: 1, interrupted: 0, lost: 0, skipped: 0, missed: 0 })
  let runs = 0
  const schedule = await db.schedule('report', EVERY_SECOND, () => void runs++, { timeZone })
  await until('a further run', () => runs > 0)
  await schedule.close({ interrupt: false })
  // The times since the data was written are missed, unless it comes from a backup.
  assert.deepEqual({ ...(await listed()).counts, missed: 0 }, { ...counts, ok: 1 + runs })
}

/** @param waitingMs the first of the two planned times that waited when the process was killed. */
export async function assertSchedulesGoOn(db: Concord, waitingMs: number): Promise<void> {
  await assertReportGoesOn(db)
  const started: number[] = []
  const schedule = await db.schedule('stuck', EVERY_SECOND, ({ plannedAt }) => void started.push(+plannedAt))
  await until('the runs that waited', () => started.length >= 2)
  await schedule.close()
  assert.deepEqual(started.slice(0, 2), [waitingMs, waitingMs + 1000])
  assert.equal((await db.schedules.list({ prefix: 'stuck' }))[0]!.counts.lost, 1)
}
