/**
 * The backup plugin's checks for `concord doctor`, which find problems before a backup is needed. They ask:
 * - Does the destination work? The destination, or `place`, is the directory or bucket that holds the backups.
 * - If the whole cluster stopped now, would its last member have time to make a final backup while it closes?
 * - Has the history forked? That means that two clusters of the same name each have writes that the other lacks.
 *
 * If a node is running, the checks run on it, and `call.service` is the plugin's service. Its field `unreported` is the
 * plugin's `Backups` object, whose calls the service does not check or report. Without a running node, the checks run
 * in the command line's process, where `call.service` is undefined, and only the destination is checked.
 */
import { randomBytes } from 'node:crypto'
import { access, constants } from 'node:fs/promises'
import { dirname } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { CheckResult, ChecksCall } from '../../../engine/plugin.ts'
import type { BackupConfig } from '../options.ts'
import { directoryOf, placeOf, type BackupPlace } from '../targets/place.ts'
import type { BackupService } from '../service.ts'
import { Spool } from '../spool.ts'

const NEXT = 'check the destination in plugins.backup, and the credentials and permissions of the node for it'

const destination = (result: CheckResult['result'], finding: string): CheckResult => ({
  check: 'destination',
  result,
  found: finding,
  expected: 'a file can be written, listed, read and deleted',
  next: NEXT,
})

export async function checks(call: ChecksCall<BackupConfig, BackupService>): Promise<CheckResult[]> {
  const lastBackup = call.service?.unreported.saveTime?.check()
  return [
    ...(await checkDestination(call)),
    ...(lastBackup === undefined ? [] : [lastBackup]),
    ...(await checkFork(call)),
  ]
}

async function checkFork({
  service,
  signal,
}: ChecksCall<BackupConfig, BackupService>): Promise<CheckResult[]> {
  // Ignore a failure to read the destination, because `checkDestination` reports a destination that fails.
  const fork = await service?.unreported.forks.check(signal).catch(() => undefined)
  if (fork === undefined) return []
  const next =
    'choose the cluster that continues, unless you have; stop the others, and move their data directories aside'
  return [{ check: 'history', result: 'failed', found: fork, expected: 'one history in the backups', next }]
}

/** Checks that files can be written, listed, read and deleted at the destination. */
async function checkDestination(call: ChecksCall<BackupConfig, BackupService>): Promise<CheckResult[]> {
  const { service, options, node, signal } = call
  // With `atFounding: 'drill'`, the cluster only rehearses a restore. It must not write to the destination, not even a
  // test file.
  if (options.atFounding === 'drill') return []
  try {
    if (service !== undefined) return [await probe(service.place, service.unreported.spool, signal)]
    const dir = directoryOf(node, options)
    // If the directory does not exist, only check that it could be created. A test file would create it now, and it
    // would then belong to the user of this command, who may not be the user that runs the node.
    if (dir !== undefined && (await writableAncestor(dir)) !== dir)
      return [destination('ok', `${dir} does not exist yet, and can be created`)]
    return [await probe(await placeOf(call, options), new Spool(undefined), signal)]
  } catch (error) {
    return [destination('failed', (error as Error).message)]
  }
}

/** Returns `dir` if it exists, or else its nearest parent that exists. Throws if that directory is not writable. */
async function writableAncestor(dir: string): Promise<string> {
  try {
    await access(dir, constants.W_OK)
    return dir
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || dirname(dir) === dir) throw error
    return writableAncestor(dirname(dir))
  }
}

/**
 * Writes a small test file, lists it, reads it back and deletes it. A place copies what it writes from a local file, so
 * `spool` first puts the bytes into a temporary file.
 */
async function probe(place: BackupPlace, spool: Spool, signal: AbortSignal): Promise<CheckResult> {
  // The name does not end in `.backup`, so that the file is never listed as a backup.
  const name = `concord_doctor_${randomBytes(8).toString('hex')}.tmp`
  const content = randomBytes(1024)
  await spool.with(Readable.from([content]), signal, (file) => place.write(name, file, signal))
  let undeleted: Error | undefined
  try {
    if (!(await place.list()).some((file) => file.name === name))
      return destination('failed', `${place.name} does not list a file that was just written`)
    if (!content.equals(await buffer(place.read(name))))
      return destination('failed', `${place.name} returns other bytes than were written`)
  } finally {
    await place.remove(name).catch((error: Error) => (undeleted = error))
  }
  // A failed delete is only a warning, because operators often deny that permission to protect their backups. Backups
  // still work then, but retention (the deletion of old backups) does not.
  return undeleted === undefined
    ? destination('ok', place.name)
    : destination('warning', `retention will fail, since ${name} could not be deleted: ${undeleted.message}`)
}
