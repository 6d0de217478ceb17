// Runs after `npm ci` or `npm install` in a clone, also in the one that npm makes to install the package from git. It gets a
// supported Node.js if the machine's own is not, and builds dist/, which is not in the repository.
//
// It is the script `postprepare`, because npm warns everyone who installs a tarball that has a script `prepare`. It is
// JavaScript, because it runs on the machine's own Node.js.

import { spawnSync } from 'node:child_process'
import { existsSync, linkSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const OLDEST_MAJOR = 26
/** The registry does not have every version for every machine, so another of the same major is the second choice. */
const VERSIONS = ['26.15.1', '26']

const root = fileURLToPath(new URL('..', import.meta.url))
const modules = join(root, 'node_modules')

/** Puts Node.js into node_modules/.bin/, where npm's scripts find it first, and returns its path. */
function installNode() {
  const { platform, arch } = process
  const system = `${platform === 'win32' ? 'win' : platform}-${arch}`
  const name = system === 'darwin-arm64' ? `node-bin-${system}` : `node-${system}`
  const file = platform === 'win32' ? 'node.exe' : 'node'
  const folder = join(modules, '.node')
  mkdirSync(folder, { recursive: true })
  writeFileSync(join(folder, 'package.json'), '{}')
  const options = '--prefix . --global=false --no-save --ignore-scripts --no-audit --no-fund --loglevel=error'
  const install = (version) =>
    spawnSync(`npm install ${options} ${name}@${version}`, { cwd: folder, shell: true, encoding: 'utf8' })
  let failure = ''
  for (const version of VERSIONS) {
    const { status, stderr } = install(version)
    failure = stderr
    if (status !== 0) continue
    const path = join(modules, '.bin', file)
    mkdirSync(join(modules, '.bin'), { recursive: true })
    rmSync(path, { force: true })
    linkSync(join(folder, 'node_modules', name, 'bin', file), path)
    return path
  }
  console.error(
    `${failure}Concord needs Node.js ${OLDEST_MAJOR} or later. This is ${process.versions.node}, and npm could not install ` +
      `${name}. Install a newer Node.js, and run the command again.`,
  )
  process.exit(1)
}

// Without the development dependencies there is nothing to run.
if (existsSync(join(modules, 'typescript'))) {
  const isSupported = Number.parseInt(process.versions.node, 10) >= OLDEST_MAJOR
  const node = isSupported ? process.execPath : installNode()
  // `npm ci` is for work on the repository, where every command that needs dist/ builds it.
  if (process.env.npm_command !== 'ci' && !existsSync(join(root, 'dist'))) {
    const { status, error } = spawnSync(node, [join(root, 'scripts/build.ts')], { stdio: 'inherit' })
    if (error) throw error
    process.exitCode = status ?? 1
  }
}
