/**
 * Decides which members of a cluster should vote, so that the cluster keeps its quorum while instances come and go, as
 * in a deploy. A voter counts towards the quorum. A learner only receives the log.
 *
 * `nextStep` is a pure function from what the leader knows to its next step. controller.ts calls it on the leader, and
 * carries out one step at a time. The next step is the first of these that is needed and possible:
 *
 *   1. Choose the voters that the cluster should have, and promote and demote members in one membership change.
 *   2. If the leader itself is leaving, transfer leadership to another voter.
 *   3. Remove the learners that have been silent for too long.
 *
 * For example, A, B and C vote, A leads, and D is a learner that has caught up. If C announces its shutdown, one step
 * promotes D and demotes C. Once C has stopped and stayed silent, a later step removes it.
 *
 *   healthy   The member is the leader itself, or it answers and keeps up with the log.
 *   leaving   The member has announced that it is shutting down.
 *   lost      The member is not healthy, and has not answered for `failoverMs`.
 *   new       The member has not yet been ready (able to vote) for `promoteAfterMs` without interruption.
 *   pinned    An operator has chosen the member as a voter.
 *   zone      The member's `node.zone`, such as a data centre. Members in one zone may fail together.
 */
import type { ManagedMember } from '../../engine/plugin.ts'

/** A member, with what the leader has observed of it over time. */
export interface ObservedMember extends ManagedMember {
  /**
   * For how long the member has not answered. Unlike `silentMs`, this leaves out the time in which the leader's own
   * process was stalled, because that is no failure of the member.
   */
  readonly missedMs: number
  /** For how long this leader has known that the member is leaving, in ms; 0 if it is not. */
  readonly leavingMs: number
  /**
   * For how long the member had been ready without interruption when it last answered. Unlike `readyMs`, this count
   * starts again whenever `missedMs` reaches a second.
   */
  readonly stableMs: number
}

/** What the leader knows. `nextStep` gets it only while no change of the membership is in progress. */
export interface Situation {
  /** Voters, then learners; each from the oldest to the newest. */
  readonly members: readonly ObservedMember[]
  /** `cluster.voters`, if the config sets it. */
  readonly wantedVoters: number | undefined
  /** For how long this node has led, in ms. */
  readonly leadsMs: number
}

/** The options of the plugin, in ms. */
export interface Timing {
  readonly promoteAfterMs: number
  readonly failoverMs: number
  readonly removeAfterMs: number
  readonly leaveMs: number
}

/** `replace` both promotes and demotes. */
export type StepKind = 'promote' | 'demote' | 'replace' | 'transfer' | 'remove'

/** One change of the membership, or one transfer of leadership. */
export interface Step {
  readonly kind: StepKind
  readonly promote: readonly ObservedMember[]
  readonly demote: readonly ObservedMember[]
  readonly remove: readonly ObservedMember[]
  /** The next leader, for a `transfer`. */
  readonly successor: ObservedMember | undefined
  /** A sentence for the log and the console. */
  readonly reason: string
}

type Members = readonly ObservedMember[]

/**
 * The default number of voters in a large cluster. Five voters tolerate two failures, and more at once are rare. With
 * a larger majority, each write would have to wait for more members.
 */
const MOST_VOTERS = 5
/** A member that is not caught up counts as running if it has answered within this time. */
export const ANSWERS_WITHIN_MS = 1000
/** A new leader needs this long to learn who is leaving, and in which zones the members are. */
const LEARNING_MS = 1000
/** The longest time for which the demotion of a leaving voter is put off so that a replacement can catch up. */
const SUCCESSOR_WAIT_MS = 2000
/**
 * With more members than this, the removal of lost learners does not wait for `removeAfterMs`. A cluster admits at most
 * 64 members, and must keep room for new ones.
 */
const CROWDED_MEMBERS = 32
/**
 * The shortest silence after which a learner is removed, unless it is dispensable (see `isDispensable`). A member that
 * is removed sooner assumes that an operator has removed it, and stops instead of joining again.
 */
const MIN_REMOVAL_MS = 3000
/** A reason names at most this many members. */
const NAMED_MEMBERS = 5

