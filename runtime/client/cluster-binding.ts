/** The cluster of a client: the first one that it has reached, and then each one that continues it from a backup. */
import { ConcordError } from '../../core/errors.ts'
import type { NodeCluster } from '../protocol/messages.ts'
import type { Link } from './request.ts'

export class ClusterBinding {
  #own: NodeCluster = {}

  /** Undefined until the client has connected to a node that belongs to a cluster. */
  get id(): string | undefined {
    return this.#own.clusterId
  }

  forget(): void {
    this.#own = {}
  }

  /** Binds the client to the cluster of a node, if that is its first one, or continues its own. */
  follow(nodeCluster: NodeCluster): void {
    const { clusterId, restoredFrom } = nodeCluster
    const isOwn = this.id === undefined || (this.id === clusterId && restoredFrom !== undefined)
    if (isOwn || continues(nodeCluster, this.#own)) this.#own = { clusterId, restoredFrom }
  }

  /**
   * Why the client must not use a node; undefined if it may. Another cluster has other data: reads would not match earlier
   * ones, and writes would not reach the first cluster.
   *
   * @param hasAlternatives other endpoints may belong to the right cluster.
   */
  refusal(
    { clusterId: nodeClusterId, awaitsState }: NodeCluster,
    hasAlternatives: boolean,
  ): ConcordError | undefined {
    const expected = this.id
    if (expected === undefined || nodeClusterId === expected) return undefined
    if (awaitsState === true) {
      const text = `the node waits for its cluster or for the restore of a backup; this client uses it once it has the data of cluster ${expected}`
      const details = {
        ...(nodeClusterId !== undefined && { found: nodeClusterId }),
        expected,
        reason: 'restoring',
      }
      return new ConcordError('CANNOT_CONNECT', text, { retryable: true, details })
    }
    if (nodeClusterId === undefined) return undefined
    const text = `the node belongs to cluster ${nodeClusterId}, and this client to ${expected}: connect again to use that cluster`
    return new ConcordError('CANNOT_CONNECT', text, {
      retryable: hasAlternatives,
      details: { found: nodeClusterId, expected },
    })
  }
}

/** A cluster that is lost before its first backup is continued by the next one that restores a backup of its predecessors. */
function continues({ clusterId, restoredFrom: next }: NodeCluster, ownCluster: NodeCluster): boolean {
  if (next === undefined || clusterId === undefined) return false
  if (next.clusters.includes(ownCluster.clusterId!)) return true
  const { clusters = [], atMs = Infinity } = ownCluster.restoredFrom ?? {}
  return (
    next.atMs > atMs && !clusters.includes(clusterId) && clusters.some((id) => next.clusters.includes(id))
  )
}

/** Whether a node was refused only because it cannot tell yet which cluster it continues. */
export const isRestoring = (error: unknown): boolean =>
  ConcordError.is(error) && error.code === 'CANNOT_CONNECT' && error.details?.['reason'] === 'restoring'

/** The error for a stream or write that began over one link, if the next leads to a restored cluster; otherwise undefined. */
export function restoredBetween(before: Link | undefined, next: Link): ConcordError | undefined {
  const expected = before?.hello?.clusterId
  const nextClusterId = next.hello?.clusterId
  if (expected === undefined || nextClusterId === undefined || nextClusterId === expected) return undefined
  const text = `cluster ${expected} has ended, and cluster ${nextClusterId} continues it from a backup, which may lack its last writes`
  return new ConcordError('STOPPED', text, {
    details: { reason: 'restored', found: nextClusterId, expected },
  })
}
