/** Runs the simulator on a copy of the source with one mutant, in its own directory. */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Mutant } from './mutant.ts'

const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** The folders that each simulator needs. */
const CORE = ['core/raft', 'core/base', 'runtime/testing', 'test/sim/raft']
const NODE = [
  'core',
  'plugins',
  'runtime',
  'package.json',
  'test/sim/raft',
  'test/sim/node',
  'test/support/coordination',
  'test/support/watches',
]

export interface Verdict {
  readonly caught: boolean
  /** The number of seeds that ran. */
  readonly seeds: number
  readonly invariant: string
}

/** Runs one mutant in a copy of the core and the simulator, for at most `seeds` seeds. */
export function hunt(mutant: Mutant, seed: number, seeds: number): Verdict {
  const directory = mkdtempSync(join(tmpdir(), 'concord-mutant-'))
  try {
    writeFileSync(join(directory, 'package.json'), '{"type":"module"}')
    for (const path of mutant.needs === 'node' ? NODE : CORE) {
      cpSync(join(root, path), join(directory, path), { recursive: true })
    }
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
    for (const one of mutant.edits) patch(join(directory, one.file), one.find, one.put)
    return runSimulator(directory, mutant, seed, seeds)
  } finally {
    rmSync(directory, { recursive: true })
  }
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

function runSimulator(directory: string, { directed, needs }: Mutant, seed: number, seeds: number): Verdict {
  const main = needs === 'node' ? 'test/sim/node/main.ts' : 'test/sim/raft/main.ts'
  const { stdout, stderr, status } = spawnSync(
    process.execPath,
    [
      ...[main, '--seed', `${seed}`, '--seeds', `${seeds}`, '--no-shrink'],
      ...(directed === undefined ? [] : ['--directed', directed]),
    ],
    { cwd: directory, encoding: 'utf8', maxBuffer: 1 << 28 },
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
