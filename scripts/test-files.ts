/**
 * Which test files run where. `npm run test:tools` runs those of `test/system/tools`, which need more than Node.js and npm,
 * `npm run test:packaging` those of `test/system/packaging`, and `npm run test:windows` those of `test/system/windows`. Of the
 * others, `npm run test:slow` runs the files named `*.slow.test.ts`, and `npm test` the rest.
 * A test compares these lists with the existing files.
 */
import { globSync } from 'node:fs'
import { sep } from 'node:path'

/**
 * Folders whose files run in one process: they leave nothing behind in it, and loading and compiling the sources
 * again for each would take much of their time. Slow files never share a process.
 */
export const TOGETHER: readonly string[] = [
  'core/base',
  'core/changes',
  'core/codec',
  'core/host',
  'core/machine',
  'core/node',
  'core/raft',
  'core/raft-node',
  'core/store',
  'plugins/audit-log',
  'plugins/auth',
  'plugins/backup',
  'plugins/compression',
  'plugins/coordination',
  'plugins/event-stream',
  'plugins/http',
  'plugins/prometheus',
  'plugins/query',
  'runtime/adapters',
  'runtime/cli',
  'runtime/client',
  'runtime/config',
  'runtime/dev',
  'runtime/discovery',
  'runtime/postgres',
  'runtime/server',
  'runtime/storage',
  'runtime/testing',
  'runtime/transport',
  'system/cluster',
  'system/deploy',
  'system/docs',
  'system/rights',
]

/** Files of those folders that change or inspect their whole process. */
const ALONE: readonly string[] = [
  'test/core/host/resolve.test.ts',
  'test/plugins/query/without-re2js.test.ts',
]

/**
 * Folders whose tests give the same results on every version of Node.js: tests of other folders cover everything that
 * they need of it.
 */
export const SAME_EVERYWHERE: readonly string[] = [
  'core/base',
  'core/changes',
  'core/host',
  'core/machine',
  'core/node',
  'core/raft',
  'core/raft-node',
  'core/store',
  'plugins/audit-log',
  'plugins/auth',
  'plugins/backup',
  'plugins/coordination',
  'plugins/event-stream',
  'plugins/otel',
  'plugins/prometheus',
  'plugins/query',
  'runtime/adapters',
  'runtime/cli',
  'runtime/dev',
  'runtime/testing',
  'sim/node',
  'sim/raft',
  'support/watches',
  'system/chaos',
  'system/cluster',
  'system/deploy',
  'system/docs',
  'system/rights',
]

/** Whether a file runs with `--platform`, where its folder says the opposite. */
const ON_PLATFORM: Readonly<Record<string, boolean>> = {
  // Worker threads, the exit of a process that has one, and the event loop's histogram.
  'test/plugins/audit-log/thread.slow.test.ts': true,
  'test/plugins/audit-log/write-failures.slow.test.ts': true,
  'test/plugins/prometheus/event-loop.test.ts': true,
  // The timers of Node.js, and the context of traces.
  'test/core/store/fake-timers.test.ts': true,
  'test/plugins/otel/application.test.ts': true,
  // Reads the source.
  'test/architecture.test.ts': false,
}

/** All files that are named above. */
export const NAMED_FILES: readonly string[] = [...ALONE, ...Object.keys(ON_PLATFORM)]

/** The test files that one process runs: a single file, or those of a folder of `TOGETHER`. */
export interface TestProcess {
  /** The path of the file or folder, from the root. */
  readonly name: string
  readonly files: readonly string[]
}

/** `quick` is `npm test`. `platform` has the quick and slow files that may differ on another Node.js. */
export type Selection = 'quick' | 'slow' | 'tools' | 'windows' | 'platform'

/** The folders that have a selection of their own. */
const KIND_OF: Readonly<Record<string, Selection>> = { 'system/tools': 'tools', 'system/windows': 'windows' }

/** The processes of a run, for the project in `root`. */
export function testProcesses(root: string, selection: Selection): TestProcess[] {
  const processes = new Map<string, string[]>()
  for (const found of globSync('test/**/*.test.ts', { cwd: root }).sort()) {
    const file = found.replaceAll(sep, '/')
    const folder = file.split('/').slice(1, 3).join('/')
    const slow = file.endsWith('.slow.test.ts')
    const kind = KIND_OF[folder] ?? (slow ? 'slow' : 'quick')
    const isOnPlatform = ON_PLATFORM[file] ?? (!(folder in KIND_OF) && !SAME_EVERYWHERE.includes(folder))
    const isSelected = selection === 'platform' ? isOnPlatform : selection === kind
    if (folder === 'system/packaging' || !isSelected) continue
    const name = TOGETHER.includes(folder) && !slow && !ALONE.includes(file) ? `test/${folder}/` : file
    processes.set(name, [...(processes.get(name) ?? []), file])
  }
  return [...processes].map(([name, files]) => ({ name, files }))
}

/**
 * The processes for the names on a command line. A folder stands for the files of the selection in it. Any other name,
 * a file or a pattern, is left to the test runner.
 */
export function processesFor(root: string, selection: Selection, names: readonly string[]): TestProcess[] {
  const all = testProcesses(root, selection)
  const folders = names.map((name) => name.replace(/\/?$/, '/'))
  const inFolders = all
    .map(({ name, files }) => ({
      name,
      files: files.filter((file) => folders.some((folder) => file.startsWith(folder))),
    }))
    .filter(({ files }) => files.length > 0)
  const covered = inFolders.flatMap(({ files }) => files)
  const others = names.filter(
    (name, at) => !covered.some((file) => file === name || file.startsWith(folders[at]!)),
  )
  return [...inFolders, ...others.map((name) => ({ name, files: [name] }))]
}
