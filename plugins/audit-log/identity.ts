/**
 * Tells the logs of processes on PostgreSQL apart, so that each has its own records in the store. `node.id` cannot do
 * that, because processes may share it. Nor can the path of the directory alone, because containers often mount
 * different volumes at the same path. So each directory gets a file with a random id.
 */
import crypto from 'node:crypto'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { withDeadline, type Context } from '../../engine/plugin.ts'
import { isMissing } from './files.ts'
import type { AuditConfig } from './options.ts'
import type { DirectoryGuard } from './writer/directory-guard.ts'

export interface LogIdentity {
  /**
   * The content of the file `log.id`. Whoever can tamper with the log can change it too. Undefined if the directory
   * could not be used when the node started.
   */
  readonly id: string | undefined
  /** A hash of the configured `dir`. No change of the files affects it. */
  readonly place: string
}

/** Returns undefined unless the store is on PostgreSQL, because elsewhere `node.id` identifies the log. */
export async function identityOf(
  { node, clock }: Context,
  config: AuditConfig,
  guard: DirectoryGuard | undefined,
): Promise<LogIdentity | undefined> {
  if (node.storage !== 'postgres') return undefined
  const place = crypto.hash('sha256', config.dir ?? '').slice(0, 16)
  // Do not write to a directory that could not be locked.
  if (guard?.state.id === undefined) return { id: undefined, place }
  const reading = readOrCreateId(join(guard.path, 'log.id')).catch(() => undefined)
  return {
    id: await withDeadline(clock, config.deadlineMs, reading, () => undefined, { keepAlive: true }),
    place,
  }
}

/** Returns the id in the file. Writes a new one if the file is missing, or if a full disk has left it incomplete. */
async function readOrCreateId(path: string): Promise<string> {
  const storedId = await readFile(path, 'utf8').catch((error: Error) =>
    isMissing(error) ? '' : Promise.reject(error),
  )
  if (/^[0-9a-f-]{36}$/.test(storedId)) return storedId
  const id = crypto.randomUUID()
  await writeFile(path, id, { mode: 0o600, flush: true })
  return id
}
