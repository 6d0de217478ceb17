/**
 * Holds what differs between the two ways to found a cluster. bootstrap.ts takes the same steps for both, and asks a
 * `FoundingProtocol` wherever the answer depends on whether DNS lists all running instances.
 *
 * | question                                     | without a list   | with a list                             |
 * |----------------------------------------------|------------------|-----------------------------------------|
 * | Who must accept a founding?                  | the founders     | every listed instance                   |
 * | When is a silent coordinator given up?       | never            | when a complete list lacks it           |
 * | Does a running cluster forbid acceptances?   | no               | yes                                     |
 * | When does a founder enter a running cluster? | if it accepted   | if a majority of its founders is there  |
 */
import type { Founding, NodeDescriptor } from '../../ports.ts'
import type { NodeInfo } from '../peers/join-messages.ts'
import { type BootstrapPlan, isFounder } from './founders.ts'
import type { NodeSearch, Search } from './node-search.ts'

/** We assume that every answer of DNS lists an instance once that instance has been running for this long. */
export const LIST_LAG_MS = 30_000

/** In all methods, `accepted` is the founding that this node holds, and `seen` is the other nodes that have answered. */
export interface FoundingProtocol {
  /** Whether a node keeps its accepted founding while it asks a running cluster to admit it. */
  readonly keepsAcceptanceWhileJoining: boolean
  /** Asks the other nodes who is there. */
  search(accepted: Founding | null): Promise<Search>
  /** Whether a cluster was found that rules out all foundings. The node then accepts none, and awaits no coordinator. */
  seesCluster(seen: readonly NodeInfo[]): boolean
  /** Finds a running cluster of which this node is a founder. A founder can enter without being admitted. */
  ownCluster(accepted: Founding | null, seen: readonly NodeInfo[]): Founding | undefined
  /** Whether the coordinator, which has not answered in this search, is known to be gone. */
  isCoordinatorGone(accepted: Founding, search: Search): Promise<boolean>
  /** Whether a founding needs this node's acceptance even if the node is not a founder. */
  isWitness(node: NodeInfo): boolean
  /** Returns why the search may have missed a running cluster, or undefined if there is no reason to wait. */
  doubtBeforeFounding(search: Search): Promise<string | undefined>
}

/** Without a list of all instances, only the founders accept a founding. A silent coordinator may always return. */
export function unlistedProtocol(nodes: NodeSearch, plan: BootstrapPlan): FoundingProtocol {
  return {
    // A cluster exists, so this node's own attempt can no longer complete.
    keepsAcceptanceWhileJoining: false,
    search: () => nodes.run([], () => false),
    seesCluster: () => false,
    ownCluster: (accepted, seen) =>
      accepted !== null && seen.some(({ clusterId }) => clusterId === accepted.id) ? accepted : undefined,
    isCoordinatorGone: async () => false,
    isWitness: () => false,
    // If the config names the founders, all of them have answered, and no other node matters.
    doubtBeforeFounding: async (search) =>
      plan.kind === 'members' ? undefined : nodes.slowMemberDoubt(search),
  }
}

/**
 * If DNS lists all running instances, any number of them end up in one cluster. The coordinator needs a list that
 * includes itself, and an acceptance from every instance on it. The instances that are not founders are "witnesses", and
 * join afterwards. If there are two coordinators, the one with the newer list finds the other on it and needs its
 * acceptance, so they cannot both succeed. The list can also show that a coordinator is gone. Both decisions need a list
 * that is complete, and newer than every node on it. `NodeSearch.doubt` checks that.
 *
 * @param canAdmit whether a node is a member of a cluster that this node may join.
 */
export function listedProtocol(
  nodes: NodeSearch,
  self: NodeDescriptor,
  canAdmit: (node: NodeInfo) => boolean,
): FoundingProtocol {
  /**
   * The only state of this protocol: the founding whose coordinator was last found silent, and the monotonic time of the
   * first such round. This node had accepted the founding by then.
   */
  let acceptance: { readonly id: string; readonly sinceMs: number } | undefined
  return {
    // A later answer of DNS may be a cached one from before the cluster existed, and must not lead to a second cluster.
    keepsAcceptanceWhileJoining: true,
    search(accepted) {
      // Also ask the founders, because DNS may not list them yet.
      const founderAddresses = accepted?.members.map(({ address }) => address) ?? []
      // One member is enough in order to join. A founder needs more answers, because `ownCluster` counts them.
      const isOfOwnCluster = ({ founding }: NodeInfo): boolean =>
        founding !== null && isFounder(self, founding)
      return nodes.run(founderAddresses, (node) => canAdmit(node) && !isOfOwnCluster(node))
    },
    seesCluster: (seen) => seen.some(({ clusterId }) => clusterId !== null),
    ownCluster(_accepted, seen) {
      // Enter only if a majority of the founders is present. Otherwise, founders that are too few for an election would
      // keep each other in the cluster for ever: each one that steps back would see another, and enter again.
      const hasMajority = (founding: Founding): boolean =>
        2 * [self, ...seen].filter((node) => isFounder(node, founding)).length > founding.members.length
      const foundings = seen.filter(canAdmit).flatMap((node) => node.founding ?? [])
      return foundings.find((founding) => isFounder(self, founding) && hasMajority(founding))
    },
    // The founders were running when this node accepted, so after `LIST_LAG_MS` DNS lists all that still run. It is then
    // enough that every listed instance has answered.
    async isCoordinatorGone({ id }, { startedMs, gap }) {
      if (acceptance?.id !== id) acceptance = { id, sinceMs: startedMs }
      const listsAllFounders = startedMs - acceptance.sinceMs >= LIST_LAG_MS
      if (gap !== undefined || !listsAllFounders) return false
      return (await nodes.doubt()) === undefined
    },
    isWitness: (node) => node.canWitness === true,
    doubtBeforeFounding: () => nodes.doubt(),
  }
}
