/** What a store must have and do after the calls of `reserves-workload.ts`, on disks and on PostgreSQL. */
import assert from 'node:assert/strict'
import type { Concord, ScheduleInfo, ScheduledRun } from '../../runtime/index.ts'
import { until } from '../support/until.ts'
import { EVERY_SECOND } from './autopilot-workload.ts'
import { RATE } from './reserves-workload.ts'

/** Two calls and the permit that was reserved. The bucket has also lost a token for the time of the hold. */
const USED = [
  ['fixed-window', 3],
  ['sliding-window', 3],
  ['token-bucket', 4],
] as const

/** The cluster time of the store must be less than a year after the calls, or the bucket has refilled a token. */
export async function assertPermitsCount(db: Concord, key: string): Promise<void> {
  for (const [algorithm, used] of USED) {
    const take = (cost: number) => db.limit(key, { ...RATE, algorithm, cost, reserve: 20 })
    const left = RATE.limit - used
    assert.equal((await take(left + 1)).ok, false, `${algorithm} of ${key} has only ${left} left`)
    const { ok, remaining } = await take(left)
    assert.deepEqual([ok, remaining], [true, 0], `${algorithm} of ${key}`)
  }
  assert.equal((await db.limits.add({ key, ttl: RATE.window, reserve: 20 })).count, 4)
}

export async function assertRetryWaitsForResume(db: Concord, name: string): Promise<void> {
  const listed = async (): Promise<ScheduleInfo> => (await db.schedules.list({ prefix: name }))[0]!
  const { isPaused, waiting, last } = await listed()
  assert.deepEqual([isPaused, waiting, last?.error], [true, 1, 'the first attempt fails'], name)

  const runs: ScheduledRun[] = []
  const job = (run: ScheduledRun): void => {
    runs.push(run)
    if (run.attempt === 2) throw new Error('the second attempt fails')
  }
  // Without `retries`: the record has the number that was in effect at the first attempt.
  const schedule = await db.schedule(name, EVERY_SECOND, job, { retryDelayMs: 0, onError: () => {} })
  // The oldest run starts first, so only the pause lets a request pass the retry.
  await db.schedules.run({ name })
  await until('the requested run has ended', async () => (await listed()).counts.ok > 0)
  assert.deepEqual(
    runs.map(({ isManual }) => isManual),
    [true],
  )
  assert.equal((await listed()).counts.missed, 0, 'the times of a pause are not missed')

  await db.schedules.resume({ name })
  await until('the last retry', () => runs.some(({ attempt }) => attempt === 3))
  await schedule.close({ interrupt: false })
  assert.deepEqual(
    runs.filter(({ attempt }) => attempt > 1).map(({ attempt, plannedAt }) => [attempt, +plannedAt]),
    [
      [2, last!.plannedMs],
      [3, last!.plannedMs],
    ],
  )
  assert.equal((await listed()).counts.failed, 2)
}
