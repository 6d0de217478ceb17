// Installs the development packages that the build and `npm start` do not need. They are kept out of the repository's
// manifest, because npm installs all of that for `npm ci` and for every install from git.
//   node scripts/packages.ts test bench      the named sets, each a folder of scripts/packages/
//   node scripts/packages.ts                 all sets
//
// A set is installed in node_modules/.packages/, in a folder named after the hash of its manifest and lockfile. The
// packages that it names are then linked into node_modules/, where the sources, the tests and the compiler look for
// them. A folder gets its name only when it is complete, so commands that run at once need no lock.

import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { move, remove } from './move-files.ts'

interface Locked {
  readonly version?: string
  readonly bin?: Readonly<Record<string, string>>
}

const FILES = ['package.json', 'package-lock.json']
/** No package of a set needs its install script: binaries come as optional dependencies. */
const INSTALL =
  'npm ci --include=dev --include=optional --ignore-scripts --no-audit --no-fund --loglevel=error'
const IS_WINDOWS = process.platform === 'win32'

const root = fileURLToPath(new URL('..', import.meta.url))
const sets = join(root, 'scripts/packages')
const modules = join(root, 'node_modules')

const readJson = <T>(...path: string[]): T => JSON.parse(fs.readFileSync(join(...path), 'utf8')) as T

function isIntact(folder: string): boolean {
  const { packages } = readJson<{ packages: object }>(folder, 'node_modules/.package-lock.json')
  return Object.keys(packages).every((path) => fs.existsSync(join(folder, path)))
}

/**
 * Where the set is, or is to be installed. An `npm install` in the repository removes the links, and with them the
 * packages nested in their targets. Such a folder is passed over, because to replace it would need a lock.
 */
function folderOf(set: string): string {
  const hash = createHash('sha256').update(`${process.platform} ${process.arch}`)
  for (const file of FILES) hash.update(fs.readFileSync(join(sets, set, file)))
  const name = `${set}-${hash.digest('hex').slice(0, 12)}`
  for (let copy = 1; ; copy++) {
    const folder = join(modules, '.packages', `${name}-${copy}`)
    if (!fs.existsSync(folder) || isIntact(folder)) return folder
  }
}

/** Whether the repository's own `npm ci` has put this version into node_modules/. Throws if it has put another. */
function isInstalledByNpm(name: string, { version }: Locked): boolean {
  const path = join(modules, name)
  if (fs.lstatSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return false
  const found = readJson<Locked>(path, 'package.json').version
  if (found === version) return true
  throw new Error(`node_modules/${name} has version ${found}, expected ${version}: run "npm ci"`)
}

async function download(set: string, folder: string): Promise<void> {
  console.error(`Installing the packages of scripts/packages/${set}`)
  fs.mkdirSync(dirname(folder), { recursive: true })
  const fresh = `${folder}.${process.pid}.new`
  try {
    fs.mkdirSync(fresh, { recursive: true })
    for (const file of FILES) fs.copyFileSync(join(sets, set, file), join(fresh, file))
    // Stdout belongs to the command that needs the packages.
    const npm = spawn(INSTALL, { cwd: fresh, shell: true, stdio: ['ignore', 'ignore', 'inherit'] })
    const [code] = (await once(npm, 'exit')) as [number | null]
    if (code !== 0) {
      throw new Error(
        `npm could not install scripts/packages/${set}. The first command that needs these packages downloads ` +
          'them, so it must reach the npm registry. To work offline, run "npm run packages" beforehand.',
      )
    }
    await move(fresh, folder)
  } catch (error) {
    // Another command may have installed the same set meanwhile.
    if (!fs.existsSync(folder)) throw error
  } finally {
    await remove(fresh)
  }
}

/** Points `path` at `target`. Except on Windows, a process that reads `path` meanwhile finds the old or the new one. */
async function link(target: string, path: string): Promise<void> {
  if (fs.existsSync(path) && fs.realpathSync(path) === fs.realpathSync(target)) return
  fs.mkdirSync(dirname(path), { recursive: true })
  const fresh = `${path}.${process.pid}.new`
  fs.symlinkSync(relative(dirname(path), target), fresh, 'junction')
  if (IS_WINDOWS) await remove(path)
  await move(fresh, path)
}

async function linkCommand(command: string, installed: string): Promise<void> {
  const [from, to] = [join(installed, '.bin', command), join(modules, '.bin', command)]
  if (!IS_WINDOWS) return link(from, to)
  // There a command is three scripts, which reach their package by a relative path.
  for (const extension of ['', '.cmd', '.ps1']) fs.copyFileSync(from + extension, to + extension)
}

async function install(set: string): Promise<void> {
  const { devDependencies } = readJson<{ devDependencies: object }>(sets, set, 'package.json')
  const { packages } = readJson<{ packages: Record<string, Locked> }>(sets, set, 'package-lock.json')
  const lockedOf = (name: string): Locked => packages[`node_modules/${name}`] ?? {}
  const names = Object.keys(devDependencies).filter((name) => !isInstalledByNpm(name, lockedOf(name)))
  if (names.length === 0) return
  const folder = folderOf(set)
  if (!fs.existsSync(folder)) await download(set, folder)
  const installed = join(folder, 'node_modules')
  for (const name of names) {
    await link(join(installed, name), join(modules, name))
    for (const command of Object.keys(lockedOf(name).bin ?? {})) await linkCommand(command, installed)
  }
}

const known = fs.readdirSync(sets).filter((set) => fs.existsSync(join(sets, set, 'package.json')))
const named = [...new Set(process.argv.slice(2))]
const unknown = named.find((set) => !known.includes(set))
if (unknown !== undefined) {
  console.error(`set of packages: found "${unknown}", expected one of ${known.join(', ')}`)
  process.exit(2)
}
for (const result of await Promise.allSettled((named.length > 0 ? named : known).map(install))) {
  if (result.status === 'fulfilled') continue
  console.error((result.reason as Error).message)
  process.exitCode = 1
}
