/** What a node without a leader can learn by asking the other nodes who they are. end-watch.ts explains the terms. */
import { idOf } from '../../../engine/helpers/address.ts'
import type { CallDeadline } from '../../../engine/node/replicated-log.ts'
import type { Clock, IdentityStore } from '../../../engine/ports.ts'
import type { OtherClusters } from '../../../engine/raft-driver/managed/other-clusters.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import {
  type NodeInfo,
  decodeNodeInfo,
  encodeJoinRequest,
} from '../../../engine/raft-driver/peers/join-messages.ts'

const ANSWER_MS = 1000

export interface RunningNodesParts {
  readonly clock: Clock
  readonly identity: IdentityStore
  /** Watches for a second cluster of this name. Undefined unless the node finds its peers through DNS. */
  readonly otherClusters?: OtherClusters | undefined
  /** How many running nodes ("instances") it takes to found a cluster. */
  readonly founders: number
  /** Addresses at which instances may be found, other than this node's. */
  readonly candidates: () => Promise<readonly string[]>
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
}

/** A "survivor" is a member of the node's cluster that has known a leader at some time since its own start. */
export async function hasSurvivor(parts: RunningNodesParts, node: RaftNode): Promise<boolean> {
  const addresses = Object.values(node.membership.members).map(({ address }) => address)
  const members = await nodesAt(parts, addresses)
  return members.some(({ isSurvivor, clusterId }) => isSurvivor && clusterId === parts.identity.clusterId)
}

/**
 * Returns why this node should make no claim now, or undefined if it may. A claim from which no new cluster can
 * follow does harm: it keeps the last voter from resuming, which that voter could do without any other node.
 */
export async function objectionToClaim(
  parts: RunningNodesParts,
  node: RaftNode,
): Promise<string | undefined> {
  const { identity, otherClusters, founders, candidates } = parts
  if (otherClusters?.problem !== undefined) return 'another cluster of its name runs'
  const otherNodes = await nodesAt(parts, await candidates())
  const running = new Set([identity, ...otherNodes].map(idOf))
  const { voters, outgoing } = node.membership
  // If the only voter is running, leave the cluster to it. This does not apply if that voter is this node, which then
  // runs on an older copy of its disk.
  const onlyVoter = voters.length === 1 && outgoing.length === 0 ? voters[0] : undefined
  if (onlyVoter !== undefined && onlyVoter !== idOf(identity) && running.has(onlyVoter))
    return 'its last voter has returned'
  if (running.size < founders)
    return `a founding needs ${founders} instances, and it reaches ${running.size}, itself included`
  return undefined
}

/** Resolves with the answers that arrive in time. */
async function nodesAt(
  { clock, call }: RunningNodesParts,
  addresses: readonly string[],
): Promise<NodeInfo[]> {
  const deadline = { deadlineMs: clock.monotonicMs() + ANSWER_MS }
  const askWho = async (address: string): Promise<NodeInfo> =>
    decodeNodeInfo(await call(address, encodeJoinRequest({ kind: 'who' }), deadline))
  const answers = await Promise.allSettled(addresses.map(askWho))
  return answers.filter((answer) => answer.status === 'fulfilled').map(({ value }) => value)
}