const NO_CHANGE = { promote: [], demote: [], remove: [], successor: undefined } as const

const isVoter = (member: ManagedMember): boolean => member.role === 'voter'
const isHealthy = (member: ManagedMember): boolean => member.isSelf || member.isCaughtUp

/** Whether the member counts as running now. */
export const answers = (member: ManagedMember): boolean =>
  isHealthy(member) || member.silentMs < ANSWERS_WITHIN_MS

const isLost = (member: ObservedMember, timing: Timing): boolean =>
  !isHealthy(member) && member.missedMs >= timing.failoverMs

/** Whether the member has yet to prove itself. A new member may run a faulty release, and be about to crash. */
const isNew = (member: ObservedMember, timing: Timing): boolean => member.stableMs < timing.promoteAfterMs

const isNewLearner = (member: ObservedMember, timing: Timing): boolean =>
  !isVoter(member) && isNew(member, timing)

export const majorityOf = (voters: number): number => Math.floor(voters / 2) + 1

/** How many more of these voters may fail at once. Negative if the voters that answer are not a majority. */
function margin(voters: readonly ManagedMember[]): number {
  return voters.filter(answers).length - majorityOf(voters.length)
}

/** How many more voters may fail at once while the cluster accepts writes. Only the leader knows who answers. */
export function failuresTolerated(members: readonly ManagedMember[]): number {
  return Math.max(0, margin(members.filter(isVoter)))
}

/**
 * Returns how many of `instances` members should vote. With too few members for `wanted`, an even number is rounded
 * down: four voters tolerate no more failures than three. Two is the exception, because two voters keep each write on
 * two disks.
 */
function votesFor(instances: number, wanted: number = MOST_VOTERS): number {
  if (instances >= wanted) return wanted
  return instances > 2 && instances % 2 === 0 ? instances - 1 : instances
}

/** The members that may vote in future, including learners that have yet to catch up. */
function staying(members: Members, timing: Timing): Members {
  return members.filter(
    (member) =>
      !member.isLeaving &&
      !isLost(member, timing) &&
      (isVoter(member) || (member.operatorChoice !== 'learner' && answers(member))),
  )
}

const isPinned = (member: ManagedMember): boolean => isVoter(member) && member.operatorChoice === 'voter'

/** Like `votesFor`, but with at least one vote for each pinned voter. */
const votesAmong = (members: Members, wanted: number | undefined): number =>
  Math.max(votesFor(members.length, wanted), members.filter(isPinned).length)

/**
 * Returns how many of the candidates should vote right now. A new learner may take over an existing vote, but does not
 * increase the number of votes, because it may yet crash.
 *
 * The exception is the step from two voters to three. Two voters tolerate no failure, and they are still a majority if
 * the third voter crashes.
 */
function votesNow(candidates: Members, { members, wantedVoters }: Situation, timing: Timing): number {
  const existing = members.filter(isVoter).length
  const forced = votesFor(Math.min(candidates.length, existing === 2 ? 3 : existing), wantedVoters)
  const proven = candidates.filter((member) => !isNewLearner(member, timing))
  return Math.max(forced, votesAmong(proven, wantedVoters))
}

/** The number of voters that the policy aims at with the members that stay. */
export function targetVoters({ members, wantedVoters }: Situation, timing: Timing): number {
  return Math.max(1, votesAmong(staying(members, timing), wantedVoters))
}

/** The next step of the leader; undefined if all is as it should be, or nothing can be done yet. */
export function nextStep(situation: Situation, timing: Timing): Step | undefined {
  const voters = situation.members.filter(isVoter)
  // A leader without a vote, or without a majority, is about to step down.
  if (!voters.some((voter) => voter.isSelf) || margin(voters) < 0) return undefined
  return votesStep(situation, timing) ?? removalStep(situation.members, timing)
}

// ------------------------------------------------------------------------------------------------ votes

