// Runs the tests of adapters, recipes and optional peers on the newest versions that we admit (newest.ts):
//   npm run test:newest                                        checks the types, and runs all of these tests
//   npm run test:newest -- test/system/tools/nestjs.test.ts    the named files or folders
//   npm run test:newest -- types                               only checks the types
// Options such as --test-name-pattern=… go to the test runner. It works in a temporary copy of the checkout, which it
// installs without our lockfiles.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { copyCheckout } from './copy-checkout.ts'
import { NEWEST_TESTS, admittedRange } from './newest.ts'
import { type Selection, testProcesses } from './test-files.ts'

type Ranges = Record<string, string>

const SETS = ['test', 'tools']
const INSTALL = [
  'install',
  '--include=dev',
  '--ignore-scripts',
  '--no-audit',
  '--no-fund',
  '--loglevel=error',
]

const root = join(import.meta.dirname, '..')
const readJson = <T>(...path: string[]): T => JSON.parse(readFileSync(join(...path), 'utf8')) as T
const filesOf = (...selections: Selection[]): string[] =>
  testProcesses(root, ...selections).flatMap(({ files }) => files)

/** Each suite has its files, and the arguments with which Node.js runs them. */
const suites = [
  { name: 'tests', files: filesOf('quick', 'static'), args: ['scripts/test.ts'] },
  { name: 'slow tests', files: filesOf('slow'), args: ['scripts/test.ts', '--slow'] },
  { name: 'tests with tools', files: filesOf('tools'), args: ['scripts/test.ts', '--tools'] },
  { name: 'package', files: filesOf('package'), args: ['scripts/test.ts', '--package'] },
]

/** What each check changes in tsconfig.json. */
const TYPE_CHECKS = {
  // Without `outDir`, the name of the package leads to the declarations in dist/, as it does for users.
  'types of the package and the examples': {
    include: ['dist/**/*.d.ts', 'docs'],
    // These have a config of their own, with which their tests compile them.
    exclude: ['docs/examples/nestjs', 'docs/examples/concord-plugin-*'],
    compilerOptions: { outDir: null, skipLibCheck: false },
  },
  // These tests pass each adapter to its library. They import our sources, which are written for the locked @types/node.
  'types of the adapters': {
    include: ['test/runtime/adapters'],
    compilerOptions: { typeRoots: [join(root, 'node_modules/@types')] },
  },
}

const given = process.argv.slice(2)
const options = given.filter((one) => one.startsWith('-'))
const named = given.filter((one) => !one.startsWith('-'))
const selected = named.length > 0 ? named : ['types', ...NEWEST_TESTS]
const known = suites.flatMap(({ files }) => files)
const unknown = selected.find((name) => name !== 'types' && !known.some((file) => file.startsWith(name)))
if (unknown !== undefined) {
  console.error(
    `tests to run: found "${unknown}", expected "types", or a test file or folder such as test/runtime/adapters`,
  )
  process.exit(2)
}

const copy = mkdtempSync(join(realpathSync(tmpdir()), 'concord-newest-'))
const stopping = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => stopping.abort())

/** Resolves to whether the command succeeded. After a signal it waits for the command's end, and throws. */
async function run(command: string, args: readonly string[], cwd: string = copy): Promise<boolean> {
  const child = spawn(command, args, {
    cwd,
    env: { ...process.env, TEST_VERSIONS: 'newest' },
    stdio: 'inherit',
  })
  const stop = (): void => void child.kill()
  stopping.signal.addEventListener('abort', stop)
  const [code] = (await once(child, 'close')) as [number | null]
  stopping.signal.removeEventListener('abort', stop)
  stopping.signal.throwIfAborted()
  return code === 0
}

async function prepare(command: string, args: readonly string[], cwd: string = copy): Promise<void> {
  if (!(await run(command, args, cwd))) throw new Error(`"${command} ${args.join(' ')}" failed in ${cwd}`)
}

/** Chooses the versions of a manifest anew, and prints them beside those of our lockfile. */
async function renew(folder: string, ...flags: string[]): Promise<void> {
  console.log(`\n== versions of ${join(folder, 'package.json')}`)
  const dir = join(copy, folder)
  const readLock = () =>
    readJson<{ packages: Record<string, { version: string }> }>(dir, 'package-lock.json').packages
  const locked = readLock()
  const manifest = readJson<{ dependencies?: Ranges; devDependencies: Ranges }>(dir, 'package.json')
  const { dependencies, devDependencies } = manifest
  for (const [name, range] of Object.entries(devDependencies))
    devDependencies[name] = admittedRange(name, range)
  writeFileSync(join(dir, 'package.json'), JSON.stringify(manifest, undefined, 2))
  rmSync(join(dir, 'package-lock.json'))
  await prepare('npm', [...INSTALL, ...flags], dir)
  const chosen = readLock()
  for (const name of Object.keys({ ...dependencies, ...devDependencies })) {
    const [ours, newest] = [locked, chosen].map((packages) => packages[`node_modules/${name}`]?.version)
    console.log(`${name} ${newest}${newest === ours ? '' : ` (locked: ${ours})`}`)
  }
}

const failed: string[] = []
async function check(name: string, args: readonly string[]): Promise<void> {
  console.log(`\n== ${name}, on the newest versions`)
  if (!(await run(process.execPath, args))) failed.push(name)
}

try {
  copyCheckout(copy)
  await renew('.')
  for (const set of SETS) await renew(`scripts/packages/${set}`, '--package-lock-only')
  await prepare(process.execPath, ['scripts/packages.ts', ...SETS])
  await prepare(process.execPath, ['scripts/build.ts'])
  if (selected.includes('types')) {
    for (const [name, config] of Object.entries(TYPE_CHECKS)) {
      writeFileSync(
        join(copy, 'tsconfig.newest.json'),
        JSON.stringify({ extends: './tsconfig.json', ...config }),
      )
      await check(name, ['node_modules/typescript/bin/tsc', '-p', 'tsconfig.newest.json'])
    }
  }
  for (const { name, files, args } of suites) {
    const chosen = files.filter((file) => selected.some((start) => file.startsWith(start)))
    if (chosen.length > 0) await check(name, [...args, ...options, ...chosen])
  }
} catch (error) {
  failed.push((error as Error).message)
} finally {
  rmSync(copy, { recursive: true, force: true, maxRetries: 3 })
}
console.log(`\n== the newest versions ${failed.length === 0 ? 'passed' : `FAILED: ${failed.join('; ')}`}`)
process.exitCode = failed.length === 0 ? 0 : 1
