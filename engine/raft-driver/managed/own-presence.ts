/**
 * Lets a member find out from its leader when it may report itself as ready, and when it may shut down. This matters
 * when a plugin decides which members vote (autopilot-members.ts). During a deploy, an old instance should end only after
 * its vote has moved to a new instance.
 *
 * The member sends the leader its "presence": its zone, and whether it is ready or leaving. The leader answers with a
 * "verdict" (presence-table.ts). The member repeats its presence for as long as it waits for one of these:
 *
 * - To be "confirmed" after its start. The verdict `canVote` says that the member votes, or could be given a vote now.
 *   Until it is confirmed, the node is not ready.
 * - To be "released" after `leave`. The verdict `mayGo` says that the member has no vote, and will be given none.
 * - To have its latest change of mind answered, for example after `stay` has withdrawn a `leave`.
 *
 * The plugin may be off on the leader, for example while it is being turned on member by member. Such a leader
 * gives no verdicts. `#acceptLeaderWithoutAutopilot` handles that case.
 */
import { within } from '../../helpers/deadline.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { LeaveOutcome, AutopilotSettings } from '../../node/autopilot-membership.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import { type NodeId, status } from '../../../core/raft/index.ts'
import type { RaftNode } from '../node.ts'
import { decodeVerdict, isUnknownCall } from '../peers/peer-answers.ts'
import { encodeCall } from '../peers/peer-calls.ts'
import type { Presence, Verdict } from './presence-messages.ts'

/** The timeout of a call that asks for a presence or a verdict. A call that times out is repeated. */
export const PRESENCE_MS = 2000
/** Pause between two calls with the same presence. */
const REPEAT_MS = 50
/** To become ready, a node must have applied everything that its leader had committed this long ago. */
const APPLIED_WITHIN_MS = 1000

/** Creates a promise that causes no unhandled rejection if it is rejected while nobody waits for it. */
function deferred<T>(): PromiseWithResolvers<T> {
  const result = Promise.withResolvers<T>()
  result.promise.catch(() => undefined)
  return result
}

export class OwnPresence {
  /** The voters that an operator has promoted. Every member keeps a copy, so that the next leader knows them. */
  chosen: readonly NodeId[] = []
  isLeaving = false
  readonly #node: RaftNode
  readonly #zone: string | null
  readonly #hasFixedMembers: boolean
  /** The wall time at which this node started. It lets the leader notice that the node has restarted. */
  readonly #run: number
  /** Gives the verdict without a network call, for when this node is the leader itself. */
  readonly #judge: (presence: Presence) => Verdict
  #confirmedAtMs: number | undefined
  /** The leader that answered last, if that leader lacks autopilot. Otherwise undefined. */
  #leaderWithoutAutopilot: NodeId | undefined
  /** Rises whenever `isLeaving` changes, so that an answer to an earlier presence can be recognized. */
  #sequence = 0
  /** The last `sequence` that a leader has answered. */
  #answeredSequence = -1
  #isReleased = false
  /** What the callers of `leave` wait for. */
  #departure: PromiseWithResolvers<LeaveOutcome> | undefined
  /** The call in flight. A later one replaces it when the leader or the presence changes. */
  #call: { readonly leader: NodeId; readonly sequence: number } | undefined
  #nextCallMs = -Infinity

  constructor(
    node: RaftNode,
    { zone, hasFixedMembers }: AutopilotSettings,
    judge: (presence: Presence) => Verdict,
  ) {
    this.#node = node
    this.#zone = zone ?? null
    this.#hasFixedMembers = hasFixedMembers
    this.#run = node.ports.clock.wallMs()
    this.#judge = judge
  }

  get isConfirmed(): boolean {
    return this.#confirmedAtMs !== undefined
  }

  get awaitsVerdict(): boolean {
    return !this.isConfirmed || this.#departure !== undefined || this.#answeredSequence !== this.#sequence
  }

  /** How many milliseconds ago this node was confirmed, or 0 if it has not been. */
  get readyMs(): number {
    return this.#confirmedAtMs === undefined ? 0 : Math.floor(this.#node.nowMs() - this.#confirmedAtMs)
  }

  /** Why this node is not confirmed yet, as a text that follows the words "waits for". */
  get waitsFor(): string {
    return this.#leaderWithoutAutopilot === this.#node.leader.id
      ? `a leader that can give it a vote: ${this.#leaderWithoutAutopilot} has no plugin that manages the members. Turn the plugin on in the voters first, or promote this member`
      : 'its leader to confirm that it keeps up with the log, and can take a vote'
  }

