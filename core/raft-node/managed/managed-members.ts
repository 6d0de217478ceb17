/**
 * The mechanism behind `ctx.membership`, on a node whose config has a plugin that manages the members: the view, the plugin's
 * steps, and the rules that hold whatever the plugin decides. A member's presence, what it reports of itself to the
 * leader (its zone, whether it is ready or leaving), is in own-presence.ts and presence-table.ts.
 */
import { invalidArgument } from '../../base/arguments.ts'
import { within } from '../../base/deadline.ts'
import { inMicrotask } from '../../base/deferred.ts'
import { AbortError, ConcordError } from '../../errors.ts'
import type { ManagedMember, MembershipStep, MembershipView } from '../../api/membership-types.ts'
import type { LeaveOutcome, ManagedMembership, ManagedSettings } from '../../node/managed-membership.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import { exchange, isMembershipSettled, membershipNow, status } from '../../raft/index.ts'
import type { CurrentMembership, Exchange, Membership, MembershipChange, NodeId } from '../../raft/index.ts'
import type { RaftNode } from '../node.ts'
import type { Presence, Verdict } from './presence-messages.ts'
import { OwnPresence } from './own-presence.ts'
import { PresenceTable } from './presence-table.ts'

/** Added to the deadline of a step, so that the queue of changes reports a timeout first, also after a stall. */
const GRACE_MS = 60_000
/** A member that answers for this long while this node cannot dial it runs, and uses its own connection. */
const ONE_WAY_MS = 1000
/** The fields of a view that change all the time. */
const DURATIONS: ReadonlySet<string> = new Set(['silentMs', 'askedMs', 'readyMs'])

const refused = (reason: string, message: string, retryable = true): ConcordError =>
  new ConcordError('CHANGE_REFUSED', message, { details: { reason }, retryable })

export class ManagedMembers implements ManagedMembership {
  readonly #node: RaftNode
  readonly #wantedVoters: number | undefined
  readonly #own: OwnPresence
  readonly #presences: PresenceTable
  readonly #listeners = new Set<() => void>()
  /** Members that an operator is promoting: the plugin must see the choice as soon as it sees the vote. */
  readonly #promotedByOperator: NodeId[] = []
  /** See `mayBeRunning`. */
  #seenRunning = new Set<NodeId>()
  #unconnectedSinceMs = new Map<NodeId, number>()
  /** The view that the listeners have been told of, without `DURATIONS`. */
  #reported = ''
  #isReportDue = false
  #admitsMembers = true
  #previousTurn:
    | { membership: Membership; isSettled: boolean; leader: NodeId | null; leads: boolean }
    | undefined

  constructor(node: RaftNode, settings: ManagedSettings) {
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
      const peer = peers.find((one) => one.id === id)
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

  /** Members without a connection that have not kept answering. Raft notices a crash only after an election timeout. */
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
    // Only the queue of changes knows whether a step that timed out is in the log.
    await node
      .within(done, { ...deadline, deadlineMs: deadline.deadlineMs + GRACE_MS })
      .catch((error: unknown) => {
        throw error instanceof AbortError ? new AbortError(error.cause, 'unknown') : error
      })
  }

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
    // A voter that has not answered may know that an operator has promoted it, while this leader does not.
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

  /** Listeners run outside the turn, and may start a change. */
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

  /** Members come or go, or one is out of reach: the node does not rest. */
  get needsTicks(): boolean {
    const own = this.#own
    return (
      own.awaitsVerdict || own.isLeaving || this.#presences.isChanging || this.#unconnectedSinceMs.size > 0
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

  /** The member's process has ended: its address refuses connections. */
  peerLost(id: NodeId): void {
    this.#seenRunning.delete(id)
    this.#presences.mayRestart(id)
  }

  /** The member has asked this leader whether it is still a member. */
  noteQuestion(id: NodeId): void {
    this.#presences.noteQuestion(id)
  }

  endAdmissions(): void {
    this.#admitsMembers = false
  }

  /** Why no change, whoever requests it, may give these votes or add these members now. */
  objectionTo(change: MembershipChange): ConcordError | undefined {
    const { voters, members } = this.#node.membership
    if (!this.#admitsMembers && change.learners.some((id) => !Object.hasOwn(members, id)))
      return refused('leaving', `the leader ${this.#node.id} is closing, and admits no further member`)
    for (const id of change.voters.filter((one) => !voters.includes(one))) {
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
      // Also after a timeout: the change may be in the log.
      const told = this.#node.leads ? this.#presences.choose([id]) : undefined
      this.#promotedByOperator.splice(this.#promotedByOperator.indexOf(id), 1)
      this.#reportSoon()
      await told
    }
  }

  /** Called after every turn, so it does little unless something has changed. */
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

  /** On the leader: answers the presence of a member. */
  judge(presence: Presence): Verdict {
    return this.#presences.judge(
      presence,
      this.#admitsMembers && !this.#perhapsCrashed().includes(presence.id),
    )
  }

  /** Answers the leader's request for this node's presence. */
  answerPresenceRequest(chosen: readonly NodeId[]): Presence {
    const { presence } = this.#own
    if (!this.#node.leads) this.#own.chosen = chosen
    return presence
  }
}

/** @throws `INVALID_ARGUMENT` */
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
