/** The node that a fault affects: chosen when it is due, not when the plan is made. */
import type { Target } from './plan.ts'
import type { Node, SimulatedCluster } from './cluster.ts'

export function find(cluster: SimulatedCluster, target: Target): Node | undefined {
  if (target !== 'leader') return cluster.slots[target]
  return leaderOf(cluster)
}

/** The node that considers itself leader in the highest term. */
export function leaderOf(cluster: SimulatedCluster): Node | undefined {
  let found: Node | undefined
  for (const node of cluster.slots) {
    if (!node?.raft || node.leadership.role !== 'leader') continue
    if (!found || node.leadership.term > found.leadership.term) found = node
  }
  return found
}
