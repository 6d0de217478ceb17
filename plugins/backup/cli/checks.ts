/** The checks of `concord doctor`: the storage place, the time for the last backup, and forks. */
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

const destination = (result: CheckResult['result'], found: string): CheckResult => ({
  check: 'destination',
  result,
  found,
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
  // The check of the destination reports a place that fails.
  const found = await service?.unreported.forks.check(signal).catch(() => undefined)
  if (found === undefined) return []
  const next =
    'choose the cluster that continues, unless you have; stop the others, and move their data directories aside'
  return [{ check: 'history', result: 'failed', found, expected: 'one history in the backups', next }]
}

/** Does with a small file all that backups and retention do in the storage place. */
async function checkDestination(call: ChecksCall<BackupConfig, BackupService>): Promise<CheckResult[]> {
  const { service, options, node, signal } = call
  if (options.atFounding === 'drill') return []
  try {
    if (service !== undefined) return [await probe(service.place, service.unreported.spool, signal)]
    const dir = directoryOf(node, options)
    // A directory that the command creates might belong to another user than the node's.
    if (dir !== undefined && (await writableAncestor(dir)) !== dir)
      return [destination('ok', `${dir} does not exist yet, and can be created`)]
    return [await probe(await placeOf(call, options), new Spool(undefined), signal)]
  } catch (error) {
    return [destination('failed', (error as Error).message)]
  }
}

/** The directory itself if it exists. Throws if the nearest one that exists cannot be written. */
async function writableAncestor(dir: string): Promise<string> {
  try {
    await access(dir, constants.W_OK)
    return dir
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || dirname(dir) === dir) throw error
    return writableAncestor(dirname(dir))
  }
}

async function probe(place: BackupPlace, spool: Spool, signal: AbortSignal): Promise<CheckResult> {
  // Without the suffix of backups, so that it is never listed as one.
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
  // Credentials without the permission to delete are a common protection for backups.
  return undeleted === undefined
    ? destination('ok', place.name)
    : destination('warning', `retention will fail, since ${name} could not be deleted: ${undeleted.message}`)
}
