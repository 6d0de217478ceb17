/**
 * Keeps a backup in a temporary file on the node's own disk while it travels between the cluster and the storage place
 * (the directory, bucket or custom storage that holds the backups). This helps in both directions:
 *
 * - A backup can read its snapshot of the data as fast as the local disk allows, however slow the place is.
 * - A restore has the complete file before it changes anything.
 *
 * Each temporary file gets a directory of its own, such as `DATA_DIR/backup/backup-a1B2c3/content`. If the process is
 * killed, the next start deletes these files. A node without a data directory uses the system's temporary directory
 * instead. Other processes may have their files there too, so the node deletes its own when the process exits.
 */
import { rmSync } from 'node:fs'
import fs, { mkdtemp, readdir, rename, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { retryWhileBusy } from '../../engine/helpers/busy-files.ts'
import { isDesktopFile } from '../../engine/helpers/desktop-files.ts'
import { ConcordError, makeDirectory } from '../../engine/plugin.ts'
import { writeStream } from './file-streams.ts'

const PREFIX = 'backup-'
/** Matches the names of our directories: `mkdtemp` appends six random characters to `PREFIX`. */
const DIRECTORY = /^backup-[a-zA-Z0-9]{6}$/
const FILE = 'content'

/** A temporary file that `Spool.keep` has handed out. Its owner must call `remove`. */
export interface SpooledFile {
  readonly path: string
  readonly sizeBytes: number
  remove(): Promise<void>
}

export class Spool {
  readonly dir: string
  readonly #verify: (() => Promise<void>) | undefined
  /** Resolves when `removeLeftovers` has ended. `with` waits for it, or the cleanup could delete the new file too. */
  #removing: Promise<void> = Promise.resolve()

  /**
   * @param dataDir the node's data directory. If it is undefined, the system's temporary directory is used.
   * @param verify rejects if `dataDir` has been deleted, moved or replaced, so that its path may lead to the files of
   * another node. `with` calls it before it creates a file.
   */
  constructor(dataDir: string | undefined, verify?: () => Promise<void>) {
    this.#verify = verify
    this.dir = dataDir === undefined ? tmpdir() : join(dataDir, 'backup')
  }

  /** Deletes the temporary files that a killed process has left. Does nothing in the system's temporary directory. */
  removeLeftovers(): Promise<void> {
    const removing = this.#removeFiles()
    this.#removing = removing.catch(() => undefined)
    return removing
  }

  async #removeFiles(): Promise<void> {
    if (this.dir === tmpdir()) return
    const names = await readdir(this.dir).catch(() => [])
    for (const name of names.filter((entry) => DIRECTORY.test(entry))) {
      const dir = join(this.dir, name)
      // Delete the directory only if it holds our file and nothing else, apart from files such as `.DS_Store`. The user
      // may have chosen `this.dir` for the backups too (`plugins.backup.dir`), and keep other files there.
      const files = (await readdir(dir).catch(() => [])).filter((file) => !isDesktopFile(file))
      if (files.join('/') === FILE) await retryWhileBusy(() => rm(dir, { recursive: true, force: true }))
    }
  }

  /** Calls `use` with the path of a file that contains these bytes, and deletes the file afterwards. */
  async with<T>(
    content: AsyncIterable<Uint8Array>,
    signal: AbortSignal,
    use: (file: string) => Promise<T>,
  ): Promise<T> {
    await this.#removing
    await this.#verify?.()
    await makeDirectory(this.dir, fs)
    const dir = await this.#newDirectory()
    try {
      const file = join(dir, FILE)
      await pipeline(content, writeStream(file), { signal }).catch((error: Error) => {
        throw fullOr(error, this.dir)
      })
      return await use(file)
    } finally {
      await removeDirectory(dir)
    }
  }

  /**
   * Keeps a file that `with` would delete, by moving it to a new directory. Call it from the `use` function of `with`.
   */
  async keep(file: string): Promise<SpooledFile> {
    const { size } = await stat(file)
    const dir = await this.#newDirectory()
    const path = join(dir, FILE)
    await retryWhileBusy(() => rename(file, path))
    return { path, sizeBytes: size, remove: () => removeDirectory(dir) }
  }

  async #newDirectory(): Promise<string> {
    const dir = await mkdtemp(join(this.dir, PREFIX))
    if (this.dir !== tmpdir()) return dir
    if (temporaries.size === 0) process.on('exit', removeTemporaries)
    temporaries.add(dir)
    return dir
  }
}

/**
 * The directories that this process has in the system's temporary directory. `removeLeftovers` does not clean up there,
 * so an `exit` listener deletes those that remain. The listener is installed while the set is not empty.
 */
const temporaries = new Set<string>()

async function removeDirectory(dir: string): Promise<void> {
  await retryWhileBusy(() => rm(dir, { recursive: true, force: true }))
  if (temporaries.delete(dir) && temporaries.size === 0) process.off('exit', removeTemporaries)
}

function removeTemporaries(): void {
  for (const dir of temporaries) {
    try {
      rmSync(dir, { recursive: true, force: true })
    } catch {} // a failed cleanup must not make the exit fail
  }
}

/** Turns "disk full" and "disk quota exceeded" into a `STORAGE_FULL` error. Returns any other error unchanged. */
function fullOr(error: NodeJS.ErrnoException, dir: string): Error {
  if (error.code !== 'ENOSPC' && error.code !== 'EDQUOT') return error
  const text = `no space for the backup in ${dir}, where it is stored until it is complete`
  return new ConcordError('STORAGE_FULL', text, { cause: error })
}
