/**
 * A member's side of managed membership: tells the leader its presence (its zone, and whether it is ready or leaving) while it
 * waits for a verdict, that is, until it is confirmed as ready, and while it leaves.
 */
import { within } from '../../helpers/deadline.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { LeaveOutcome, ManagedSettings } from '../../node/managed-membership.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import { type NodeId, status } from '../../../core/raft/index.ts'
import type { RaftNode } from '../node.ts'
import { decodeVerdict, isUnknownCall } from '../peers/peer-answers.ts'
import { encodeCall } from '../peers/peer-calls.ts'
import type { Presence, Verdict } from './presence-messages.ts'

/** A call for a presence or a verdict is given up, and then repeated, after this time. */
export const PRESENCE_MS = 2000
/** Pause between two calls with the same presence. */
const REPEAT_MS = 50
/** A node becomes ready only while it has applied what its leader had committed this long ago. */
const APPLIED_WITHIN_MS = 1000

/** A promise that may be rejected while nobody waits for it. */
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
  readonly #run: number
  /** The verdict of this node, when it leads. */
  readonly #judge: (presence: Presence) => Verdict
  #confirmedAtMs: number | undefined
  /** The leader that has answered last, if it lacks the plugin. */
  #unmanagedLeader: NodeId | undefined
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
    { zone, hasFixedMembers }: ManagedSettings,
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

  get readyMs(): number {
    return this.#confirmedAtMs === undefined ? 0 : Math.floor(this.#node.nowMs() - this.#confirmedAtMs)
  }

  get waitsFor(): string {
    return this.#unmanagedLeader === this.#node.leader.id
      ? `a leader that can give it a vote: ${this.#unmanagedLeader} has no plugin that manages the members. Turn the plugin on in the voters first, or promote this member`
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

  leave(deadline: CallDeadline): Promise<LeaveOutcome> {
    const { refusal, ports } = this.#node
    if (this.#isReleased) return Promise.resolve('released')
    if (refusal !== undefined) return Promise.reject(refusal)
    const { promise } = (this.#departure ??= deferred())
    this.#announce(true)
    const late = (): Error => {
      const why =
        this.#answeredSequence === this.#sequence
          ? 'the cluster still needs its vote'
          : 'no leader has answered'
      return new ConcordError('TIMEOUT', `this node may not leave yet: ${why}`, {
        outcome: 'unknown',
        retryable: true,
      })
    }
    return within(ports.clock, deadline, promise, late)
  }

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

  /** @param isUrgent something has changed that the verdict depends on. */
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
      else if (leader === node.leader.id) this.#acceptUnmanaged(presence.sequence, leader)
    } catch {
      // A later tick tells it again.
    }
    if (this.#call === call) this.#call = undefined
    this.#nextCallMs = node.nowMs() + REPEAT_MS
  }

  #accept(sequence: number, { term, canVote, mayGo, chosen }: Verdict): void {
    // A later leader may have heard that this node stays, and may promote it.
    if (sequence !== this.#sequence || term !== status(this.#node.raft).term) return
    this.#answeredSequence = sequence
    this.#unmanagedLeader = undefined
    this.chosen = chosen
    // The leader sees only the log. A node that is still applying a long one would let its callers time out.
    if (canVote && this.#node.contactMs() <= APPLIED_WITHIN_MS) this.#confirm()
    if (!mayGo) return
    this.#isReleased = true
    this.#depart('released')
  }

  #acceptUnmanaged(sequence: number, leader: NodeId): void {
    if (sequence !== this.#sequence) return
    this.#answeredSequence = sequence
    this.#unmanagedLeader = leader
    const { id, membership } = this.#node
    // Keep a spare learner unready: a platform would end a voter in its place, and this leader would not move the vote.
    const isSpare = !membership.voters.includes(id) && membership.members[id]?.staysLearner !== true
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
