/**
 * Computes the next membership: turns a request of an operator or of the policy into the change that
 * `proposeMembership` takes. Nothing is checked here; the leader does that (membership-change.ts, promotion.ts).
 */
import { isJoint, type MembershipChange } from './membership.ts'
import type { Index, MemberInfo, Membership, NodeId } from './types.ts'

/** A membership and the index it came from: `membership` and `membershipIndex` of `status`. */
export interface CurrentMembership {
  readonly index: Index
  readonly membership: Membership
}

/** Every node joins as a learner: it receives the log, and has no vote. */
export function addLearner(current: CurrentMembership, id: NodeId, info: MemberInfo): MembershipChange {
  const { voters, learners } = current.membership
  return changeTo(current, voters, [...without(learners, [id]), id], { [id]: info })
}

/** Learners become voters, all in one joint change: for example, from one voter to three. */
export function promote(current: CurrentMembership, ids: readonly NodeId[]): MembershipChange {
  const { voters, learners, members } = current.membership
  const news = ids.flatMap((id) =>
    Object.hasOwn(members, id) ? [[id, unmarked(members[id]!)] as const] : [],
  )
  return changeTo(
    current,
    [...without(voters, ids), ...ids],
    without(learners, ids),
    Object.fromEntries(news),
  )
}

/**
 * A voter becomes a learner: it remains a member without a vote, and only an operator can promote it again.
 */
export function demote(current: CurrentMembership, id: NodeId): MembershipChange {
  const { voters, learners, members } = current.membership
  const info = members[id]
  const news = info === undefined ? {} : { [id]: { ...info, staysLearner: true as const } }
  return changeTo(current, without(voters, [id]), [...without(learners, [id]), id], news)
}

/** Members that change their roles together. */
export interface Exchange {
  readonly promote: readonly NodeId[]
  readonly demote: readonly NodeId[]
  readonly remove: readonly NodeId[]
}

/**
 * One joint change without an operator's mark. Demoted voters go before the other learners, so that a namesake which has
 * joined since still counts as the later incarnation.
 */
export function exchange(current: CurrentMembership, moves: Exchange): MembershipChange {
  const { voters, learners } = current.membership
  return changeTo(
    current,
    [...without(voters, [...moves.demote, ...moves.remove]), ...moves.promote],
    [...moves.demote, ...without(learners, [...moves.promote, ...moves.remove])],
  )
}

const unmarked = ({ name, incarnation, address }: MemberInfo): MemberInfo => ({ name, incarnation, address })

/** Permanent: its id gets a tombstone. */
export function remove(current: CurrentMembership, id: NodeId): MembershipChange {
  const { voters, learners } = current.membership
  return changeTo(current, without(voters, [id]), without(learners, [id]))
}

/**
 * A new incarnation, so far a learner, replaces a lost one in one joint change, and gets the role that the
 * lost one was to have.
 */
export function replace(current: CurrentMembership, lost: NodeId, by: NodeId): MembershipChange {
  const { voters, learners, members } = current.membership
  const isVoter = voters.includes(lost)
  const info = members[by]
  const isMarked = !isVoter && info !== undefined && members[lost]?.staysLearner === true
  return changeTo(
    current,
    voters.map((id) => (id === lost ? by : id)),
    without(learners, isVoter ? [lost, by] : [lost]),
    isMarked ? { [by]: { ...info, staysLearner: true } } : {},
  )
}

/** Changes an address; the voters stay the same. */
export function readdress(current: CurrentMembership, id: NodeId, address: string): MembershipChange {
  const { voters, learners, members } = current.membership
  const info = members[id]
  return changeTo(current, voters, learners, info === undefined ? {} : { [id]: { ...info, address } })
}

const without = (ids: readonly NodeId[], gone: readonly NodeId[]) => ids.filter((id) => !gone.includes(id))

function changeTo(
  { index, membership }: CurrentMembership,
  voters: readonly NodeId[],
  learners: readonly NodeId[],
  news: Readonly<Record<NodeId, MemberInfo>> = {},
): MembershipChange {
  const known = Object.entries({ ...membership.members, ...news })
  const stays = (id: NodeId) => voters.includes(id) || learners.includes(id)
  return { expected: index, voters, learners, members: Object.fromEntries(known.filter(([id]) => stays(id))) }
}

// ---------------------------------------------------------------------------------------- the policy

export interface Policy {
  /** The intended number of voters: `cluster.voters`. */
  readonly voters: number
  /** Learners that may be promoted. */
  readonly caughtUp: readonly NodeId[]
  /** Members that respond. */
  readonly answering: readonly NodeId[]
}

/**
 * The change that the policy requires now; undefined when the membership is as intended, or nothing can be
 * done yet.
 */
export function changeDue(current: CurrentMembership, policy: Policy): MembershipChange | undefined {
  if (isJoint(current.membership)) return undefined
  return replacementDue(current, policy) ?? promotionDue(current, policy)
}

/**
 * A later incarnation replaces a silent one of the same name. If the silent one is a voter, the later one
 * must have caught up.
 */
function replacementDue(
  current: CurrentMembership,
  { caughtUp, answering }: Policy,
): MembershipChange | undefined {
  const { voters, learners } = current.membership
  for (const by of learners) {
    const lost = namesakes(current.membership, by).find((id) => !answering.includes(id))
    if (lost === undefined) continue
    if (
      voters.includes(lost) ? caughtUp.includes(by) : isLater(learners, by, lost) && answering.includes(by)
    ) {
      return replace(current, lost, by)
    }
  }
  return undefined
}

const isLater = (learners: readonly NodeId[], id: NodeId, other: NodeId) =>
  learners.indexOf(id) > learners.indexOf(other)

/** Other members of the same name. */
function namesakes({ voters, learners, members }: Membership, id: NodeId): NodeId[] {
  const name = members[id]?.name
  return [...voters, ...learners].filter((other) => other !== id && members[other]?.name === name)
}

/**
 * Promotes as many learners as are needed and ready. An even number of voters survives no more failures than
 * one fewer, so it is skipped: the change from one voter to three is made at once, when both learners have
 * caught up.
 */
function promotionDue(
  current: CurrentMembership,
  { voters: wanted, caughtUp }: Policy,
): MembershipChange | undefined {
  const { membership } = current
  const count = membership.voters.length
  const mayCount = (id: NodeId) =>
    namesakes(membership, id).length === 0 && membership.members[id]?.staysLearner !== true
  const ready = caughtUp.filter(mayCount)
  let size = Math.min(wanted, count + ready.length)
  if (size < wanted && size % 2 === 0) size--
  return size > count ? promote(current, ready.slice(0, size - count)) : undefined
}
