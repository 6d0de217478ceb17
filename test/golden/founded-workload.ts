/** The calls with which `founded/` was written. README.md describes how. */
import { cpSync, createReadStream, readdirSync } from 'node:fs'
import type { BackupOptions } from '../../plugins/backup/options.ts'
import type { Concord } from '../../runtime/index.ts'
import { until } from '../support/until.ts'

/**
 * One cluster for each kind of founding. Its disk and its backup destination are copied to `founded/KIND` while it runs.
 *
 *     first ── restored    has made no backup, and has received that of `empty` as an upload
 *     empty                began later than `first`, at another destination, and has made a backup after a change
 *     requested            began with `atFounding: 'empty'` beside the backups of `restored`, and has made none
 *
 * @param start opens a member on the directory `name`.
 */
export async function foundEachKind(
  start: (name: string, backup: BackupOptions) => Promise<Concord>,
): Promise<void> {
  const run = async (
    name: string,
    backup: BackupOptions,
    work?: (db: Concord) => Promise<unknown>,
  ): Promise<void> => {
    const db = await start(name, backup)
    await db.put('order', name, { timeoutMs: 60_000 })
    await work?.(db)
    if (name !== 'first') {
      cpSync(name, `founded/${name}/data`, {
        recursive: true,
        filter: (path) => !/sock|lock|endpoint/.test(path),
      })
      cpSync(backup.dir!, `founded/${name}/backups`, { recursive: true })
    }
    await db.close()
  }
  await run('first', { dir: 'backups' })
  await run('empty', { dir: 'other', afterChangeMs: 100 }, (db) =>
    until('a backup of the order', async () => (await db.backup.list()).some(({ keys }) => keys === 1)),
  )
  const name = readdirSync('other').findLast((file) => file.includes('.recent-'))!
  await run('restored', { dir: 'backups' }, (db) =>
    db.plugin('backup').receive(name, createReadStream(`other/${name}`), new AbortController().signal),
  )
  await run('requested', { dir: 'backups', atFounding: 'empty' })
}
