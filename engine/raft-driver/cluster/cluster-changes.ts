/**
 * Carries out changes of the cluster itself: changes of its membership, and handovers of leadership to another voter.
 * Some are requested, for example by an operator who removes a member. Others the leader starts by itself, for example
 * to reach the configured number of voters, or because its disk is full.
 *
 * Only the leader can make these changes. So `operate` sends an operation to the leader, where `execute`
 * (engine/node/admin.ts) turns it into calls of `invite`, `change` and `handOver`.
 *
 * Raft allows one membership change at a time, so a request may have to wait, and the membership may be different by
 * then. A request is therefore a function, which computes from the current membership what is still to be done. In
 * every turn (one round of the node's main loop), `advance` calls that function if no change is in progress, and
 * proposes the result. The caller is answered when the committed membership leaves nothing to do.
 *
 * Two names recur. `permissions` names the plugin's key on which the caller's permissions were decided, and that
 * key's revision. The operation is refused if the key has changed. `autopilot` is present if a plugin, such as
 * `autopilot`, adds and removes the members.
 */
import { waitAtMost } from '../../../core/base/time.ts'
import { ConcordError, type Outcome } from '../../../core/errors.ts'
import {
  successorWithFasterDisk,
  successorWithRoom,
  isMembershipSettled,
  membershipDue,
  membershipNow,
  proposeMembership,
  status,
} from '../../../core/raft/index.ts'
import type { Membership, MembershipChange, NodeId, TransferEnd } from '../../../core/raft/index.ts'
import {
  type ChangeRequest,
  type Leader,
  type AdminResult,
  type AdminRequest,
  execute,
} from '../../node/admin.ts'
import { decodeAdminResult } from '../peers/peer-answers.ts'
import { encodeCall } from '../peers/peer-calls.ts'
import { type PermissionsRevision, permissionsHold } from '../../../core/machine/index.ts'
import type { AuthorizedCall } from '../../node/replicated-log.ts'
import type { RaftNode } from '../node.ts'

/** A requested membership change whose caller has not been answered yet. */
interface Pending {
  readonly request: ChangeRequest
  readonly deadlineMs: number
  readonly permissions: PermissionsRevision | undefined
  readonly resolve: () => void
  readonly reject: (error: Error) => void
  /** A change for this request has entered the log. If the request fails after that, its outcome is unknown. */
  proposed: boolean
  /** The check whether the voters after the change respond. `hasQuorum` is unset until it ends. See `#hasNewQuorum`. */
  poll?: { readonly voters: string; hasQuorum?: boolean } | undefined
}

/** A caller that waits for a handover of leadership. `to` is undefined if the caller has named no successor. */
interface Handover {
  readonly to: NodeId | undefined
  readonly resolve: (leader: NodeId | null) => void
  readonly reject: (error: Error) => void
}

/** Most changes that may wait at once. */
const MAX_PENDING = 256
/**
 * The free space that a node needs to take over from a leader whose volume is full, or whose disk is slow. It is
 * generous, because a successor that soon ran out of space would hand leadership back.
 */
const SUCCESSOR_BYTES = 4 * 1024 * 1024
/**
 * After this node has started a handover by itself, it waits this long before the next, in case the first has failed.
 */
const YIELD_AGAIN_MS = 5000
/** If Raft refuses a change for one of these reasons, the request keeps waiting, and is proposed again. */
const TRANSIENT: ReadonlySet<string> = new Set([
  'notLeader',
  'notEstablished',
  'inProgress',
  'changedMeanwhile',
])

/** If Raft refuses a change for one of these reasons, the caller's error is not `retryable`. */
const FINAL: ReadonlySet<string> = new Set(['lastVoter', 'tombstoned', 'invalid'])

export class ClusterChanges implements Leader {
  readonly #node: RaftNode
  #pending: Pending[] = []
  #handovers: Handover[] = []
  /** The earliest time at which this node may again start a handover by itself. */
  #yieldsFromMs = -Infinity
  /** The number of calls of `operate` that have not ended, whether they run on this node or on another leader. */
  #operating = 0
  /** Called when no requested change is left. */
  #onNonePending: (() => void) | undefined

  constructor(node: RaftNode) {
    this.#node = node
  }

  get isIdle(): boolean {
    return this.#pending.length === 0 && this.#handovers.length === 0 && this.#operating === 0
  }