/** Returns the step that moves votes or transfers leadership. Returns undefined if none is needed or possible now. */
function votesStep(situation: Situation, timing: Timing): Step | undefined {
  const { members, wantedVoters, leadsMs } = situation
  const voters = members.filter(isVoter)
  const stay = staying(members, timing)
  // A learner can be chosen once it has caught up. A learner with the name of a voter is left out: it is the same node
  // with a new data directory, and Concord's core replaces that voter by itself.
  const eligible = stay.filter(
    (member) => isVoter(member) || (member.isCaughtUp && !voters.some(({ name }) => name === member.name)),
  )
  const count = votesNow(eligible, situation, timing)
  const departing = voters.filter((voter) => !stay.includes(voter))

  // Before the number of votes shrinks, wait if learners that are still catching up would allow more votes. Do not wait
  // if a departing voter is lost or silent, or has been leaving for `waitMs`.
  const waitMs = Math.min(SUCCESSOR_WAIT_MS, timing.leaveMs / 4)
  const canWait = departing.every((voter) => voter.isLeaving && answers(voter) && voter.leavingMs < waitMs)
  if (count < voters.length && count < votesNow(stay, situation, timing) && canWait) return undefined

  const chosen = choose(eligible, count, leadsMs >= LEARNING_MS, timing)
  // A leaving leader keeps its vote for now. It transfers leadership once the other votes are in place.
  const leavingLeader = departing.filter((voter) => voter.isSelf)
  const target = [...chosen, ...leavingLeader, ...thirdVoter(chosen, departing, wantedVoters)]
  const promote = target.filter((member) => !isVoter(member))
  const demote = voters.filter((voter) => !target.includes(voter))
  if (promote.length + demote.length === 0)
    return leavingLeader.length > 0 ? transferStep(chosen, leadsMs) : undefined

  if (margin(target) < 0) return undefined
  // If no voter is departing, nothing forces a demotion. So demote only if this leader has had time to learn about the
  // members, and all voters after the change are healthy.
  const isOptional = departing.length === 0 && demote.length > 0
  if (isOptional && (leadsMs < LEARNING_MS || !target.every(isHealthy))) return undefined

  const kind = demote.length === 0 ? 'promote' : promote.length === 0 ? 'demote' : 'replace'
  const reason = reasonFor(departing, voters.length, target.length, eligible.length)
  return { ...NO_CHANGE, kind, promote, demote, reason }
}

/**
 * If only two voters were chosen although more are wanted, and both answer, returns the lost voter that was heard last.
 * That voter keeps its vote, because it may return. Demoting it would gain nothing: two voters tolerate no failure
 * either.
 */
function thirdVoter(chosen: Members, departing: Members, wanted: number = MOST_VOTERS): Members {
  if (chosen.length !== 2 || wanted < 3 || !chosen.every(answers)) return []
  const lost = departing.filter((voter) => !voter.isLeaving)
  return lost.toSorted((a, b) => a.silentMs - b.silentMs).slice(0, 1)
}

/**
 * Chooses `count` voters, or more if `pick` has to take more. It compares two selections: `fewestMoves` moves as few
 * votes as possible, and `spread` distributes the votes over the zones. `spread` wins if the zones are known, all of
 * `fewestMoves` are healthy, and `spread` has fewer votes in its fullest zone. A new member is never chosen just to
 * improve that distribution.
 */
function choose(eligible: Members, count: number, knowsZones: boolean, timing: Timing): Members {
  const fewestMoves = pick(eligible, count, (member, inZone) => [
    Number(!isVoter(member)),
    Number(!answers(member)),
    Number(!isHealthy(member)),
    Number(isNew(member, timing)),
    inZone,
  ])
  if (!knowsZones || !fewestMoves.every(isHealthy)) return fewestMoves
  const proven = eligible.filter((member) => fewestMoves.includes(member) || !isNew(member, timing))
  const spread = pick(proven.filter(isHealthy), count, (member, inZone) => [inZone, Number(!isVoter(member))])
  return inFullestZone(spread) < inFullestZone(fewestMoves) ? spread : fewestMoves
}

/**
 * Takes the pinned voters and the leader, if they are eligible. Then adds the member with the lowest cost, one by one,
 * until it has `count` members. Among equal costs it takes the newest member, because a deploy stops the oldest
 * instances.
 *
 * @param cost returns a list of numbers. Two lists are compared from left to right, and the first difference decides.
 *   `inZone` is the number of members already taken that are in the same zone.
 */
