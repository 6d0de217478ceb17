/**
 * Makes files and their names survive a power cut. Commands and plugins call these functions before they report a file as
 * written. The parameter `fs` is the module `node:fs`, which engine/ does not import.
 */
import type NodeFs from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { makeDirectory } from './make-directory.ts'

type Fs = typeof NodeFs

/** The file system has no fsync for this file, or this process may not use it. Neither means that a write has failed. */
const CANNOT_SYNC = /^(?:EINVAL|ENOTSUP|ENOSYS|EBADF|EISDIR|EACCES|EPERM|EBUSY|ERR_ACCESS_DENIED)$/

function unlessCannotSync(error: NodeJS.ErrnoException): undefined {
  if (!CANNOT_SYNC.test(error.code ?? '')) throw error
}

/** Syncs the contents of an open file. */
export const syncDescriptor = (fd: number, fs: Fs): Promise<void> =>
  promisify(fs.fsync)(fd).catch(unlessCannotSync)

/** Syncs the contents of a file, but not its name. */
export async function syncFile(path: string, fs: Fs): Promise<void> {
  // Windows syncs only a file that is open for writing.
  const file = await fs.promises.open(path, process.platform === 'win32' ? 'r+' : 'r').catch(unlessCannotSync)
  if (file === undefined) return
  try {
    await syncDescriptor(file.fd, fs)
  } finally {
    await file.close()
  }
}

/** Syncs the names in a directory. Windows has no such call. */
export async function syncDirectory(dir: string, fs: Fs): Promise<void> {
  if (process.platform !== 'win32') await syncFile(dir, fs)
}

/** Syncs new files, the directories between them and `root`, and `root`. @param files relative to `root`. */
export async function syncCreated(root: string, files: readonly string[], fs: Fs): Promise<void> {
  for (const file of files) await syncFile(join(root, file), fs)
  const dirs = new Set(files.map((file) => dirname(file)))
  for (const dir of dirs) {
    await syncDirectory(join(root, dir), fs)
    dirs.add(dirname(dir))
  }
}

/** Like `makeDirectory`, and also tries to sync the name of each directory that it creates. */
export const makeDurableDirectory = (dir: string, fs: Fs): Promise<boolean> =>
  makeDirectory(dir, {
    stat: fs.promises.stat,
    async mkdir(path, options) {
      await fs.promises.mkdir(path, options)
      // A disk that fails here also fails the first write to the directory.
      await syncDirectory(dirname(path), fs).catch(() => undefined)
    },
  })
