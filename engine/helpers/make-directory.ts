/**
 * Creates directories level by level: the option `recursive` of Node.js loops forever where no directory can be created,
 * such as below /proc.
 */
import { dirname } from 'node:path'

const MODE = 0o700

/** The functions of `node:fs/promises` that `makeDirectory` calls. */
export interface DirectoryFunctions {
  /** Creates one directory. */
  readonly mkdir: (dir: string, options: { readonly mode: number }) => Promise<unknown>
  /** Describes a file or a directory. */
  readonly stat: (path: string) => Promise<{ isDirectory(): boolean }>
}

/**
 * Creates a directory and its missing parents, with mode 0700. Returns false if it already existed. Rejects with the
 * error of the file system.
 *
 * @param fs the module `node:fs/promises`.
 */
export async function makeDirectory(dir: string, fs: DirectoryFunctions): Promise<boolean> {
  try {
    await fs.mkdir(dir, { mode: MODE })
    return true
  } catch {
    if (await isDirectory(dir, fs)) return false
  }
  if (dirname(dir) !== dir) await makeDirectory(dirname(dir), fs)
  await fs.mkdir(dir, { mode: MODE }).catch(async (error: unknown) => {
    // Another process may have created it first.
    if (!(await isDirectory(dir, fs))) throw error
  })
  return true
}

export const isDirectory = (path: string, { stat }: Pick<DirectoryFunctions, 'stat'>): Promise<boolean> =>
  stat(path).then(
    (stats) => stats.isDirectory(),
    () => false,
  )