function pick(
  eligible: Members,
  count: number,
  cost: (member: ObservedMember, inZone: number) => readonly number[],
): Members {
  const taken = eligible.filter((member) => member.isSelf || isPinned(member))
  const costOf = (member: ObservedMember): readonly number[] => cost(member, countInZone(taken, member.zone))
  while (taken.length < count) {
    const rest = eligible.filter((member) => !taken.includes(member))
    taken.push(rest.reduce((best, member) => (isLower(costOf(best), costOf(member)) ? best : member)))
  }
  return eligible.filter((member) => taken.includes(member))
}

function isLower(a: readonly number[], b: readonly number[]): boolean {
  const at = a.findIndex((value, i) => value !== b[i])
  return at >= 0 && a[at]! < b[at]!
}

/** Counts the members in a zone. Members without a zone count as one zone, because they may all be in the same. */
const countInZone = (members: Members, zone: string | undefined): number =>
  members.filter((member) => member.zone === zone).length

const inFullestZone = (members: Members): number =>
  Math.max(0, ...members.map(({ zone }) => countInZone(members, zone)))

/** Transfers leadership, preferably to the newest healthy voter, so that it moves only once during a deploy. */
function transferStep(stayingVoters: Members, leadsMs: number): Step | undefined {
  // Fall back on a voter that answers but is not caught up, though only after `LEARNING_MS`. A voter from which this
  // leader has not heard yet may be leaving too, and would hand leadership back at once.
  const lagging = leadsMs >= LEARNING_MS ? stayingVoters.findLast(answers) : undefined
  const successor = stayingVoters.findLast(isHealthy) ?? lagging
  return successor && { ...NO_CHANGE, kind: 'transfer', successor, reason: 'the leader is leaving' }
}

function reasonFor(departing: Members, before: number, after: number, instances: number): string {
  if (departing.length > 0) return whyGone(departing)
  if (before === after) return 'the votes are spread over more zones'
  return `${instances} members can vote: ${after} votes instead of ${before}`
}

function whyGone(members: Members): string {
  const more = members.length - NAMED_MEMBERS
  return [...members.slice(0, NAMED_MEMBERS).map(stateOf), ...(more > 0 ? [`and ${more} more`] : [])].join(
    ', ',
  )
}

function stateOf(member: ObservedMember): string {
  if (!member.isLeaving)
    return `${member.name} has been silent for ${Math.round(member.silentMs / 100) / 10} s`
  return isVoter(member) ? `${member.name} is leaving` : `${member.name} has left`
}

// ---------------------------------------------------------------------------------------------- removal

/**
 * Whether a lost learner can be removed without waiting for `removeAfterMs`, because it has announced its shutdown. A
 * learner that an operator has demoted is kept in case it restarts, because its removal would erase that choice.
 */
const isDispensable = (learner: ManagedMember): boolean =>
  learner.isLeaving && learner.operatorChoice !== 'learner'

/**
 * Returns the step that removes lost learners, if any are due. A learner that may return gets a long time to do so,
 * because a removed node has to fetch all data again.
 */
function removalStep(members: Members, timing: Timing): Step | undefined {
  const isCrowded = members.length > CROWDED_MEMBERS
  const removeAfterMs = Math.max(MIN_REMOVAL_MS, isCrowded ? 0 : timing.removeAfterMs)
  // A learner whose disk stalls does not answer the leader. But it still asks every second whether it is a member,
  // which shows that it runs.
  const hasAsked = ({ askedMs = Infinity }: ManagedMember): boolean => askedMs < removeAfterMs
  const remove = members.filter(
    (member) =>
      !isVoter(member) &&
      isLost(member, timing) &&
      (isDispensable(member) || (member.missedMs >= removeAfterMs && !hasAsked(member))),
  )
  if (remove.length === 0) return undefined
  const reason = isCrowded
    ? `the cluster has ${members.length} members, and ${remove.length} of its learners are silent`
    : whyGone(remove)
  return { ...NO_CHANGE, kind: 'remove', remove, reason }
}
