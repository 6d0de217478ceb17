/**
 * Deals with the data of a cluster that has ended for good. The node restarts without that data, and sets it aside in
 * the folder before-rejoin. The folder is deleted only once the next cluster has restored the saved state.
 */
import { endedError } from '../../../engine/node/state-errors.ts'
import type { DiskCall, Log } from '../../../engine/plugin.ts'
import type { IdentityStore } from '../../../engine/ports.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import type { FirstState } from './first-state.ts'

export interface EndedDataParts {
  readonly logger: Log
  readonly identity: IdentityStore
  readonly firstState: FirstState
  readonly deleteFormerData: () => Promise<void> | undefined
  /** Aborts when the node begins to stop. */
  readonly signal: AbortSignal
}

/**
 * Records that the next start must be without data, and fails the node with an error that makes it restart. Does
 * nothing if the node is leaving, or if its log ends in another term than when the keeper was asked.
 */
export async function restartEmpty(parts: EndedDataParts, node: RaftNode, call: DiskCall): Promise<void> {
  const { identity } = parts
  if (node.consensus.durable.term !== call.term || node.autopilot?.isLeaving === true) return
  const restart = { mustRejoin: true, hasEnded: true } as const
  // A node that was about to rejoin has no cluster id, and has set its data aside already. So record here which ended
  // cluster that data belongs to.
  const endedClusterId = identity.endedClusterId ?? call.clusterId
  await identity.update(identity.clusterId === '' ? { ...restart, endedClusterId } : restart)
  node.fail(endedError(call.clusterId))
}

/** Deletes the data that was set aside, if the present cluster is known to continue the cluster that had ended. */
export async function releaseFormerData(parts: EndedDataParts): Promise<void> {
  const { identity, firstState, logger, deleteFormerData, signal } = parts
  const { clusterId, endedClusterId } = identity
  const { formerClusters } = Object(firstState.origin) as { readonly formerClusters?: unknown }
  const continuesEndedCluster = [clusterId, formerClusters].flat().includes(endedClusterId)
  if (continuesEndedCluster) {
    await deleteFormerData()?.catch((err: unknown) =>
      logger.warn({ err }, 'cannot delete the folder before-rejoin'),
    )
  } else {
    logger.warn(
      `the folder before-rejoin keeps the data of cluster ${endedClusterId}, which this cluster is not known to continue`,
    )
  }
  // Do not pass `mayDefer`, because a restart must not lose this update. While `endedClusterId` is set, `setAside`
  // may delete the node's present data instead of keeping it.
  if (!signal.aborted) await identity.update({ endedClusterId: undefined })
}
