/**
 * Lets a plugin, such as `autopilot`, decide which members vote and which are removed. This file is the mechanism
 * behind the plugin's `ctx.membership`. The node has an `AutopilotMembers` only if its config has such a plugin.
 *
 * The plugin reads a "view", which lists the members and their health. It then requests a "step", which promotes
 * learners (members without a vote), demotes voters or removes members. This file builds the view, checks each step,
 * and enforces the rules that hold whatever the plugin decides. For example, a member that is leaving gets no vote, and
 * only an operator can promote a member that an operator has demoted.
 *
 * A member's "presence" is what it reports of itself to the leader: its zone, and whether it is ready or leaving. The
 * leader answers with a "verdict", which says whether the member can take a vote, and whether it may go.
 * own-presence.ts is the member's side of this exchange, and presence-table.ts is the leader's side. A voter is
 * "chosen" if an operator has promoted it.
 *
 * The node calls `afterTurn` after each pass of its loop (loop.ts), and `tick` periodically.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { within } from '../../helpers/deadline.ts'
import { inMicrotask } from '../../helpers/deferred.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import type { ManagedMember, MembershipStep, MembershipView } from '../../api/membership-types.ts'
import type { LeaveOutcome, AutopilotMembership, AutopilotSettings } from '../../node/autopilot-membership.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import { exchange, isMembershipSettled, membershipNow, status } from '../../../core/raft/index.ts'
import type {
  CurrentMembership,
  Exchange,
  Membership,
  MembershipChange,
  NodeId,
} from '../../../core/raft/index.ts'
import type { RaftNode } from '../node.ts'
import type { Presence, Verdict } from './presence-messages.ts'
import { OwnPresence } from './own-presence.ts'
import { PresenceTable } from './presence-table.ts'

/**
 * Added to the deadline of a step. The queue of membership changes should report a timeout first, even after a stall of
 * the process, because only that queue knows whether the step is in the log.
 */
const GRACE_MS = 60_000
/**
 * If a member still answers this long after this node lost its connection to it, the member counts as running. Its
 * answers then arrive over the connection that it has dialled itself.
 */
const ONE_WAY_MS = 1000
/** The fields of a view that change all the time. A change in these alone is not reported to the listeners. */
const DURATIONS: ReadonlySet<string> = new Set(['silentMs', 'askedMs', 'readyMs'])

const refused = (reason: string, message: string, retryable = true): ConcordError =>
  new ConcordError('CHANGE_REFUSED', message, { details: { reason }, retryable })

export class AutopilotMembers implements AutopilotMembership {
  readonly #node: RaftNode
  readonly #wantedVoters: number | undefined
  readonly #own: OwnPresence
  readonly #presences: PresenceTable
  readonly #listeners = new Set<() => void>()
  /**
   * The members that an operator is promoting right now. The view shows them as chosen as soon as they are voters, so
   * that the plugin never takes the new vote for an ordinary one.
   */
  readonly #promotedByOperator: NodeId[] = []
  /** The members to which this node has been connected, and whose process it has not seen end since. */
  #seenRunning = new Set<NodeId>()
  /** For each member to which this node had no connection at the last tick: since when, in monotonic time. */
  #unconnectedSinceMs = new Map<NodeId, number>()
  /** The view of which the listeners were last told, as JSON, with the fields in `DURATIONS` set to 0. */
  #reported = ''
  #isReportDue = false
  #admitsMembers = true
  /** What `afterTurn` saw the last time. */
  #previousTurn:
    | { membership: Membership; isSettled: boolean; leader: NodeId | null; leads: boolean }
    | undefined

  constructor(node: RaftNode, settings: AutopilotSettings) {
    this.#node = node
    this.#wantedVoters = settings.wantedVoters
    this.#own = new OwnPresence(node, settings, (presence) => this.judge(presence))
    this.#presences = new PresenceTable(node, this.#own, () => this.#reportSoon())
  }

  // ------------------------------------------------------------------------------------ for the plugin

