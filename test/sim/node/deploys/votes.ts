/** What the logs of the instances say about the votes: whether a majority is left, and whether the policy has kept its promises. */
import { type Membership, status } from '../../../../core/raft/index.ts'
import { type Instance, type World, namesOf } from './world.ts'

/** What operators have chosen, by the id of the member. `either`: the choice may or may not be in effect. */
export type Choices = Map<string, 'voter' | 'learner' | 'either'>

const MOST_VOTERS = 5

const statusesOf = (instances: readonly Instance[]) =>
  instances.flatMap(({ log }) => (log === undefined ? [] : [status(log.raft)]))

/** As its own log says. */
export const hasVote = ({ log }: Instance): boolean => log?.membership.voters.includes(log.id) === true

export const votesFor = (instances: number): number =>
  instances >= MOST_VOTERS ? MOST_VOTERS : Math.min(instances, 3)

/** The leader of the latest term among the instances that run. */
export function leaderOf({ instances }: World): Instance | undefined {
  const termOf = ({ log }: Instance): number => status(log!.raft).term
  return instances.filter(({ log }) => log?.leads === true).sort((a, b) => termOf(b) - termOf(a))[0]
}

/** The last membership that is known to be committed, and all later ones that a running node has. */
export function membershipsInEffect(world: World): Membership[] {
  const statuses = statusesOf(world.instances)
  const commitIndex = Math.max(...statuses.map((one) => one.commitIndex))
  const committed = Math.max(...statuses.map((one) => one.membershipIndex).filter((at) => at <= commitIndex))
  return statuses.filter((one) => one.membershipIndex >= committed).map((one) => one.membership)
}

/** Whether these instances are a majority of the voters of this moment. During a change, that means of the old and the new ones. */
export function areMajority(world: World, instances: readonly Instance[]): boolean {
  const ids = new Set(statusesOf(instances).map(({ id }) => id))
  const groups = membershipsInEffect(world)
    .flatMap(({ voters, outgoing }) => [voters, outgoing])
    .filter((group) => group.length > 0)
  return (
    groups.length > 0 && groups.every((group) => 2 * group.filter((id) => ids.has(id)).length > group.length)
  )
}

/** How the membership differs from what the policy promises after quiet time; undefined if it does not. */
export function brokenPromise(world: World, choices: Choices): string | undefined {
  const leader = leaderOf(world)
  if (leader === undefined) return 'there is no leader'
  const { membership, membershipIndex, commitIndex } = status(leader.log!.raft)
  if (membership.outgoing.length > 0 || membershipIndex > commitIndex) return 'a change is in progress'
  const { instances } = world
  const idOf = ({ log }: Instance): string => log?.id ?? ''
  const stranger = instances.find((one) => !one.isReady || !Object.hasOwn(membership.members, idOf(one)))
  if (stranger !== undefined) return `${stranger.name} runs, and is not a ready member`

  const voters = instances.filter((one) => membership.voters.includes(idOf(one)))
  const dead = Object.keys(membership.members).filter((id) => !instances.map(idOf).includes(id))
  // Beside two voters, a lost one keeps its vote.
  const isThirdVote = voters.length === 2 && dead.length === 1 && membership.voters.includes(dead[0]!)
  if (dead.length > 0 && !isThirdVote) return `${dead.join(', ')} ended, and remained a member`

  const chosen = (choice: string): Instance[] => instances.filter((one) => choices.get(idOf(one)) === choice)
  const overridden =
    chosen('learner').find((one) => voters.includes(one)) ??
    chosen('voter').find((one) => !voters.includes(one))
  if (overridden !== undefined) return `${overridden.name} is not what an operator has chosen`

  const eligible = instances.filter((one) => membership.members[idOf(one)]!.staysLearner !== true)
  const usual = votesFor(eligible.length)
  const pinned = chosen('voter').length
  const perhapsPinned = pinned + chosen('either').length
  if (voters.length < Math.max(usual, pinned) || voters.length > Math.max(usual, perhapsPinned))
    return `${namesOf(voters).join(', ')} vote, of ${eligible.length} instances that could`
  const marked = instances.find((one) => !eligible.includes(one) && !choices.has(idOf(one)))
  if (marked !== undefined) return `${marked.name} counts as demoted by an operator`

  const [found, least] = [inFullestZone(voters), leastInFullestZone(eligible, voters.length)]
  return perhapsPinned === 0 && found > least
    ? `one zone has ${found} votes, where ${least} are possible`
    : undefined
}

const zoneSizes = (instances: readonly Instance[]): number[] =>
  [...Map.groupBy(instances, ({ zone }) => zone).values()].map(({ length }) => length)

const inFullestZone = (voters: readonly Instance[]): number => Math.max(...zoneSizes(voters))

function leastInFullestZone(eligible: readonly Instance[], votes: number): number {
  const sizes = zoneSizes(eligible)
  let most = 1
  while (most < votes && sizes.reduce((sum, size) => sum + Math.min(size, most), 0) < votes) most++
  return most
}
