/** A fault begins and ends, and then reports whether it had an effect. */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import type { NodeCluster } from '../node-cluster.ts'

/** Ends the fault. Resolves with whether it had an effect. */
export type End = () => Promise<boolean>

export interface Fault {
  readonly name: string
  /** Faults of different kinds may be active at the same time. */
  readonly kind: 'process' | 'network' | 'disk' | 'cluster'
  /** How long it lasts, in ms; each order of magnitude has the same probability. */
  readonly lastsMs: readonly [number, number]
  /** What this machine or this cluster lacks for the fault. */
  cannot?(cluster: NodeCluster): string | undefined
  begin(cluster: NodeCluster, random: Stream): Promise<End>
}

/** Half of the time the leader, if there is one; otherwise any founder. */
export function victim(cluster: NodeCluster, random: Stream): string {
  const { leader } = cluster
  if (leader !== undefined && cluster.founders.includes(leader) && random.chance(0.5)) return leader
  return random.pick(cluster.founders)
}

export function shuffled<T>(items: readonly T[], random: Stream): T[] {
  const result = [...items]
  for (let at = result.length - 1; at > 0; at--) {
    const other = random.below(at + 1)
    ;[result[at], result[other]] = [result[other]!, result[at]!]
  }
  return result
}
