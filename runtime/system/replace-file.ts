/** Replaces small files atomically. The storage has its own way, through `Disk`. */
import fs from 'node:fs'
import { copyFile, link, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { retryWhileBusy } from '../../engine/helpers/busy-files.ts'
import { syncDirectory, syncFile } from '../../engine/helpers/durable-files.ts'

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
 * so a failed write changes none. Several files belong together, so a later error puts the old ones back.
 * Rejects with the error of the file system.
 *
 * @param options `flush: false` is for files that are of no use after a power cut.
 */
export async function replaceFiles(
  replacements: readonly Replacement[],
  { flush = true }: { readonly flush?: boolean } = {},
): Promise<void> {
  const files = replacements.map((file) => ({ temp: `${file.path}.${process.pid}.tmp`, ...file }))
  const isGroup = files.length > 1
  const replaced: { readonly path: string; readonly old: string | undefined }[] = []
  try {
    for (const { temp, text, mode = 0o666 } of files) {
      // A leftover would keep its own mode, or be a link.
      await retryWhileBusy(() => rm(temp, { force: true }))
      await writeFile(temp, text, { mode, flag: 'wx' })
      if (flush) await syncFile(temp, fs)
    }
    for (const { temp, path } of files) {
      const old = isGroup ? await keepAs(path, `${temp}.old`) : undefined
      await retryWhileBusy(() => rename(temp, path)).catch(async (error: unknown) => {
        await discard(old)
        throw error
      })
      if (isGroup) replaced.push({ path, old })
    }
    if (flush) for (const { path } of files) await syncDirectory(dirname(path), fs)
  } catch (error) {
    // If this fails too, all remaining files are kept, and the error names the old one.
    for (const { path, old } of replaced)
      await retryWhileBusy(() => (old === undefined ? rm(path) : rename(old, path)))
    for (const { temp } of files) await discard(temp)
    throw error
  }
  for (const { old } of replaced) await discard(old)
}

/** Keeps a file under the name `old` too. Returns that name, or `undefined` if there is no such file. */
async function keepAs(path: string, old: string): Promise<string | undefined> {
  if (!fs.existsSync(path)) return undefined
  await discard(old)
  // A hard link keeps the owner, but some file systems have none.
  await link(path, old).catch(async () => {
    await retryWhileBusy(() => copyFile(path, old, fs.constants.COPYFILE_EXCL))
    await syncFile(old, fs)
  })
  return old
}

async function discard(path: string | undefined): Promise<void> {
  if (path !== undefined) await retryWhileBusy(() => rm(path, { force: true })).catch(() => undefined)
}
