/** The storage of a node in a directory. A node loads this module only if it, or a plugin, has a directory. */
import { assert } from '../../core/base/assert.ts'
import { ConcordError } from '../../core/errors.ts'
import { type ResolvedConfig, filesIn } from '../config/index.ts'
import { modeWarning } from '../storage/file/directory.ts'
import { type StorageHost, openFileStorage } from '../storage/file/storage.ts'
import type { SystemPorts } from '../system/system-ports.ts'
import { logBytesAtStart } from './memory-limits.ts'
import type { NodeStorage } from './node-storage.ts'

export { PLUGIN_LOCK } from '../storage/file/layout.ts'
export { lockDirectory } from '../storage/file/lock/lock.ts'

/** Opens the files in the directory of the config, on this machine or on the disk of another host. */
export async function filesOf(
  config: ResolvedConfig,
  { clock, entropy, ownsEventLoop }: SystemPorts,
  host?: StorageHost,
  mayBlock = true,
): Promise<NodeStorage> {
  const storage = filesIn(config)
  assert(storage !== undefined, 'only a node with a directory has files')
  const opened = await openFileStorage({
    name: config.node.id,
    clock,
    entropy,
    dir: storage.dir,
    fsync: storage.fsync,
    fsyncIntervalMs: storage.intervalMs,
    segmentBytes: storage.segmentBytes,
    host,
    mayBlock,
    // A member must send its heartbeats while its disk is slow. Without `cluster`, a node has no peers as long as it runs.
    writesDirectly: ownsEventLoop === true && config.cluster === undefined,
    mostLoadedBytes: logBytesAtStart(),
  })
  return {
    warning: host === undefined ? await modeWarning(opened.dir) : undefined,
    dir: opened.dir,
    verify: opened.verify,
    watch: (others, onRepair) => opened.watch(others, onRepair),
    identity: opened.identity,
    runId: opened.runId,
    previousRunId: opened.previousRunId,
    get tailInDoubt() {
      return opened.dirtyRelaxed
    },
    log: opened.log,
    snapshots: opened.snapshots,
    changes: opened.changes,
    commits: opened.commits,
    deleteFormerData: () => opened.deleteFormerData(),
    settle: () => opened.settle(),
    close: (clean) => opened.close(clean),
  }
}

/** Opens the files on this machine, or returns the error `DIRECTORY_LOCKED`. Never blocks the thread to wait for the lock. */
export async function filesIfFree(
  config: ResolvedConfig,
  system: SystemPorts,
): Promise<NodeStorage | ConcordError> {
  try {
    return await filesOf(config, system, undefined, false)
  } catch (error) {
    if (ConcordError.is(error) && error.code === 'DIRECTORY_LOCKED') return error
    throw error
  }
}
