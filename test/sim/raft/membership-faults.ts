/**
 * Changes by operators: joins, promotions, removals, demotions, replacements, arbitrary changes, and those of
 * the policy.
 */
import {
  type Membership,
  type MembershipChange,
  membershipDue,
  type NodeId,
  proposeMembership,
  type Raft,
  status,
} from '../../../core/raft/index.ts'
import { checkPromotion } from './commit-invariants.ts'
import type { Fault } from './plan.ts'
import { crashFor } from './process-faults.ts'
import { crash, start, timeOf, wake } from './process.ts'
import { leaderOf } from './targets.ts'
import { addNode, later, memberInfo, type Node, traceLine, type SimulatedCluster } from './cluster.ts'

/** Requests a change of the current membership from the leader, which may refuse it. */
export function changeMembership(
  cluster: SimulatedCluster,
  fault: Extract<Fault, { kind: 'membership' }>,
): void {
  const leader = leaderOf(cluster)
  if (!leader?.raft || leader.pausedUntil > cluster.now || leader.storageFailed) return
  const before = status(leader.raft).membership.voters
  const change = chooseChange(cluster, leader, leader.raft, fault.bits)
  const { voters, learners } = change
  const proposal = proposeMembership(leader.raft, timeOf(cluster, leader), change)
  traceLine(
    cluster,
    () =>
      `${leader.id} is asked for voters ${voters.join()} learners ${learners.join()}: ${JSON.stringify(proposal)}`,
  )
  if (!proposal.ok) {
    cluster.counters.membershipsRefused++
    return
  }
  cluster.counters.membershipsProposed++
  if (!before.every((id) => voters.includes(id)) || voters.length > before.length) {
    checkPromotions(
      cluster,
      leader,
      voters.filter((id) => !before.includes(id)),
    )
  }
  if (!voters.includes(leader.id)) cluster.counters.leadersRemoved++
  for (const id of [...voters, ...learners]) {
    const node = cluster.byId.get(id)
    if (node && node.life === 0) start(cluster, node)
  }
  wake(cluster, leader)
  if (fault.crashAfterMs === 0) return
  later(
    cluster,
    fault.crashAfterMs,
    'crash after a change',
    () => {
      if (cluster.calm) return
      cluster.counters.crash++
      crashFor(cluster, leader, fault.downMs)
    },
    leader,
  )
}

/** The change that the policy asks for, half of the time and if there is one; otherwise a random change. */
function chooseChange(cluster: SimulatedCluster, leader: Node, raft: Raft, bits: number): MembershipChange {
  const due = bits & 0x80 ? membershipDue(raft, cluster.profile.nodes) : undefined
  if (due) {
    cluster.counters.membershipsDue++
    return due
  }
  const { membership, membershipIndex } = status(raft)
  const { voters, learners } = drawMembership(cluster, leader, bits, membership)
  const members = Object.fromEntries([...voters, ...learners].map((id) => [id, memberInfo(id)]))
  return { expected: membershipIndex, voters, learners, members }
}

/**
 * Checks only a leader that no other has replaced, and that was not paused, because its clock would prove
 * nothing.
 */
function checkPromotions(cluster: SimulatedCluster, leader: Node, promoted: readonly NodeId[]): void {
  const { invariants, profile } = cluster
  const isLast = leader.leadership.term === Math.max(...invariants.leaders.keys())
  if (!isLast || leader.clocks.suspendedMs > 0) return
  const agoMs = cluster.now - 2 * profile.electionTimeoutMs * (1 + 2 * profile.drift)
  for (const id of promoted) checkPromotion(invariants, cluster.byId.get(id)!, agoMs)
}

function drawMembership(
  cluster: SimulatedCluster,
  leader: Node,
  bits: number,
  { voters, learners }: Membership,
): { voters: readonly NodeId[]; learners: readonly NodeId[] } {
  const pick = bits >>> 8
  const oneOf = (ids: readonly NodeId[]): NodeId | undefined => ids[pick % ids.length]
  const without = (ids: readonly NodeId[], id: NodeId | undefined) => ids.filter((other) => other !== id)
  const voter = oneOf(voters)
  const learner = oneOf(learners)
  switch (bits % 8) {
    case 0:
    case 1: {
      const newNode = freeNode(cluster, leader, pick, [...voters, ...learners])
      return { voters, learners: newNode ? [...learners, newNode.id] : learners }
    }
    case 2:
    case 3:
      return { voters: learner ? [...voters, learner] : voters, learners: without(learners, learner) }
    case 4:
      return { voters: without(voters, voter), learners }
    case 5:
      return { voters: without(voters, voter), learners: voter ? [...learners, voter] : learners }
    case 6:
      // A replacement in one joint change.
      return {
        voters: learner ? [...without(voters, voter), learner] : voters,
        learners: without(learners, learner),
      }
    default: {
      const chosen = [...voters, ...learners].filter((_, i) => (pick >>> i) & 1)
      return { voters: chosen, learners: [...voters, ...learners].filter((id) => !chosen.includes(id)) }
    }
  }
}

/**
 * A node that is not a member: one that never was, or a new incarnation in a slot whose last one was removed.
 * Wiping the disk of a member would violate the assumptions.
 */
function freeNode(
  cluster: SimulatedCluster,
  leader: Node,
  pick: number,
  members: readonly NodeId[],
): Node | undefined {
  const removed = committedRemovals(cluster)
  const free = [...cluster.slots.keys()].filter((slot) => {
    const node = cluster.slots[slot]
    if (node === leader) return false
    return !node || removed.has(node.id) || (!members.includes(node.id) && node.life === 0)
  })
  const slot = free[pick % free.length]
  if (slot === undefined) return undefined
  const node = cluster.slots[slot]
  if (node && !removed.has(node.id)) return node
  if (node) crash(cluster, node)
  return addNode(cluster, slot)
}

function committedRemovals(cluster: SimulatedCluster): ReadonlySet<NodeId> {
  const removed = new Set<NodeId>()
  for (const node of cluster.slots) {
    for (const id of node?.model.applied.membership.removed ?? []) removed.add(id)
  }
  return removed
}
