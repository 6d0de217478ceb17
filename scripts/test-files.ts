/**
 * Which test files run where. `npm run test:slow` runs the files named `*.slow.test.ts`, and `npm test` all others,
 * except those of `test/tools` and `test/packaging`, which need more than Node.js and npm, or a build of their own. A
 * test compares these lists with the existing files.
 */
import { globSync } from 'node:fs'
import { sep } from 'node:path'

/**
 * Folders whose files run in one process: they leave nothing behind in it, and loading the sources takes most of
 * their time.
 */
export const TOGETHER: readonly string[] = [
  'auth',
  'codec',
  'compression',
  'event-stream',
  'http',
  'machine',
  'node',
  'prometheus',
  'raft',
  'rights',
  'store',
]

/**
 * Folders whose tests give the same results on every version of Node.js: tests of other folders cover everything that
 * they need of it.
 */
export const SAME_EVERYWHERE: readonly string[] = [
  'audit',
  'auth',
  'backup',
  'changes',
  'chaos',
  'cli',
  'cluster',
  'deploy',
  'dev',
  'docs',
  'event-stream',
  'machine',
  'node',
  'prometheus',
  'query',
  'raft',
  'rights',
  'sim',
  'sim-node',
  'watches',
]

const OWN_SCRIPT: readonly string[] = ['tools', 'packaging']

/** The test files that one process runs: a single file, or those of a folder of `TOGETHER`. */
export interface TestProcess {
  /** The path of the file or folder, from the root. */
  readonly name: string
  readonly files: readonly string[]
}

export interface Selection {
  /** The slow files instead of the others. Each runs in a process of its own. */
  readonly slow?: boolean
  /** Leaves out the folders of `SAME_EVERYWHERE`. */
  readonly platform?: boolean
}

/** The processes of a run, for the project in `root`. */
export function testProcesses(
  root: string,
  { slow = false, platform = false }: Selection = {},
): TestProcess[] {
  const processes = new Map<string, string[]>()
  for (const found of globSync('test/**/*.test.ts', { cwd: root }).sort()) {
    const file = found.replaceAll(sep, '/')
    const folder = file.split('/')[1]!
    if (OWN_SCRIPT.includes(folder) || (platform && SAME_EVERYWHERE.includes(folder))) continue
    if (file.endsWith('.slow.test.ts') !== slow) continue
    const name = !slow && TOGETHER.includes(folder) ? `test/${folder}/` : file
    processes.set(name, [...(processes.get(name) ?? []), file])
  }
  return [...processes].map(([name, files]) => ({ name, files }))
}
