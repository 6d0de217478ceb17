/**
 * Temporary files on the node's own disk, between the cluster and the storage place. A snapshot of the state is
 * thereby read as fast as the local disk allows, however slow the place is; and a restore reads a complete file
 * before it changes anything.
 */
import { createWriteStream, rmSync } from 'node:fs'
import fs, { mkdtemp, readdir, rename, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { retryWhileBusy } from '../../engine/helpers/busy-files.ts'
import { isDesktopFile } from '../../engine/helpers/desktop-files.ts'
import { ConcordError, makeDirectory } from '../../engine/plugin.ts'

const PREFIX = 'backup-'
/** What `mkdtemp` makes of the prefix. */
const DIRECTORY = /^backup-[a-zA-Z0-9]{6}$/
const FILE = 'content'

export interface SpooledFile {
  readonly path: string
  readonly sizeBytes: number
  remove(): Promise<void>
}

export class Spool {
  readonly dir: string
  readonly #verify: (() => Promise<void>) | undefined
  /** New files wait for it: it would take them for leftovers. */
  #removing: Promise<void> = Promise.resolve()

  /**
   * @param dataDir undefined: use the system's directory for temporary files.
   * @param verify see `NodeOfPlugins.verifyDataDir`.
   */
  constructor(dataDir: string | undefined, verify?: () => Promise<void>) {
    this.#verify = verify
    this.dir = dataDir === undefined ? tmpdir() : join(dataDir, 'backup')
  }

  /** Deletes the files of a killed process; only in a directory that belongs to the node. */
  removeLeftovers(): Promise<void> {
    const removing = this.#removeFiles()
    this.#removing = removing.catch(() => undefined)
    return removing
  }

  async #removeFiles(): Promise<void> {
    if (this.dir === tmpdir()) return
    const names = await readdir(this.dir).catch(() => [])
    for (const name of names.filter((one) => DIRECTORY.test(one))) {
      const dir = join(this.dir, name)
      // `plugins.backup.dir` may be the same directory, with files of the user in it.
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
      await pipeline(content, createWriteStream(file, { mode: 0o600 }), { signal }).catch((error: Error) => {
        throw fullOr(error, this.dir)
      })
      return await use(file)
    } finally {
      await removeDirectory(dir)
    }
  }

  /** Moves the file of a running `with`, so that it outlasts that call. */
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

/** In the system's temporary directory, where no later start removes what an exit or a simulated crash leaves. */
const temporaries = new Set<string>()

async function removeDirectory(dir: string): Promise<void> {
  await retryWhileBusy(() => rm(dir, { recursive: true, force: true }))
  if (temporaries.delete(dir) && temporaries.size === 0) process.off('exit', removeTemporaries)
}

function removeTemporaries(): void {
  for (const dir of temporaries) {
    try {
      rmSync(dir, { recursive: true, force: true })
    } catch {} // an exit must not fail for it
  }
}

function fullOr(error: NodeJS.ErrnoException, dir: string): Error {
  if (error.code !== 'ENOSPC' && error.code !== 'EDQUOT') return error
  const text = `no space for the backup in ${dir}, where it is stored until it is complete`
  return new ConcordError('STORAGE_FULL', text, { cause: error })
}
