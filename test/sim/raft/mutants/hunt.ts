/** Runs the simulator, or a named test, on a copy of the source with one mutant, in its own directory. */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Mutant, NamedTest } from './mutant.ts'

export const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** The paths that each simulator needs. */
const CORE = [
  'core/raft',
  'core/base',
  'engine/helpers',
  'runtime/testing',
  'test/sim/raft',
  'test/support/raft-invariants.ts',
]
const NODE = [
  'core',
  'engine',
  'plugins',
  'runtime',
  'package.json',
  'test/sim/raft',
  'test/sim/node',
  'test/support',
]
/** The folders that a named test needs. */
const TESTS = ['core', 'engine', 'plugins', 'runtime', 'package.json', 'test', 'scripts/test-clock.ts']
const TEST_TIMEOUT_MS = 240_000

export interface Verdict {
  readonly caught: boolean
  /** The number of seeds that ran. */
  readonly seeds: number
  readonly invariant: string
}

/** Runs one mutant in a copy of the core and the simulator, for at most `seeds` seeds. */
export function hunt(mutant: Mutant, seed: number, seeds: number): Verdict {
  return inCopy(mutant.needs === 'node' ? NODE : CORE, (directory) => {
    insert(mutant, directory)
    return runSimulator(directory, mutant, seed, seeds)
  })
}

/** Returns the error with which the test fails on the mutant; undefined if it passes. Throws unless it passes without the mutant. */
export function huntByTest(mutant: Mutant, test: NamedTest): string | undefined {
  return inCopy(TESTS, (directory) => {
    const failure = runTest(directory, test)
    if (failure !== undefined)
      throw new Error(`the test of ${mutant.id} fails without the mutant: ${failure}`)
    insert(mutant, directory)
    return runTest(directory, test)
  })
}

let scratch: string | undefined

/** The compile cache goes by path and content, so all copies have one path, and only the mutated files are compiled again. */
function scratchDirectory(): string {
  if (scratch !== undefined) return scratch
  const created = mkdtempSync(join(tmpdir(), 'concord-mutant-'))
  process.once('exit', () => rmSync(created, { recursive: true }))
  return (scratch = created)
}

const withCache = (): NodeJS.ProcessEnv => ({
  ...process.env,
  NODE_COMPILE_CACHE: join(scratchDirectory(), 'compiled'),
})

export function inCopy<T>(paths: readonly string[], run: (directory: string) => T): T {
  const directory = join(scratchDirectory(), 'source')
  mkdirSync(directory)
  try {
    writeFileSync(join(directory, 'package.json'), '{"type":"module"}')
    for (const path of paths) {
      cpSync(join(root, path), join(directory, path), { recursive: true })
    }
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
    return run(directory)
  } finally {
    rmSync(directory, { recursive: true })
  }
}

function insert({ edits }: Mutant, directory: string): void {
  for (const { file, find, put } of edits) patch(join(directory, file), find, put)
}

function patch(file: string, find: string, put: string): void {
  const source = readFileSync(file, 'utf8')
  const found = source.split(find).length - 1
  if (found !== 1) throw new Error(`${file} has ${found} places to patch, expected 1: ${find}`)
  writeFileSync(
    file,
    source.replace(find, () => put),
  )
}

/** Returns the start of the test's error, if it fails. Throws if its file does not load, or if it is missing or hangs. */
function runTest(directory: string, { file, pattern }: NamedTest): string | undefined {
  const { stdout, stderr, status, error } = spawnSync(
    process.execPath,
    ['--test-reporter=tap', '--test-force-exit', `--test-name-pattern=${String(pattern)}`, file],
    { cwd: directory, env: withCache(), encoding: 'utf8', timeout: TEST_TIMEOUT_MS, killSignal: 'SIGKILL' },
  )
  const results = [...stdout.matchAll(/^ *(ok|not ok) \d+ - (.*)$/gm)].filter(([, , name]) =>
    pattern.test(name!),
  )
  if (error !== undefined || results.length !== 1) {
    throw new Error(
      `${file} gave ${results.length} results for ${String(pattern)}, expected 1: ${error?.message ?? `status ${status}`}\n${stderr.slice(0, 2000)}`,
    )
  }
  if (results[0]![1] === 'ok') return undefined
  return /^ *error: (?:\|-\s+)?(.*)$/m.exec(stdout)?.[1] ?? 'no message'
}

function runSimulator(directory: string, { directed, needs }: Mutant, seed: number, seeds: number): Verdict {
  const main = needs === 'node' ? 'test/sim/node/main.ts' : 'test/sim/raft/main.ts'
  const { stdout, stderr, status } = spawnSync(
    process.execPath,
    [
      ...[main, '--seed', `${seed}`, '--seeds', `${seeds}`, '--no-shrink'],
      ...(directed === undefined ? [] : ['--directed', directed]),
    ],
    { cwd: directory, env: withCache(), encoding: 'utf8', maxBuffer: 1 << 28 },
  )
  const ran = Number(/^(\d+) seeds/m.exec(stdout)?.[1])
  const invariant = /^VIOLATED (.*)$/m.exec(stdout)?.[1]
  // A long run without a detection also ends like this when it has reached some states too rarely.
  const hasEnded = status === 0 || invariant !== undefined || /^too seldom/m.test(stdout)
  if (!Number.isInteger(ran) || !hasEnded) {
    throw new Error(
      `the simulator did not run: status ${status}\n${stdout.slice(0, 2000)}\n${stderr.slice(0, 2000)}`,
    )
  }
  return { caught: invariant !== undefined, seeds: ran, invariant: invariant ?? '' }
}
