/** Replaces a small file atomically. The storage has its own way, through `Disk`. */
import { rename, rm, writeFile } from 'node:fs/promises'
import { retryWhileBusy } from '../../core/base/busy-files.ts'

interface ReplaceOptions {
  /** Permissions of the new file, from its creation on. Default 0666, less the umask. */
  readonly mode?: number
  /** Whether the contents are fsynced before the rename. Default false. */
  readonly flush?: boolean
  /** The temporary file, which is deleted if it exists. Default: beside `path`, named after this process. */
  readonly temp?: string
}

/** Readers see the old contents or the new ones, never a part. Rejects with the error of the file system. */
export async function replaceFile(path: string, text: string, options: ReplaceOptions): Promise<void> {
  const { temp = `${path}.${process.pid}.tmp`, ...writing } = options
  try {
    // A leftover would keep its own mode, or be a link.
    await retryWhileBusy(() => rm(temp, { force: true }))
    await writeFile(temp, text, { ...writing, flag: 'wx' })
    await retryWhileBusy(() => rename(temp, path))
  } catch (error) {
    await retryWhileBusy(() => rm(temp, { force: true })).catch(() => undefined)
    throw error
  }
}
