/** The calls with which `manual-runs/` was written. README.md describes how. */
import type { Concord, Config } from '../../runtime/index.ts'

export const PLUGINS: Config['plugins'] = { coordination: true }
export const LEAP_DAYS = '0 0 29 2 *'

/**
 * The schedule `PART` has three manual runs, of which only the first fails. The key `runs/PART` has what their callers
 * got. A fourth request waits, because no process has the schedule open any more.
 */
export async function writePart(db: Concord, part: string): Promise<void> {
  const runs: unknown[] = []
  const job = (): void => {
    if (runs.length === 0) throw new Error('the first run fails')
  }
  const schedule = await db.schedule(part, LEAP_DAYS, job, { onError: () => {} })
  while (runs.length < 3) runs.push((await db.schedules.run({ name: part, wait: true })).run)
  await db.put(`runs/${part}`, runs)
  await schedule.close()
  await db.schedules.run({ name: part })
}
