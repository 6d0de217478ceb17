/** The config and the calls with which `reserves/` and `postgres-reserves.sql.gz` were written. README.md describes how. */
import type { Concord } from '../../runtime/index.ts'
import { until } from '../support/until.ts'
import { EVERY_SECOND } from './autopilot-workload.ts'
import { ALGORITHMS } from './coordination-workload.ts'

export const PARTS = ['snapshot', 'log'] as const
export type Part = (typeof PARTS)[number]

/** The window is 95 years, so a bucket gets about one token a year. */
export const RATE = { limit: 100, window: 3e9 }

/** Admits two calls for each counter of `key`. The second one reserves a permit that is never used. */
export async function reservePermits(db: Concord, key: string): Promise<void> {
  for (let call = 0; call < 2; call++) {
    for (const algorithm of ALGORITHMS) await db.limit(key, { ...RATE, algorithm, reserve: 20 })
    await db.limits.add({ key, ttl: RATE.window, reserve: 20 })
  }
}

/** The first run pauses its schedule and fails, which leaves the first of two retries waiting. The schedule stays open. */
export async function pauseBeforeRetry(db: Concord, name: string): Promise<void> {
  const job = async (): Promise<void> => {
    await db.schedules.pause({ name })
    throw new Error('the first attempt fails')
  }
  await db.schedule(name, EVERY_SECOND, job, { retries: 2, onError: () => {} })
  await until('the failure is recorded', async () => {
    const [schedule] = await db.schedules.list({ prefix: name })
    return schedule?.last?.outcome === 'failed'
  })
}

export async function writePart(db: Concord, part: Part): Promise<void> {
  await reservePermits(db, part)
  await pauseBeforeRetry(db, part)
}
