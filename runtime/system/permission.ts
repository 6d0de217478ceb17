/**
 * For errors about missing permissions: the owner of a path, its mode, and the user of this process. Callers pass the
 * function that reads them from the disk.
 */
import { dirname } from 'node:path'

/** The owner of a file or a directory. */
interface Owner {
  readonly uid: number
  readonly mode: number
}

/** Whether an error of the system means that this process lacks a permission. */
export function isForbidden(error: unknown): boolean {
  const { code } = (error ?? {}) as NodeJS.ErrnoException
  return code === 'EACCES' || code === 'EPERM'
}

/**
 * `/data belongs to user 0, mode 700; this process is user 1000`: describes `path`, or the nearest directory above it
 * that can be read.
 *
 * @param self the user of this process; undefined where there are no users, and then only the path is returned.
 */
export async function describeOwner(
  path: string,
  ownerOf: (path: string) => Promise<Owner>,
  self: number | undefined,
): Promise<string> {
  if (self === undefined) return path
  for (let at = path; ; at = dirname(at)) {
    const owner = await ownerOf(at).catch(() => undefined)
    if (owner !== undefined) {
      const mode = (owner.mode & 0o777).toString(8).padStart(3, '0')
      return `${at} belongs to user ${owner.uid}, mode ${mode}; this process is user ${self}`
    }
    if (dirname(at) === at) return path
  }
}
