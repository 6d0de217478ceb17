/**
 * Which test files run where. `npm run test:slow` runs the files named `*.slow.test.ts`, and `npm test` all others,
 * except those of `test/system/tools` and `test/system/packaging`, which need more than Node.js and npm, or a build of their own. A
 * test compares these lists with the existing files.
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
  'test/plugins/audit-log/cluster.test.ts',
  'test/plugins/audit-log/thread.test.ts',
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

/** Whether a file runs with `--platform`, where its folder says the opposite. Slow files run there only if listed. */
const ON_PLATFORM: Readonly<Record<string, boolean>> = {
  // Worker threads, the exit of a process that has one, and the event loop's histogram.
  'test/plugins/audit-log/thread.test.ts': true,
  'test/plugins/audit-log/write-failures.slow.test.ts': true,
  'test/plugins/prometheus/event-loop.test.ts': true,
  'test/runtime/thread/thread.test.ts': true,
  'test/runtime/thread/processes.slow.test.ts': true,
  // SQLite's lock, the HTTP parser, and what keeps a process alive.
  'test/runtime/storage/lock.slow.test.ts': true,
  'test/plugins/http/unread-bodies.slow.test.ts': true,
  'test/runtime/client/lifetime.slow.test.ts': true,
  // The timers of Node.js, and the context of traces.
  'test/core/store/fake-timers.test.ts': true,
  'test/plugins/otel/application.test.ts': true,
  // Reads the source.
  'test/architecture.test.ts': false,
}

/** The gate runs these only with `--release`: they do not fit into its 20 minutes. */
export const RELEASE_ONLY: readonly string[] = [
  // They repeat what the gate runs, with further seeds, offsets or kinds of store.
  'test/core/machine/snapshot.slow.test.ts',
  'test/core/raft-node/bootstrap.slow.test.ts',
  'test/plugins/auth/decisions.slow.test.ts',
  'test/plugins/backup/history.slow.test.ts',
  'test/plugins/query/differential.slow.test.ts',
  'test/runtime/storage/crash.slow.test.ts',
  'test/system/model/model.slow.test.ts',
  // Bursts, large data, long idle times, and what stays in memory.
  'test/core/node/pacing.slow.test.ts',
  'test/plugins/backup/client-readers.slow.test.ts',
  'test/plugins/backup/open-readers.slow.test.ts',
  'test/plugins/event-stream/large-batches.slow.test.ts',
  'test/plugins/http/large-answers.slow.test.ts',
  'test/plugins/otel/background.slow.test.ts',
  'test/plugins/otel/request-memory.slow.test.ts',
  'test/plugins/query/forgotten.slow.test.ts',
  'test/runtime/client/flow.slow.test.ts',
  'test/runtime/server/reads.slow.test.ts',
  'test/runtime/server/small-heap.slow.test.ts',
  'test/system/contract/long-text.slow.test.ts',
  // Other costly files.
  'test/runtime/cli/watch.slow.test.ts',
  'test/runtime/config/types.slow.test.ts',
  'test/runtime/dev/dev.slow.test.ts',
  'test/runtime/testing/conformance-beside.slow.test.ts',
  'test/runtime/testing/rightly-behind.slow.test.ts',
  'test/sim/node/seeds.slow.test.ts',
  'test/system/cluster/identity.slow.test.ts',
  'test/system/contract/encrypted.slow.test.ts',
  'test/system/contract/limits.slow.test.ts',
  'test/system/contract/retries.slow.test.ts',
  'test/system/contract/waiting.slow.test.ts',
  'test/system/deploy/nodes.slow.test.ts',
  'test/system/packages.slow.test.ts',
  'test/system/tools/console/cluster.test.ts',
  'test/system/tools/console/panels.test.ts',
  'test/system/tools/monitoring.test.ts',
  'test/system/tools/postgres/failover.test.ts',
  'test/system/tools/postgres/histories.test.ts',
  'test/system/tools/postgres/processes.test.ts',
  'test/system/tools/postgres/snapshots.test.ts',
  'test/system/tools/prometheus-rules.test.ts',
  'test/system/tools/swagger-ui.test.ts',
]

/** All files that are named above. */
export const NAMED_FILES: readonly string[] = [...ALONE, ...Object.keys(ON_PLATFORM), ...RELEASE_ONLY]

const OWN_SCRIPT: readonly string[] = ['system/tools', 'system/packaging']

/** The test files that one process runs: a single file, or those of a folder of `TOGETHER`. */
export interface TestProcess {
  /** The path of the file or folder, from the root. */
  readonly name: string
  readonly files: readonly string[]
}

/** `quick`: `npm test`. `slow`: the other files. `platform`: those of both that may differ on another Node.js. */
export type Selection = 'quick' | 'slow' | 'platform'

/** The processes of a run, for the project in `root`. */
export function testProcesses(root: string, selection: Selection): TestProcess[] {
  const processes = new Map<string, string[]>()
  for (const found of globSync('test/**/*.test.ts', { cwd: root }).sort()) {
    const file = found.replaceAll(sep, '/')
    const folder = file.split('/').slice(1, 3).join('/')
    const slow = file.endsWith('.slow.test.ts')
    const runsIn = {
      quick: !slow,
      slow,
      platform: ON_PLATFORM[file] ?? (!slow && !SAME_EVERYWHERE.includes(folder)),
    }
    if (OWN_SCRIPT.includes(folder) || !runsIn[selection]) continue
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
