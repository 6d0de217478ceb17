/**
 * Turns a request such as "add this node" into the complete list of members that `proposeMembership` takes. Nothing is
 * checked here. The leader checks the result in membership-change.ts and promotion.ts.
 *
 * The first half of the file has one function for each kind of request. The second half is the "policy", which decides
 * what the leader should change without being asked: it replaces lost members, and promotes learners until there are
 * enough voters.
 *
 * A "learner" receives the log but has no vote. A node's id consists of its name and its "incarnation", and a node that
 * starts with an empty directory gets a new incarnation. So a node that has lost its disk joins again as a learner,
 * while its old id is still a member. Such members of the same name are "namesakes". A member is "marked" if it has
 * `staysLearner`, which keeps the policy from promoting it.
 */
import { isJoint, type MembershipChange } from './membership.ts'
import type { Index, MemberInfo, Membership, NodeId } from './types.ts'

/**
 * A membership and the log index at which it was stored. `status()` reports them as `membership` and `membershipIndex`.
 */
export interface CurrentMembership {
  readonly index: Index
  readonly membership: Membership
}

/** Every node joins as a learner: it receives the log, and has no vote. */
export function addLearner(current: CurrentMembership, id: NodeId, info: MemberInfo): MembershipChange {
  const { voters, learners } = current.membership
  return changeTo(current, voters, [...without(learners, [id]), id], { [id]: info })
}

/** Makes learners voters, all in one change (for example from one voter to three), and removes their marks. */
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

/** Makes a voter a learner, and marks it so that only an operator can promote it again. */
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
 * Promotes, demotes and removes members in one change. Unlike `demote`, it does not mark the demoted voters.
 *
 * The policy assumes that the learners are listed in the order in which they joined. So the demoted voters are put
 * first. If a namesake of a demoted voter is already a learner, it then still counts as the later incarnation.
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

/** Removes a member for good. Its id cannot be used again. */
export function remove(current: CurrentMembership, id: NodeId): MembershipChange {
  const { voters, learners } = current.membership
  return changeTo(current, without(voters, [id]), without(learners, [id]))
}

/**
 * Replaces the member `lost` by the learner `by`, in one change. If `lost` was a voter, `by` becomes a voter. Otherwise
 * `by` stays a learner, and inherits the mark of `lost` if there is one.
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

/** Builds a change to these voters and learners. `news` has the details of members that are new or have changed. */
function changeTo(
  { index, membership }: CurrentMembership,
  voters: readonly NodeId[],
  learners: readonly NodeId[],
  news: Readonly<Record<NodeId, MemberInfo>> = {},
): MembershipChange {
  const memberEntries = Object.entries({ ...membership.members, ...news })
  const stays = (id: NodeId) => voters.includes(id) || learners.includes(id)
  return {
    expected: index,
    voters,
    learners,
    members: Object.fromEntries(memberEntries.filter(([id]) => stays(id))),
  }
}

// ---------------------------------------------------------------------------------------- the policy

export interface Policy {
  /** The intended number of voters: `cluster.voters`. */
  readonly voters: number
  /** Learners that may be promoted. */
  readonly caughtUp: readonly NodeId[]
  /** Members that count as responding. Only the others may be replaced. */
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
 * Looks for a learner whose namesake does not respond, and returns the change that replaces the namesake by the
 * learner. What the learner needs depends on the namesake's role:
 * - To replace a voter, it must have caught up with the log.
 * - To replace another learner, it must respond, and must have joined after that learner.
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

/** Whether `id` joined after `otherId`. New learners are added at the end of the list. */
const isLater = (learners: readonly NodeId[], id: NodeId, otherId: NodeId) =>
  learners.indexOf(id) > learners.indexOf(otherId)

/** Other members of the same name. */
function namesakes({ voters, learners, members }: Membership, id: NodeId): NodeId[] {
  const name = members[id]?.name
  return [...voters, ...learners].filter((otherId) => otherId !== id && members[otherId]?.name === name)
}

/**
 * Promotes learners that have caught up, until there are `wanted` voters. Marked learners and learners with a namesake
 * are left out.
 *
 * On the way to `wanted`, even numbers of voters are skipped, because two voters survive no more failures than one, and
 * four no more than three. So a cluster goes from one voter to three in one change, when both learners have caught up.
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
