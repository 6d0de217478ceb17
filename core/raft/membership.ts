/**
 * Checks and builds memberships. A membership is an immutable list of the cluster's nodes: the "voters", which elect
 * the leader and count towards a commit, and the "learners", which only receive the log. Memberships are stored as log
 * entries (chapter 4). The last one in the log is in effect, even before it is committed, so truncating the log can
 * bring back an earlier one (H56).
 *
 * Every change of the voters goes through a "joint" membership, in which decisions need a majority of both the old and
 * the new voters (4.3). That makes it safe for any set of voters to follow any other. For example, to replace c by d:
 *
 *     before               voters a, b, c
 *     after `enterJoint`   voters a, b, d   outgoing a, b, c
 *     after `leaveJoint`   voters a, b, d   removed c
 *
 * An id in `removed` is called a "tombstone", and must not be used again. membership-change.ts decides when the leader
 * takes each step.
 *
 * Numbers such as 4.3 are sections of the Raft thesis, and marks such as H56 refer to docs/internals/hazards.md.
 */
import type { Electorate } from './quorum.ts'
import type { Index, MemberInfo, Membership, NodeId } from './types.ts'

/**
 * The upper bound on the number of voters plus learners. It is needed because a membership is sent whole, in its entry
 * and with each snapshot.
 */
const MEMBERS_MAX = 64
/**
 * How many of the latest tombstones are kept. Once its tombstone is dropped, a removed node may learn of its removal
 * only when it campaigns (removal.ts). Until then it does no harm: its votes and acknowledgements are as valid as
 * before, and its log is older than any log that contains its removal.
 */
const TOMBSTONES_MAX = 256

/** A request for a new membership. `expected` is the log index of the membership on which the request is based. */
export interface MembershipChange {
  readonly expected: Index
  readonly voters: readonly NodeId[]
  readonly learners: readonly NodeId[]
  /** The name, address and other details of each voter and learner. */
  readonly members: Readonly<Record<NodeId, MemberInfo>>
}

export function isJoint(membership: Membership): boolean {
  return membership.outgoing.length > 0
}

/** Whether the node may campaign and counts in quorums. In a joint membership, this includes the outgoing voters. */
export function isVoter(membership: Electorate, id: NodeId): boolean {
  return membership.voters.includes(id) || membership.outgoing.includes(id)
}

/** Whether the node is the only voter, and so needs no other vote to lead. */
export function isSoleVoter({ voters, outgoing }: Electorate, id: NodeId): boolean {
  return isOnly(voters, id) && (outgoing.length === 0 || isOnly(outgoing, id))
}

/**
 * Whether `ids` holds only `id`. This runs for each read that a leader answers on its own, so it avoids `ids.every()`,
 * which would allocate a closure.
 */
const isOnly = (ids: readonly NodeId[], id: NodeId): boolean => ids.length === 1 && ids[0] === id

/** Whether no other node is a member, or ever was. If so, this node cannot have promised anything to another leader. */
export function isSolitary(membership: Membership, id: NodeId): boolean {
  return isSoleVoter(membership, id) && memberIds(membership).length === 1 && membership.removed.length === 0
}

/** All nodes that receive the log, each once: voters first, in the order of the membership. */
export function memberIds(membership: Membership): NodeId[] {
  return [...new Set([...membership.voters, ...membership.outgoing, ...membership.learners])]
}

/** Why a leader refuses a change. */
export type ChangeRefusal =
  | 'notLeader'
  /** No entry of the leader's own term is committed yet (H54): try again shortly. */
  | 'notEstablished'
  /** Another change is in progress: try again when it is committed. */
  | 'inProgress'
  /** The change was derived from a membership that is no longer in effect (H55). */
  | 'changedMeanwhile'
  /** It would leave no voter (H60). */
  | 'lastVoter'
  /** It contains an id that was removed (H44). */
  | 'tombstoned'
  /** It promotes a node that does not keep up with the log (H59). Try again when `promotable` lists that node. */
  | 'notCaughtUp'
  /** It replaces a member that still responds by a new member of the same name. */
  | 'stillAnswers'
  /** Too few of its voters respond to form a quorum (H60). */
  | 'noQuorum'
  /** It contradicts itself. */
  | 'invalid'

export interface ChangeProblem {
  readonly reason: ChangeRefusal
  readonly message: string
}

/** Why a change is invalid, regardless of which nodes respond; undefined when it is valid. */
export function problemWith(current: Membership, change: MembershipChange): ChangeProblem | undefined {
  const invalid = (message: string): ChangeProblem => ({ reason: 'invalid', message })
  const ids = [...change.voters, ...change.learners]
  if (change.voters.length === 0) {
    const names = current.voters.map((id) => current.members[id]?.name ?? id).join(', ')
    const message = `no voter would be left without ${names}: add another member and promote it first`
    return { reason: 'lastVoter', message }
  }
  if (ids.length > MEMBERS_MAX)
    return invalid(`members: found ${ids.length}, expected at most ${MEMBERS_MAX}`)
  if (new Set(ids).size !== ids.length) return invalid('voters and learners: found an id twice')
  for (const id of ids) {
    if (!Object.hasOwn(change.members, id)) return invalid(`members: ${id} is missing`)
    if (current.removed.includes(id)) {
      const message = `${id} was removed, and ids are never used again`
      return { reason: 'tombstoned', message }
    }
  }
  const extra = Object.keys(change.members).find((id) => !ids.includes(id))
  return extra === undefined ? undefined : invalid(`members: ${extra} is neither a voter nor a learner`)
}

/**
 * Returns the first membership of a change. That is a joint membership if the voters change. If only learners or
 * addresses change, it is already the final membership.
 */
export function enterJoint(current: Membership, change: MembershipChange): Membership {
  const { voters, learners } = change
  const sameVoters =
    voters.length === current.voters.length && voters.every((id) => current.voters.includes(id))
  const joint: Membership = {
    voters,
    outgoing: current.voters,
    learners,
    members: { ...current.members, ...change.members },
    removed: current.removed,
  }
  return sameVoters ? leaveJoint(joint) : joint
}

/** Adds tombstones for these ids, and drops the oldest ones above the limit. */
export function addRemoved(removed: readonly NodeId[], ids: readonly NodeId[]): NodeId[] {
  return [...removed, ...ids].slice(-TOMBSTONES_MAX)
}

/**
 * Returns the final membership of a change, which has no outgoing voters. Nodes that are no longer voters or learners
 * get a tombstone.
 */
export function leaveJoint(joint: Membership): Membership {
  const stays = (id: NodeId) => joint.voters.includes(id) || joint.learners.includes(id)
  const members = Object.entries(joint.members)
  return {
    voters: joint.voters,
    outgoing: [],
    learners: joint.learners,
    members: Object.fromEntries(members.filter(([id]) => stays(id))),
    removed: addRemoved(
      joint.removed,
      members.map(([id]) => id).filter((id) => !stays(id)),
    ),
  }
}
