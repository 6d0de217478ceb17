/** What an implementation of the replicated log is built from, and what it returns to `open`. */
import type { NodeChangeLog } from '../../../engine/change-log/change-log.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { NodeLimits, NodeListener, NodeStart } from '../../../engine/node/node-state.ts'
import type { StartableLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, Entropy } from '../../../engine/ports.ts'
import type { NodeId } from '../../../core/raft/index.ts'
import type { Telemetry } from '../../../core/telemetry.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import type { StartAct } from '../accept-loss.ts'
import { buffersOf, memoryLimits, memoryOfProcess } from '../memory-limits.ts'
import type { AutopilotParts } from '../managed/autopilot-parts.ts'
import type { Peers } from '../node-peers.ts'
import type { NodeRun } from '../node-run.ts'
import type { NodeStorage } from '../node-storage.ts'

export interface LogParts extends Pick<
  NodeStart,
  'slices' | 'sliceSettings' | 'objectionOfStandbys' | 'plugins' | 'valuePlugins' | 'urls' | 'reports'
> {
  readonly id: NodeId
  readonly config: ResolvedConfig
  readonly act: StartAct
  readonly clock: Clock
  readonly entropy: Entropy
  readonly telemetry: Telemetry
  readonly logger: Log
  readonly storage: NodeStorage
  readonly dataDir: string | undefined
  /** Undefined on a node that is configured without peers. */
  readonly peers: Peers | undefined
  readonly createEndWatch?: AutopilotParts['createEndWatch']
  readonly changeLog: NodeChangeLog | undefined
  readonly events: NodeListener
  /** Undefined unless the node can start again. */
  readonly run: NodeRun | undefined
}

export interface OpenedLog {
  readonly log: StartableLog
  /** Before `log.start()`: accepts connections from peers. */
  listen?(): Promise<void>
  /** After `log.start()`: puts the configured settings into effect, or begins to search for the cluster. */
  join(): Promise<void>
}

export function nodeLimits({ config, peers }: LogParts): NodeLimits {
  const { queueBytes, logBytes } = buffersOf(config)
  return {
    entryBytes: config.limits.entryBytes,
    queueBytes,
    snapshotLogBytes: logBytes,
    mayExtendLog: !config.sources.has('snapshot.logBytes'),
    memory: memoryLimits(config, memoryOfProcess()),
    records: config.records,
    voters: peers?.voters ?? 1,
    autopilot:
      config.membershipPlugin === undefined
        ? undefined
        : {
            zone: config.node.zone,
            wantedVoters: config.cluster?.voters,
            hasFixedMembers: config.cluster?.members !== undefined,
          },
  }
}
