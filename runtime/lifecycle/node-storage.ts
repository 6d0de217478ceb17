/** The storage of a node, in files or in memory: its identity, its log, its snapshots. */
import { type ResolvedConfig, filesIn } from '../config/index.ts'
import type { ChangeStore, Entropy, IdentityStore, LogStore, SnapshotStore } from '../../engine/ports.ts'
import { hasEnded } from '../../engine/node/state-errors.ts'
import type { FileStorage } from '../storage/file/storage.ts'
import { MemoryIdentity, openMemoryStorage } from '../storage/memory.ts'
import type { NodeRun } from './node-run.ts'
import type { SystemPorts } from '../system/system-ports.ts'

/** The storage of a node: durable files, or memory. */
export interface NodeStorage extends Partial<
  Pick<FileStorage, 'dir' | 'commits' | 'verify' | 'watch' | 'deleteFormerData'>
> {
  readonly identity: IdentityStore
  /** Id of this run, and of the previous one; null if there was none, or for storage in memory. */
  readonly runId: string
  readonly previousRunId: string | null
  /**
   * Acknowledged writes of this node may be lost: it must not vote until it has caught up with a leader, or the operator
   * has accepted the loss. Valid once the log is recovered; false after `settle`.
   */
  readonly tailInDoubt: boolean
  /** A warning for the operator about the directory; undefined if there is none. */
  readonly warning?: string | undefined
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  /** Takes no space until it is used. */
  readonly changes: ChangeStore
  /** Ends the doubt about the end of the log. Must be called after the log is recovered. */
  settle(): Promise<void>
  close(clean: boolean): Promise<void>
}

/** Opens the storage of a node: `openStorage`, or a function of a test. Rejects if a node cannot start on it. */
export type OpenStorage = (
  config: ResolvedConfig,
  system: SystemPorts & { readonly run?: NodeRun | undefined },
) => Promise<NodeStorage>

/** Opens the storage that the config selects. A process on PostgreSQL keeps its identity and its change log in memory. */
export const openStorage: OpenStorage = async (config, system) => {
  const formerClusterId = hasEnded(system.run?.after) ? undefined : config.cluster && system.run?.clusterId
  if (filesIn(config) === undefined) return inMemory(config.node.id, system.entropy, formerClusterId)
  const { filesOf } = await import('./node-files.ts')
  return filesOf(config, system)
}

/** Creates a new incarnation at every start, because the node has forgotten its votes. */
function inMemory(name: string, entropy: Entropy, formerClusterId: string | undefined): NodeStorage {
  const { log, snapshots, changes } = openMemoryStorage()
  return {
    identity: new MemoryIdentity(name, entropy.id(), formerClusterId),
    runId: entropy.id(),
    previousRunId: null,
    tailInDoubt: false,
    log,
    snapshots,
    changes,
    settle: async () => {},
    close: async (clean) => {
      await log.close(clean)
      await snapshots.close()
    },
  }
}