  // --------------------------------------------------------------------------------------- by the leader

  /**
   * Runs the operation on the leader, which may be this node. If leadership changes hands before the operation has had
   * any effect, tries again at the next leader, until the caller's deadline.
   */
  async operate(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    this.#operating++
    try {
      return await this.#operateAtAnyLeader(operation, call)
    } finally {
      this.#operating--
    }
  }

  async #operateAtAnyLeader(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    for (;;) {
      await this.#node.readPoint('strong', 0, call)
      try {
        return await this.#operateAtLeader(operation, call)
      } catch (error) {
        const isMoved =
          ConcordError.is(error) && error.code === 'NOT_LEADER' && error.outcome === 'not-applied'
        if (!isMoved) throw error
      }
    }
  }

  async #operateAtLeader(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    const leader = this.leader()
    if (this.#node.leads || leader === null) return this.operateHere(operation, call)
    const request = encodeCall({ kind: 'operate', operation, permissions: call.permissions })
    const answer = await this.#node.ports.network.call(leader, request, call).catch(asMoved('CANNOT_CONNECT'))
    return Promise.resolve(answer).then(decodeAdminResult).catch(asMoved('STOPPED'))
  }

  /** Runs the operation on this node, if it leads. */
  async operateHere(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    await this.#authorized(call)
    return execute(this, operation, call)
  }

  /**
   * Waits until it is known that the caller's permissions still hold, and throws if they do not. This is the only check for
   * what is not proposed to the log: a handover, or the question to an invited node about who it is. A change of the
   * membership is checked again by `#advanceOne`, just before it is proposed.
   */
  async #authorized(call: AuthorizedCall): Promise<void> {
    while (call.permissions !== undefined) {
      if (!this.#node.leads) throw new ConcordError('NOT_LEADER', 'this node does not lead')
      await this.#node.readPoint('strong', 0, call)
      if (this.#isAuthorized(call.permissions, 'not-applied')) return
    }
  }

  /**
   * Returns true if the caller's permissions still hold, and throws `RIGHTS_CHANGED` if they do not. Returns false if that
   * is not known yet, because some committed entries are not applied. Only the whole committed state is sure to contain
   * every revocation that was confirmed to a caller.
   */
  #isAuthorized(permissions: PermissionsRevision, outcome: Outcome): boolean {
    const { machine, raft } = this.#node
    if (machine.appliedIndex < status(raft).commitIndex) return false
    if (permissionsHold(machine, permissions)) return true
    const message = 'permissions have changed since the call was authorized'
    throw new ConcordError('RIGHTS_CHANGED', message, { outcome, retryable: true })
  }

  // ------------------------------------------------------------------------------------ at the leader

  get membership(): Membership {
    return this.#node.membership
  }

  leader(): NodeId | null {
    return this.#node.leader.id
  }

  invite(address: string, call: AuthorizedCall): Promise<NodeId> {
    return this.#node.ports.network.invite(address, call)
  }

  /**
   * Runs an operator's promotion of a member. If a plugin manages the members, also records it as the operator's
   * choice.
   */
  asChoice(id: NodeId, promotion: () => Promise<void>): Promise<void> {
    return this.#node.autopilot?.asChoice(id, promotion) ?? promotion()
  }

  /** Resolves when the membership is as requested, and committed. */
  change(request: ChangeRequest, { deadlineMs, permissions }: AuthorizedCall): Promise<void> {
    if (!this.#node.leads) {
      return Promise.reject(new ConcordError('NOT_LEADER', 'this node does not lead'))
    }
    if (this.#pending.length >= MAX_PENDING) {
      return Promise.reject(new ConcordError('OVERLOADED', 'too many membership changes are waiting'))
    }
    const done = new Promise<void>((resolve, reject) => {
      this.#pending.push({ request, deadlineMs, permissions, resolve, reject, proposed: false })
    })
    this.advance()
    return done
  }

  /** Proposes or completes the requested changes. Called in every turn. */
  advance(): void {
    if (this.#pending.length === 0) return
    this.#pending = this.#pending.filter((pending) => !this.#advanceOne(pending))
    if (this.#pending.length === 0) this.#onNonePending?.()
  }

  /**
   * If this node leads, proposes the change that is due without a request. That change replaces a member that has
   * returned without its data, or promotes learners until there are enough voters. If a plugin manages the members, the
   * wanted number of voters is passed as 0, because the plugin promotes learners itself.
   */
  maybeChangeMembership(): void {
    if (!this.#node.leads) return
    const { raft, autopilot, limits } = this.#node
    const due = membershipDue(raft, autopilot === undefined ? limits.voters : 0)
    if (due === undefined || autopilot?.objectionTo(due) !== undefined) return
    if (proposeMembership(raft, this.#node.time(), due).ok) this.#node.schedule()
  }

  /** Takes the next step for one request. Returns true if its caller has been answered, so that it can be dropped. */
  #advanceOne(pending: Pending): boolean {
    const outcome = pending.proposed ? 'unknown' : 'not-applied'
    if (!this.#node.leads) {
      const message = 'this node does not lead any more'
      pending.reject(new ConcordError('NOT_LEADER', message, { outcome, retryable: true }))
      return true
    }
    if (this.#node.time().monotonicMs >= pending.deadlineMs) {
      const message = 'the membership did not change in time'
      pending.reject(new ConcordError('TIMEOUT', message, { outcome, retryable: true }))
      return true
    }
    if (!isMembershipSettled(this.#node.raft)) return false
    try {
      const change = pending.request(membershipNow(this.#node.raft))
      if (change !== undefined) {
        const { permissions } = pending
        return (
          (permissions === undefined || this.#isAuthorized(permissions, outcome)) &&
          this.#propose(pending, change)
        )
      }
      pending.resolve()
    } catch (error) {
      pending.reject(error as Error)
    }
    return true
  }

  /** Proposes the change if that is possible now. Returns true only if it has rejected the caller's promise. */
  #propose(pending: Pending, change: MembershipChange): boolean {
    const objection = this.#node.autopilot?.objectionTo(change)
    if (objection !== undefined) throw objection
    if (this.#node.autopilot !== undefined && !this.#hasNewQuorum(pending, change)) return false
    const proposal = proposeMembership(this.#node.raft, this.#node.time(), change)
    if (proposal.ok) {
      pending.proposed = true
      this.#node.schedule()
      return false
    }
    if (TRANSIENT.has(proposal.reason)) return false
    const { reason, message } = proposal
    const retryable = !FINAL.has(reason)
    pending.reject(new ConcordError('CHANGE_REFUSED', message, { details: { reason }, retryable }))
    return true
  }

  /**
   * Checks that the cluster would still have a quorum after the change, by polling the new voters. Returns false while
   * the poll runs, and true once a majority has answered, or if no poll is needed. The poll must be fresh, because a
   * member that was killed a moment ago still looks healthy. A change that needs such a member can neither complete nor
   * be undone.
   *
   * @throws `CHANGE_REFUSED` - no majority has answered.
   */
  #hasNewQuorum(pending: Pending, { voters }: MembershipChange): boolean {
    const present = this.membership.voters
    if (voters.length === present.length && voters.every((id) => present.includes(id))) return true
    // Do not poll if this node would be the only voter. That poll would end without I/O and call `advance`. With two
    // waiting requests, the end of each poll would then start the other's again, for ever.
    if (voters.every((id) => id === this.#node.id)) return true
    const ids = voters.join(', ')
    if (pending.poll?.voters === ids) {
      if (pending.poll.hasQuorum !== false) return pending.poll.hasQuorum === true
      const text = `no majority of ${ids} responds: the change would leave no quorum`
      throw new ConcordError('CHANGE_REFUSED', text, { details: { reason: 'noQuorum' }, retryable: true })
    }
    const poll: Pending['poll'] = (pending.poll = { voters: ids })
    void this.#node.peerQueries
      .majorityAnswers(voters, { deadlineMs: pending.deadlineMs })
      .then((hasQuorum) => {
        poll.hasQuorum = hasQuorum
        this.advance()
        // Use the result only once. If the change still has to wait for another one, the answers will be too old by
        // then.
        if (pending.poll === poll) pending.poll = undefined
      })
    return false
  }

  /**
   * Hands leadership to the voter `to`, or by default to a responding voter that Raft chooses. Resolves with the new
   * leader, as far as this node knows it.
   */
  handOver(to?: NodeId): Promise<NodeId | null> {
    const refusal = this.#node.refusal
    if (refusal !== undefined) return Promise.reject(refusal)
    const done = new Promise<NodeId | null>((resolve, reject) => {
      this.#handovers.push({ to, resolve, reject })
    })
    this.#node.input({ type: 'transfer', to })
    return done
  }

  /**
   * Before a clean stop: hands leadership to a voter that Raft chooses. If no voter can take over, the stop continues.
   */
  async yieldLeadership(timeoutMs: number): Promise<void> {
    if (!this.#node.leads || this.membership.voters.length < 2) return
    const deadline = { deadlineMs: this.#node.time().monotonicMs + timeoutMs }
    if (this.#pending.length > 0) {
      // Give the waiting changes half of the time to finish. A leader that steps down in the middle of a change cannot
      // tell its caller the outcome.
      const changed = new Promise<void>((resolve) => (this.#onNonePending = resolve))
      await waitAtMost(this.#node.ports.clock, timeoutMs / 2, changed)
    }
    await this.#node.within(this.handOver(), deadline).catch(() => undefined)
  }

  /**
   * If this node leads, hands leadership to a voter that has room and keeps up, if there is one. Called at every tick
   * while this node's volume is full. `YIELD_AGAIN_MS` limits how often it tries.
   */
  maybeYieldForSpace(): void {
    this.#yieldTo(successorWithRoom)
  }

  /**
   * Hands leadership to a voter with a faster disk, if this node's disk is much slower than the disks of a quorum.
   * Called at every tick of the node's timer.
   */
  maybeYieldForSlowDisk(): void {
    const to = this.#yieldTo(successorWithFasterDisk)
    if (to !== undefined) this.#node.events.slowDisk?.(to)
  }

  /**
   * If this node leads, hands leadership to a voter that keeps up, if there is one. Called at every tick while this
   * node is so far behind in applying entries that it refuses the writes of the other members.
   */
  maybeYieldForBacklog(): void {
    this.#yieldTo(successorWithRoom)
  }

  #yieldTo(find: typeof successorWithRoom): NodeId | undefined {
    const { monotonicMs } = this.#node.time()
    if (!this.#node.leads || monotonicMs < this.#yieldsFromMs) return undefined
    const to = find(this.#node.raft, SUCCESSOR_BYTES)
    if (to === undefined) return undefined
    this.#yieldsFromMs = monotonicMs + YIELD_AGAIN_MS
    this.#node.input({ type: 'transfer', to })
    return to
  }

  /** Answers the callers of `handOver`, when Raft reports that handovers have ended. */
  handedOver(ends: readonly TransferEnd[]): void {
    for (const { to, outcome } of ends) {
      const all = this.#handovers
      // The outcomes `replaced` and `notAVoter` concern only the successor `to`. A caller that has named no successor
      // accepts any, so it keeps waiting for the next result.
      const isOfNamed = outcome === 'replaced' || outcome === 'notAVoter'
      const isMeant = (handover: Handover): boolean =>
        handover.to === to || (handover.to === undefined && !isOfNamed)
      this.#handovers = all.filter((handover) => !isMeant(handover))
      for (const { resolve, reject } of all.filter(isMeant)) {
        if (outcome === 'done' || outcome === 'elsewhere') resolve(this.leader())
        else
          reject(
            new ConcordError('CHANGE_REFUSED', HANDOVER_PROBLEMS[outcome], { details: { reason: outcome } }),
          )
      }
    }
  }

  /** Rejects all waiting changes and handovers, when the node stops. */
  failAll(error: () => Error): void {
    for (const { reject } of [...this.#pending, ...this.#handovers]) reject(error())
    this.#pending = []
    this.#handovers = []
  }
}

/**
 * Returns a `catch` handler that turns the error `code` into `NOT_LEADER`, if the operation was not applied. So a
 * leader that closed before it took the operation is treated like one that has handed over, and `operate` tries the
 * next one.
 */
const asMoved =
  (code: 'CANNOT_CONNECT' | 'STOPPED') =>
  (error: unknown): never => {
    if (!ConcordError.is(error) || error.code !== code || error.outcome !== 'not-applied') throw error
    throw new ConcordError('NOT_LEADER', 'the leader has closed', { cause: error })
  }

const HANDOVER_PROBLEMS = {
  timedOut: 'the other node did not take over within an election timeout',
  notLeader: 'this node does not lead',
  replaced: 'a later request hands leadership to another node',
  notAVoter: 'only a voter can lead',
  noTarget: 'no other voter answers',
} as const
