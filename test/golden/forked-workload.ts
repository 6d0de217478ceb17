/** The calls with which `forked/` was written. README.md describes how. */
import { cpSync } from 'node:fs'
import type { Concord } from '../../runtime/index.ts'

/**
 * Four clusters of one member. The side of the fork that is given up has the newest backup.
 *
 *     first ── second ─┬─ chosen
 *                      └─ given-up
 *
 * @param start opens a member on the directory `name`.
 */
export async function forkAndChoose(start: (name: string, place: string) => Promise<Concord>): Promise<void> {
  const run = async (name: string, place: string): Promise<string> => {
    const db = await start(name, place)
    await db.put(`order/${name}`, 'paid', { timeoutMs: 60_000 })
    const { clusterId } = await db.status()
    await db.close()
    return clusterId
  }
  await run('first', './backups')
  await run('second', './backups')
  cpSync('./backups', './copy', { recursive: true })
  const chosen = await run('chosen', './backups')
  await run('given-up', './copy')
  cpSync('./copy', './backups', { recursive: true, force: false })
  const waiting = await start('waiting', './backups')
  await waiting.plugin('backup').choose(chosen)
}
