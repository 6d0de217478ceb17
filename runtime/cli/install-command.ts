/**
 * How to install in another project the copy of the package that this command belongs to. `npm install concord-kv` is
 * right only for a copy from the registry: a clone, a git dependency or a packed file may have a version that was never
 * released.
 */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { inShell } from '../../core/base/hints.ts'
import { VERSION } from '../../engine/helpers/version.ts'
import { addCommand, type PackageManager, packageManagerOf } from '../config/packages/package-manager.ts'
import { packageRoot } from './package-root.ts'

const NAME = 'concord-kv'

/** Installs the package, unless an application in `cwd` can import it already, and `others`. Undefined: nothing is to install. */
export function installCommand(
  cwd: string,
  from: string = import.meta.url,
  others: readonly string[] = [],
): string | undefined {
  const manager = packageManagerOf(cwd)
  const packages = [...(isInstalled(cwd) ? [] : ownCopy(manager, from)), ...others]
  return packages.length === 0 ? undefined : addCommand(manager, packages)
}

/** Installs the package with npm, for a project that needs a copy of its own. */
export const installOwnCopyCommand = (): string => addCommand('npm', ownCopy('npm', import.meta.url))

function ownCopy(manager: PackageManager, from: string): string[] {
  const source = sourceOf(packageRoot(from))
  if (manager !== 'npm') return [inShell(source === NAME ? NAME : `${NAME}@${source}`)]
  return [...(source.startsWith('git+') ? ['--allow-git=root'] : []), inShell(source)]
}

/** By the folders in which Node.js looks, not by the exports of the package, whose build may be missing. */
function isInstalled(dir: string): boolean {
  if (existsSync(join(dir, 'node_modules', NAME, 'package.json'))) return true
  return dirname(dir) !== dir && isInstalled(dirname(dir))
}

/**
 * What npm has installed the package from; `npm install` accepts it again. If that is unknown, it returns the name of
 * the tarball, because anyone could publish a package under our name until Concord is released.
 */
function sourceOf(root: string): string {
  if (existsSync(join(root, '.git'))) return `git+file://${root}`
  const modules = dirname(root)
  const { packages = {} } = readLock(join(modules, '.package-lock.json'))
  const resolved = packages[`node_modules/${NAME}`]?.resolved
  if (resolved?.startsWith('file:') === true) return resolve(dirname(modules), pathIn(resolved))
  if (resolved === undefined) return `./${NAME}-${VERSION}.tgz`
  // A registry keeps its tarballs under `NAME/-/`. Any other URL is that of a git repository, or of a tarball elsewhere.
  return resolved.includes(`/${NAME}/-/`) ? NAME : resolved
}

const pathIn = (url: string): string =>
  url.startsWith('file://') ? fileURLToPath(url) : decodeURI(url.slice('file:'.length))

interface Lock {
  readonly packages?: Readonly<Record<string, { readonly resolved?: string } | undefined>>
}

/** npm writes this file beside the packages, but not for global ones. */
function readLock(file: string): Lock {
  try {
    return JSON.parse(readFileSync(file, 'utf8')) as Lock
  } catch {
    return {}
  }
}
