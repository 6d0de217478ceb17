/** What a test needs of the system, if not every system has it. On Linux no test is skipped for one of these. */
import { closeSync, lstatSync, mkdtempSync, openSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'

const isPosix = (): boolean => process.platform !== 'win32'

/** Tries a feature that only some Windows systems have, on a path in a new directory. */
function works(probe: (path: string) => boolean): boolean {
  if (isPosix()) return true
  const dir = mkdtempSync(join(tmpdir(), 'concord-test-'))
  try {
    return probe(join(dir, 'probe'))
  } catch {
    return false
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}

/** Windows allows links only to some users. Wine reports success, and makes none. */
function canLink(path: string): boolean {
  symlinkSync('target', path)
  return lstatSync(path).isSymbolicLink()
}

/** Older versions of Windows keep the name until the file is closed. */
function canDeleteOpen(path: string): boolean {
  const fd = openSync(path, 'w')
  try {
    rmSync(path)
    return readdirSync(dirname(path)).length === 0
  } finally {
    closeSync(fd)
  }
}

const FEATURES = {
  'a POSIX shell': isPosix,
  'deletion and renaming of open directories': isPosix,
  'deletion of open files': (): boolean => works(canDeleteOpen),
  FIFOs: isPosix,
  'file modes': isPosix,
  'fsync of directories': isPosix,
  signals: isPosix,
  'symbolic links': (): boolean => works(canLink),
  'Unix sockets': isPosix,
} as const

export type Feature = keyof typeof FEATURES

/** For a single assertion; a whole test uses `needs`. */
export const has = (feature: Feature): boolean => FEATURES[feature]()

/** The options of a test or suite. They skip it where the system lacks one of the features, and name that feature. */
export function needs(...features: readonly Feature[]): { readonly skip: string | false } {
  const lacking = features.filter((feature) => !has(feature))
  return { skip: lacking.length > 0 && `this system lacks ${lacking.join(', ')}` }
}
