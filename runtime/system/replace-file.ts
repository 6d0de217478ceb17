/** Replaces small files atomically. The storage has its own way, through `Disk`. */
import fs from 'node:fs'
import { rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { retryWhileBusy } from '../../core/base/busy-files.ts'
import { syncDirectory, syncFile } from '../../core/base/durable-files.ts'

interface Replacement {
  readonly path: string
  readonly text: string
  /** Permissions of the new file, from its creation on. Default 0666, less the umask. */
  readonly mode?: number
  /** The temporary file, which is deleted if it exists. Default: beside `path`, named after this process. */
  readonly temp?: string
}

/**
 * Readers see the old contents of a file or the new ones, never a part. All files are written before the first is replaced,
 * so a failed write changes none. Rejects with the error of the file system.
 *
 * @param options `flush: false` is for files that are of no use after a power cut.
 */
export async function replaceFiles(
  replacements: readonly Replacement[],
  { flush = true }: { readonly flush?: boolean } = {},
): Promise<void> {
  const files = replacements.map((file) => ({ temp: `${file.path}.${process.pid}.tmp`, ...file }))
  try {
    for (const { temp, text, mode = 0o666 } of files) {
      // A leftover would keep its own mode, or be a link.
      await retryWhileBusy(() => rm(temp, { force: true }))
      await writeFile(temp, text, { mode, flag: 'wx' })
      if (flush) await syncFile(temp, fs)
    }
    for (const { temp, path } of files) await retryWhileBusy(() => rename(temp, path))
    if (flush) for (const { path } of files) await syncDirectory(dirname(path), fs)
  } catch (error) {
    for (const { temp } of files) await retryWhileBusy(() => rm(temp, { force: true })).catch(() => undefined)
    throw error
  }
}
