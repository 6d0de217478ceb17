/**
 * The records of uploads: a small file beside each backup that was uploaded through Concord. Its name identifies the backup by
 * name and size, which a copy of the destination keeps. The backup itself cannot say so: its bytes are stored unchanged.
 */
import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import type { Spool } from '../spool.ts'
import type { BackupPlace, KeptFile } from '../targets/place.ts'
import { ABANDONED_MS } from '../targets/write-journal.ts'

type BackupFile = Pick<KeptFile, 'name' | 'sizeBytes'>

const RECORD = /^concord_upload_[0-9a-f]{32}\.\d+\.uploaded$/

/** The file name of a backup's record. It has a hash of the backup's name, which may be almost as long as a file name can be. */
const recordOf = ({ name, sizeBytes }: BackupFile): string =>
  `concord_upload_${createHash('sha256').update(name).digest('hex').slice(0, 32)}.${sizeBytes}.uploaded`

/** Returns a test of whether a backup of this listing was uploaded. */
export function uploadsIn(listing: readonly KeptFile[]): (backup: BackupFile) => boolean {
  const records = new Set(listing.flatMap(({ name }) => (RECORD.test(name) ? name : [])))
  return (backup) => records.size > 0 && records.has(recordOf(backup))
}

/**
 * Called before the backup is stored, so that no listing shows it without its record. Also deletes the records of backups that
 * are gone, unless their uploads may still be running.
 */
export async function recordUpload(
  {
    place,
    journal,
    spool,
  }: { readonly place: BackupPlace; readonly journal: Pick<BackupPlace, 'write'>; readonly spool: Spool },
  backup: BackupFile,
  signal: AbortSignal,
): Promise<void> {
  const record = recordOf(backup)
  const text = `The backup ${backup.name} was uploaded, and is not part of the history here. Keep this file with it.\n`
  if (!(await place.list()).some(({ name }) => name === record))
    await spool.with(Readable.from([Buffer.from(text)]), signal, (file) =>
      journal.write(record, file, signal),
    )
  const listing = await place.list()
  const needed = new Set(listing.map(recordOf))
  // Ages are measured from the file time of this record, so only the clock of the destination counts.
  const beforeMs = (listing.find(({ name }) => name === record)?.modifiedMs ?? 0) - ABANDONED_MS
  for (const { name, modifiedMs } of listing) {
    // A destination may refuse deletes, and a record without its backup does no harm.
    if (RECORD.test(name) && !needed.has(name) && modifiedMs < beforeMs)
      await place.remove(name).catch(() => undefined)
  }
}
