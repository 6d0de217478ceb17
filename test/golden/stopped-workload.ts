/** The config and the calls with which `stopped/` was written. README.md describes how. */
import type { Concord, Config } from '../../runtime/index.ts'
import { until } from '../support/until.ts'
import { pauseBeforeRetry, reservePermits } from './reserves-workload.ts'

export const NAMES = ['n1', 'n2', 'n3']
export const LAST_VOTER = 'n3'

export const pluginsWith = (backupDir: string): Config['plugins'] => ({
  autopilot: { promoteAfterMs: 0 },
  backup: { dir: backupDir },
  coordination: true,
})

/** Each member writes a key just before it closes. */
async function stopInOrder(nodes: readonly Concord[], stop: string): Promise<void> {
  await until('three voters', async () => {
    const members = await nodes.at(-1)!.cluster.members()
    return members.filter(({ role }) => role === 'voter').length === 3
  })
  for (const [at, db] of nodes.entries()) {
    await db.put(`order/${stop}/${NAMES[at]}`, 'paid')
    await db.close()
  }
}

/** @param start resolves when the member is ready. */
export async function runAndStopTwice(start: (name: string) => Promise<Concord>): Promise<void> {
  const nodes = await Promise.all(NAMES.map(start))
  await nodes[0]!.put('order/early', 'paid')
  await nodes[0]!.backup.create()
  await stopInOrder(nodes, 'first')

  const last = await start(LAST_VOTER)
  const others = await Promise.all(NAMES.slice(0, -1).map(start))
  await reservePermits(last, 'api')
  await pauseBeforeRetry(last, 'report')
  await stopInOrder([...others, last], 'second')
}