  view(): MembershipView {
    const node = this.#node
    const { membership, membershipIndex, peers } = status(node.raft)
    const voters = new Set([...membership.voters, ...membership.outgoing])
    const nowMs = node.nowMs()
    const gone = this.#perhapsCrashed()
    const memberOf = (id: NodeId): ManagedMember => {
      const isSelf = id === node.id
      const peer = peers.find((peerStatus) => peerStatus.id === id)
      const presence = this.#presences.presenceOf(id)
      const { name, staysLearner } = membership.members[id]!
      const isChosen =
        membership.voters.includes(id) && [...this.#own.chosen, ...this.#promotedByOperator].includes(id)
      return {
        id,
        name,
        role: voters.has(id) ? 'voter' : 'learner',
        isSelf,
        silentMs: peer === undefined ? 0 : Math.max(0, nowMs - peer.heardAtMs),
        askedMs: this.#presences.askedMsOf(id),
        readyMs: this.#presences.readyMsOf(id),
        isCaughtUp: isSelf
          ? this.isConfirmed
          : peer?.caughtUp === true && presence !== undefined && !gone.includes(id),
        isLeaving: presence?.isLeaving === true,
        zone: presence?.zone ?? undefined,
        operatorChoice: staysLearner === true ? 'learner' : isChosen ? 'voter' : undefined,
      }
    }
    return {
      index: membershipIndex,
      isSettled: isMembershipSettled(node.raft),
      isLeader: node.leads,
      wantedVoters: this.#wantedVoters,
      members: [...new Set([...voters, ...membership.learners])].map(memberOf),
    }
  }

  /**
   * Returns the members that may have crashed: this node has no connection to them, and they have not kept answering.
   * Raft itself would notice a crash only after an election timeout.
   */
  #perhapsCrashed(): NodeId[] {
    const { raft, ports } = this.#node
    const { peers } = status(raft)
    const keepsAnswering = (id: NodeId): boolean => {
      const sinceMs = this.#unconnectedSinceMs.get(id) ?? Infinity
      return peers.some((peer) => peer.id === id && peer.heardAtMs >= sinceMs + ONE_WAY_MS)
    }
    return ports.network.peerStats.flatMap(({ id, connected }) =>
      connected || keepsAnswering(id) ? [] : [id],
    )
  }

