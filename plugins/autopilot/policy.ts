/**
 * The policy: a pure function from what the leader knows to its next step. It first chooses the voters that the cluster
 * should have, and reaches them in one joint change. Then a leaving leader hands over, and last, silent learners are removed.
 */
import type { ManagedMember } from '../../core/plugin.ts'

/** A member, with what the leader has observed of it over time. */
export interface ObservedMember extends ManagedMember {
  /** The part of `silentMs` during which this leader ran: its own stall is no failure of the member. */
  readonly missedMs: number
  /** For how long this leader has known that the member is leaving, in ms; 0 if it is not. */
  readonly leavingMs: number
  /** The part of `readyMs` since this leader has last missed the member for a second, up to its last answer. */
  readonly stableMs: number
}

/** What the leader knows. The membership is settled. */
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

/** Every voter costs the leader a write that it waits for, and more than two failures at once are rare. */
const MOST_VOTERS = 5
/** A member that is not caught up counts as running if it has answered within this time. */
export const ANSWERS_WITHIN_MS = 1000
/** A new leader needs this long to learn who is leaving, and in which zones the members are. */
const LEARNING_MS = 1000
/** The longest time that a leaving voter keeps its vote for a learner that is still catching up. */
const SUCCESSOR_WAIT_MS = 2000
/** Above this number of members, lost learners are removed at once: a cluster admits at most 64. */
const CROWDED_MEMBERS = 32
/** A member that is removed after a shorter silence takes that for an operator's act, and stops instead of joining again. */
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

/** A new member may belong to a release that is about to crash. */
const isNew = (member: ObservedMember, timing: Timing): boolean => member.stableMs < timing.promoteAfterMs

const isNewLearner = (member: ObservedMember, timing: Timing): boolean =>
  !isVoter(member) && isNew(member, timing)

export const majorityOf = (voters: number): number => Math.floor(voters / 2) + 1

/** How many more of these voters may fail at once; negative if those that answer are no majority. */
function margin(voters: readonly ManagedMember[]): number {
  return voters.filter(answers).length - majorityOf(voters.length)
}

/** How many more voters may fail at once while the cluster accepts writes. Only the leader knows who answers. */
export function failuresTolerated(members: readonly ManagedMember[]): number {
  return Math.max(0, margin(members.filter(isVoter)))
}

/** The number of votes for so many instances. Four tolerate no more failures than three, but two keep each write on two disks. */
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

const votesAmong = (members: Members, wanted: number | undefined): number =>
  Math.max(votesFor(members.length, wanted), members.filter(isPinned).length)

/**
 * The number of votes that these candidates get now. New learners take over the votes that exist, and add none, except a third:
 * two voters tolerate no failure, and remain a majority if the third one crashes.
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

function votesStep(situation: Situation, timing: Timing): Step | undefined {
  const { members, wantedVoters, leadsMs } = situation
  const voters = members.filter(isVoter)
  const stay = staying(members, timing)
  // Core replaces a voter by a later incarnation of the same name.
  const eligible = stay.filter(
    (member) => isVoter(member) || (member.isCaughtUp && !voters.some(({ name }) => name === member.name)),
  )
  const count = votesNow(eligible, situation, timing)
  const departing = voters.filter((voter) => !stay.includes(voter))

  const waitMs = Math.min(SUCCESSOR_WAIT_MS, timing.leaveMs / 4)
  const canWait = departing.every((voter) => voter.isLeaving && answers(voter) && voter.leavingMs < waitMs)
  if (count < voters.length && count < votesNow(stay, situation, timing) && canWait) return undefined

  const chosen = choose(eligible, count, leadsMs >= LEARNING_MS, timing)
  const leavingLeader = departing.filter((voter) => voter.isSelf)
  const target = [...chosen, ...leavingLeader, ...thirdVoter(chosen, departing, wantedVoters)]
  const promote = target.filter((member) => !isVoter(member))
  const demote = voters.filter((voter) => !target.includes(voter))
  if (promote.length + demote.length === 0)
    return leavingLeader.length > 0 ? transferStep(chosen, leadsMs) : undefined

  if (margin(target) < 0) return undefined
  // Nothing forces this change, so it takes a vote only from a leader that knows its members, and leaves only healthy voters.
  const isOptional = departing.length === 0 && demote.length > 0
  if (isOptional && (leadsMs < LEARNING_MS || !target.every(isHealthy))) return undefined

  const kind = demote.length === 0 ? 'promote' : promote.length === 0 ? 'demote' : 'replace'
  const reason = reasonFor(departing, voters.length, target.length, eligible.length)
  return { ...NO_CHANGE, kind, promote, demote, reason }
}

/** If only two voters would remain, a lost one keeps its vote: two voters tolerate no failure either, and it may return. */
function thirdVoter(chosen: Members, departing: Members, wanted: number = MOST_VOTERS): Members {
  if (chosen.length !== 2 || wanted < 3 || !chosen.every(answers)) return []
  const lost = departing.filter((voter) => !voter.isLeaving)
  return lost.toSorted((a, b) => a.silentMs - b.silentMs).slice(0, 1)
}

/** As few votes as possible move, unless moving more leaves fewer of them in the fullest zone. Zones are no reason to choose a new member. */
function choose(eligible: Members, count: number, knowsZones: boolean, timing: Timing): Members {
  const kept = pick(eligible, count, (member, inZone) => [
    Number(!isVoter(member)),
    Number(!answers(member)),
    Number(!isHealthy(member)),
    Number(isNew(member, timing)),
    inZone,
  ])
  if (!knowsZones || !kept.every(isHealthy)) return kept
  const proven = eligible.filter((member) => kept.includes(member) || !isNew(member, timing))
  const spread = pick(proven.filter(isHealthy), count, (member, inZone) => [inZone, Number(!isVoter(member))])
  return inFullestZone(spread) < inFullestZone(kept) ? spread : kept
}

/**
 * Takes the voters that an operator chose, the leader, and then one by one the member with the lowest cost. Among equals it
 * takes the newest: a deploy ends the oldest.
 *
 * @param cost is compared from left to right. `inZone`: how many of those taken are in the member's zone.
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

/** Members without a zone count as one zone: they may all be in the same. */
const countInZone = (members: Members, zone: string | undefined): number =>
  members.filter((member) => member.zone === zone).length

const inFullestZone = (members: Members): number =>
  Math.max(0, ...members.map(({ zone }) => countInZone(members, zone)))

/** Leadership goes to the newest voter, so that it moves once in a deploy. */
function transferStep(stayingVoters: Members, leadsMs: number): Step | undefined {
  // A voter that this leader has not heard yet may be leaving too, and would hand leadership back at once.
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

/** A learner that an operator has demoted is kept for a restart, because its removal would erase that choice. */
const isDispensable = (learner: ManagedMember): boolean =>
  learner.isLeaving && learner.operatorChoice !== 'learner'

/** A removed node has to fetch all data again, so a learner that may return is removed late. */
function removalStep(members: Members, timing: Timing): Step | undefined {
  const isCrowded = members.length > CROWDED_MEMBERS
  const removeAfterMs = Math.max(MIN_REMOVAL_MS, isCrowded ? 0 : timing.removeAfterMs)
  // A learner whose disk stalls does not answer, but it runs and asks.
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
