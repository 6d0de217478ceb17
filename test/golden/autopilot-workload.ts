/** The config and the calls with which `autopilot/` and `postgres-schedules.sql.gz` were written. README.md describes how. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Concord, Config } from '../../runtime/index.ts'
import { type Hall, hall } from './hall.ts'

export const EVERY_SECOND = '* * * * * *'
export const CLUSTER = { name: 'golden', secret: 'the secret of the golden members' }

/** @param backupDir of an autopilot cluster; absent on PostgreSQL. */
export function configWith(capacity: number, backupDir?: string): Pick<Config, 'use' | 'plugins'> {
  const managed = backupDir === undefined ? {} : { autopilot: true, backup: { dir: backupDir } }
  return {
    use: [hall],
    plugins: { coordination: true, 'event-stream': true, hall: { capacity }, ...managed },
  } as never
}

export const hallOf = (db: Concord): Hall => db.plugin('hall' as never)

/** Up to the snapshot and the backup. */
export async function writeFirstPart(db: Concord): Promise<void> {
  await hallOf(db).sell(3)
  await db.put('password', 'stored by mistake')
  await db.put('password', 'first')
  await db.compactHistory()
  await db.put('password', 'second')
  let runs = 0
  const ran = Promise.withResolvers<void>()
  const job = (): void => {
    if (++runs === 1) throw new Error('the first run fails')
    ran.resolve()
  }
  const report = await db.schedule('report', EVERY_SECOND, job, {
    timeZone: 'Europe/Berlin',
    onError: () => {},
  })
  await ran.promise
  await report.close()
}

/** Only in the log. Leaves a run that never ends, and planned times that wait for it. */
export async function writeSecondPart(db: Concord): Promise<void> {
  await hallOf(db).sell(2)
  await db.put('password', 'third')
  await db.schedule('stuck', EVERY_SECOND, () => new Promise<void>(() => {}), { ttl: 2 })
  while ((await db.schedules.list({ prefix: 'stuck' }))[0]!.waiting < 2) await sleep(50)
}