  get presence(): Presence {
    const { id, term } = status(this.#node.raft)
    const { readyMs, isLeaving, chosen } = this
    return {
      id,
      term,
      run: this.#run,
      sequence: this.#sequence,
      zone: this.#zone,
      isLeaving,
      chosen,
      readyMs,
    }
  }

  /**
   * Announces that this node is leaving. Resolves when a leader has released it, or has turned out to lack autopilot.
   * Rejects with `TIMEOUT` at the deadline, but the node then goes on leaving until `stay` is called.
   */
  leave(deadline: CallDeadline): Promise<LeaveOutcome> {
    const { refusal, ports } = this.#node
    if (this.#isReleased) return Promise.resolve('released')
    if (refusal !== undefined) return Promise.reject(refusal)
    const { promise } = (this.#departure ??= deferred())
    this.#announce(true)
    const late = (): Error => {
      const reason =
        this.#answeredSequence === this.#sequence
          ? 'the cluster still needs its vote'
          : 'no leader has answered'
      return new ConcordError('TIMEOUT', `this node may not leave yet: ${reason}`, {
        outcome: 'unknown',
        retryable: true,
      })
    }
    return within(ports.clock, deadline, promise, late)
  }

  /** Withdraws `leave`. Callers that still wait for it get `CHANGE_REFUSED`. */
  stay(): void {
    const details = { reason: 'withdrawn' }
    this.#departure?.reject(
      new ConcordError('CHANGE_REFUSED', 'the request to leave the cluster was withdrawn', { details }),
    )
    this.#departure = undefined
    this.#isReleased = false
    this.#announce(false)
  }

  #announce(isLeaving: boolean): void {
    if (isLeaving !== this.isLeaving) this.#sequence++
    this.isLeaving = isLeaving
    this.tellLeader(true)
    this.#node.ticker.reschedule()
  }

  /**
   * Sends the presence to the leader if this node waits for a verdict, unless the same call is under way already.
   *
   * @param isUrgent skips the pause between calls, because something has changed that the verdict depends on.
   */
  tellLeader(isUrgent: boolean): void {
    const node = this.#node
    if (!this.awaitsVerdict || node.isStopped) return
    if (node.leads) return this.#accept(this.#sequence, this.#judge(this.presence))
    const leader = node.leader.otherId
    if (leader === null || (this.#call?.leader === leader && this.#call.sequence === this.#sequence)) return
    if (isUrgent || node.nowMs() >= this.#nextCallMs) void this.#tell(leader)
  }

  async #tell(leader: NodeId): Promise<void> {
    const node = this.#node
    const { presence } = this
    const call = (this.#call = { leader, sequence: presence.sequence })
    try {
      const deadline = { deadlineMs: node.nowMs() + PRESENCE_MS }
      const answer = await node.ports.network.call(
        leader,
        encodeCall({ kind: 'presence', presence }),
        deadline,
      )
      if (!isUnknownCall(answer)) this.#accept(presence.sequence, decodeVerdict(answer))
      else if (leader === node.leader.id) this.#acceptLeaderWithoutAutopilot(presence.sequence, leader)
    } catch {
      // A later tick of the node's timer sends the presence again.
    }
    if (this.#call === call) this.#call = undefined
    this.#nextCallMs = node.nowMs() + REPEAT_MS
  }

  #accept(sequence: number, { term, canVote, mayGo, chosen }: Verdict): void {
    // Ignore a verdict on an earlier presence, or from another term. An old leader's permission to go is not safe: a
    // later leader may have heard that this node stays, and may promote it.
    if (sequence !== this.#sequence || term !== status(this.#node.raft).term) return
    this.#answeredSequence = sequence
    this.#leaderWithoutAutopilot = undefined
    this.chosen = chosen
    // `canVote` is not enough, because the leader knows only what this node has stored, not what it has applied. If the
    // node became ready while it was still applying a long log, its callers would time out.
    if (canVote && this.#node.contactMs() <= APPLIED_WITHIN_MS) this.#confirm()
    if (!mayGo) return
    this.#isReleased = true
    this.#depart('released')
  }

  /**
   * Handles the answer of a leader without autopilot. No verdict will come, so this node decides by itself whether it is
   * confirmed, and any waiting `leave` resolves.
   */
  #acceptLeaderWithoutAutopilot(sequence: number, leader: NodeId): void {
    if (sequence !== this.#sequence) return
    this.#answeredSequence = sequence
    this.#leaderWithoutAutopilot = leader
    const { id, membership } = this.#node
    // A "spare" is a learner (a member without a vote) that an operator has not told to stay a learner. A spare must
    // not become ready: the deployment platform would then shut down a voter, and this leader would not move that
    // voter's vote to the spare.
    const isSpare = !membership.voters.includes(id) && membership.members[id]?.staysLearner !== true
    // With fixed members (`cluster.members`), no deploy replaces a voter in that way, so a spare may become ready.
    if (!isSpare || this.#hasFixedMembers) this.#confirm()
    this.#depart('unmanaged')
  }

  #confirm(): void {
    this.#confirmedAtMs ??= this.#node.nowMs()
    this.#node.readiness.update()
  }

  #depart(outcome: LeaveOutcome): void {
    this.#departure?.resolve(outcome)
    this.#departure = undefined
  }

  failAll(error: () => Error): void {
    this.#departure?.reject(error())
    this.#departure = undefined
  }
}