  async change(step: MembershipStep, deadline: CallDeadline): Promise<void> {
    const node = this.#node
    const moves = checkStep(step)
    const { expected } = step
    if (node.refusal !== undefined) throw node.refusal
    if (deadline.signal?.aborted === true) throw new AbortError(deadline.signal.reason, 'not-applied')
    const done = node.changes.change((current) => this.#changeFor(current, expected, moves), deadline)
    // Let the queue of changes time the step out (see `GRACE_MS`). After an abort the step may still take effect, so
    // its outcome is unknown.
    await node
      .within(done, { ...deadline, deadlineMs: deadline.deadlineMs + GRACE_MS })
      .catch((error: unknown) => {
        throw error instanceof AbortError ? new AbortError(error.cause, 'unknown') : error
      })
  }

  /**
   * Turns a step into a change of the current membership. Returns undefined if the membership is already as the step
   * wants it.
   *
   * @param expected the log index of the membership in the view on which the plugin has based the step.
   * @throws `CHANGE_REFUSED` - the membership has changed since that view, or the step breaks a rule.
   */
  #changeFor(current: CurrentMembership, expected: number, moves: Exchange): MembershipChange | undefined {
    const { voters, learners, members } = current.membership
    const { promote, demote, remove } = moves
    const isDone =
      promote.every((id) => voters.includes(id)) &&
      demote.every((id) => learners.includes(id)) &&
      remove.every((id) => !Object.hasOwn(members, id))
    if (isDone) return undefined
    if (current.index !== expected)
      throw refused(
        'changedMeanwhile',
        `expected the membership of index ${expected}, found ${current.index}`,
      )
    const stranger =
      promote.find((id) => !learners.includes(id)) ??
      demote.find((id) => !voters.includes(id)) ??
      remove.find((id) => !Object.hasOwn(members, id))
    if (stranger !== undefined) {
      const rule = 'a step promotes learners, demotes voters and removes members'
      throw refused('invalid', `${stranger} cannot be moved in this way: ${rule}`, false)
    }
    const losers = [...demote, ...remove]
    if (losers.includes(this.#node.id))
      throw refused('invalid', `${this.#node.id} leads: transfer its leadership first`, false)
    const marked = promote.find((id) => members[id]!.staysLearner === true)
    if (marked !== undefined)
      throw refused(
        'staysLearner',
        `an operator has demoted ${marked}, so only an operator can promote it`,
        false,
      )
    // Do not demote a responsive voter before it has told this leader its presence. An operator may have promoted that
    // voter, and the leader may learn this only from the presence.
    const unheard = status(this.#node.raft).peers.find(
      ({ id, answers }) => answers && demote.includes(id) && this.#presences.presenceOf(id) === undefined,
    )
    if (unheard !== undefined)
      throw refused('changedMeanwhile', `${unheard.id} has not told this leader its presence yet`)
    return exchange(current, moves)
  }

  async transferLeadership(id: NodeId, deadline: CallDeadline): Promise<void> {
    if (typeof id !== 'string') throw invalidArgument('id', id, 'the id of a voter')
    const { changes, ports } = this.#node
    const late = (): Error =>
      new ConcordError('TIMEOUT', `${id} has not taken over in time`, { outcome: 'unknown', retryable: true })
    await within(ports.clock, deadline, changes.handOver(id), late)
  }

  onChange(fn: () => void): () => void {
    const listener = (): void => fn()
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /**
   * Calls the listeners if the view has changed. They run in a microtask, outside the node's loop, because they may
   * start a change.
   */
  #reportSoon(): void {
    if (this.#isReportDue || this.#listeners.size === 0) return
    this.#isReportDue = true
    inMicrotask(() => {
      this.#isReportDue = false
      if (this.#node.isStopped) return
      const now = JSON.stringify(this.view(), (field, value: unknown) => (DURATIONS.has(field) ? 0 : value))
      if (now === this.#reported) return
      this.#reported = now
      for (const listener of Array.from(this.#listeners)) listener()
    })
  }

  // -------------------------------------------------------------------------------------- for the node

  get isConfirmed(): boolean {
    return this.#own.isConfirmed
  }

  get waitsFor(): string {
    return this.#own.waitsFor
  }

  get isLeaving(): boolean {
    return this.#own.isLeaving
  }

  /**
   * Whether the node must keep its normal rate of ticks even if it is idle, for example because a member is
   * joining, leaving or out of reach.
   */
  get needsTicks(): boolean {
    const ownPresence = this.#own
    return (
      ownPresence.awaitsVerdict ||
      ownPresence.isLeaving ||
      this.#presences.isChanging ||
      this.#unconnectedSinceMs.size > 0
    )
  }

  leave(deadline: CallDeadline): Promise<LeaveOutcome> {
    this.#reportSoon()
    return this.#own.leave(deadline)
  }

  stay(): void {
    this.#reportSoon()
    this.#own.stay()
  }

  mayBeRunning(id: NodeId): boolean {
    return this.#seenRunning.has(id)
  }

  /** Called when the member's process seems to have ended, because its address refuses connections. */
  peerLost(id: NodeId): void {
    this.#seenRunning.delete(id)
    this.#presences.mayRestart(id)
  }

  /** Records that the member has asked this leader whether it is still a member. The view shows this as `askedMs`. */
  noteQuestion(id: NodeId): void {
    this.#presences.noteQuestion(id)
  }

  endAdmissions(): void {
    this.#admitsMembers = false
  }

  /**
   * Returns the error with which a change must be refused now, because of the votes that it gives or the members that
   * it adds. Returns undefined if there is no objection. These rules apply to operators as well as to the plugin.
   */
  objectionTo(change: MembershipChange): ConcordError | undefined {
    const { voters, members } = this.#node.membership
    if (!this.#admitsMembers && change.learners.some((id) => !Object.hasOwn(members, id)))
      return refused('leaving', `the leader ${this.#node.id} is closing, and admits no further member`)
    for (const id of change.voters.filter((voter) => !voters.includes(voter))) {
      if (!this.#admitsMembers)
        return refused('leaving', `the leader ${this.#node.id} is closing, and gives no further vote`)
      const presence = this.#presences.presenceOf(id)
      if (presence?.isLeaving === true)
        return refused('leaving', `${id} is leaving the cluster, and cannot take a vote`)
      if (presence === undefined) return refused('notCaughtUp', `${id} has not answered this leader yet`)
    }
    return undefined
  }

  /** Runs an operator's promotion, and records it as the operator's choice. */
  async asChoice(id: NodeId, promotion: () => Promise<void>): Promise<void> {
    this.#promotedByOperator.push(id)
    try {
      await promotion()
    } finally {
      // Record the choice even if the promotion has timed out, because the change may be in the log nevertheless.
      const announcement = this.#node.leads ? this.#presences.choose([id]) : undefined
      this.#promotedByOperator.splice(this.#promotedByOperator.indexOf(id), 1)
      this.#reportSoon()
      await announcement
    }
  }

  /**
   * Updates the presences and the listeners if the membership or the leader has changed. This runs after every pass of
   * the loop, so it must be cheap when nothing has changed.
   */
  afterTurn(): void {
    const { raft, leads, leader } = this.#node
    const { membership } = membershipNow(raft)
    const isSettled = isMembershipSettled(raft)
    const seen = this.#previousTurn
    const isSame =
      seen?.membership === membership &&
      seen.isSettled === isSettled &&
      seen.leader === leader.id &&
      seen.leads === leads
    if (isSame) return
    this.#previousTurn = { membership, isSettled, leader: leader.id, leads }
    this.#update(true)
  }

  tick(): void {
    const { peerStats } = this.#node.ports.network
    const unconnected = peerStats.filter(({ connected }) => !connected)
    for (const { id } of unconnected) if (!this.#unconnectedSinceMs.has(id)) this.#presences.mayRestart(id)
    this.#unconnectedSinceMs = new Map(
      unconnected.map(({ id }) => [id, this.#unconnectedSinceMs.get(id) ?? this.#node.nowMs()]),
    )
    const running = peerStats.filter(({ id, connected }) => connected || this.#seenRunning.has(id))
    this.#seenRunning = new Set(running.map(({ id }) => id))
    this.#update(false)
  }

  #update(isUrgent: boolean): void {
    this.#presences.update()
    this.#own.tellLeader(isUrgent)
    this.#reportSoon()
  }

  failAll(error: () => Error): void {
    this.#own.failAll(error)
  }

  // ----------------------------------------------------------------------------------------- for peers

  /** On the leader: records a member's presence, and returns the verdict. */
  judge(presence: Presence): Verdict {
    return this.#presences.judge(
      presence,
      this.#admitsMembers && !this.#perhapsCrashed().includes(presence.id),
    )
  }

  /**
   * Answers the leader's request for this node's presence. The request lists the chosen voters. Every member keeps that
   * list, so that the next leader knows it.
   */
  answerPresenceRequest(chosen: readonly NodeId[]): Presence {
    const { presence } = this.#own
    if (!this.#node.leads) this.#own.chosen = chosen
    return presence
  }
}

/**
 * Checks the shape of a step from the plugin, and returns its three lists of ids.
 *
 * @throws `INVALID_ARGUMENT`
 */
function checkStep(step: MembershipStep): Exchange {
  if (typeof step !== 'object' || step === null)
    throw invalidArgument('step', step, '{ expected, promote, demote, remove }')
  if (!Number.isSafeInteger(step.expected))
    throw invalidArgument('step.expected', step.expected, 'the index of a view')
  const seen = new Set<string>()
  const idsIn = (field: keyof Exchange): NodeId[] => {
    const ids: unknown = step[field] ?? []
    if (!Array.isArray(ids)) throw invalidArgument(`step.${field}`, ids, 'an array of ids of members')
    return ids.map((id: unknown, at) => {
      if (typeof id !== 'string' || seen.has(id))
        throw invalidArgument(`step.${field}[${at}]`, id, 'the id of a member, once in a step')
      seen.add(id)
      return id
    })
  }
  return { promote: idsIn('promote'), demote: idsIn('demote'), remove: idsIn('remove') }
}
