/** Asks the other members over the network: for their objections, their status and their memory quotas. */
import type { MemberState, MemberStatus, MemoryLimits } from '../../api/types.ts'
import type { Membership, NodeId } from '../../raft/index.ts'
import type { LeaderView, NodePorts, NodeState } from '../node-state.ts'
import { decodeObjection, decodeState } from '../peers/peer-answers.ts'
import { type PeerCall, encodeCall } from '../peers/peer-calls.ts'
import type { CallDeadline } from '../replicated-log.ts'
import type { Objection, OtherMembers, Question } from './support-check.ts'

/** A member that has not answered within this time counts as an objection, or is listed as unreachable. */
const ANSWER_MS = 1000
/** Interval between two requests for a member's quota, once it has answered. */
const POLL_MS = 5000

export interface NodeWithPeers extends NodeState {
  readonly leader: LeaderView
  readonly ports: NodePorts
  readonly membership: Membership
}

interface Quota {
  readonly name: string
  nextPollMs: number
  /** The member's last report, which also holds while it is down: it has to load the state when it returns. */
  limits: MemoryLimits | undefined
}

export class PeerQueries implements OtherMembers {
  readonly #node: NodeWithPeers
  readonly #quotas = new Map<NodeId, Quota>()

  constructor(node: NodeWithPeers) {
    this.#node = node
  }

  async objections(question: Question, deadline: CallDeadline): Promise<Objection[]> {
    const others = Object.entries(this.#node.membership.members).filter(([id]) => id !== this.#node.id)
    const all = await Promise.all(
      others.map(([id, { name: member }]) =>
        this.#call(id, question, deadline).then(
          (answer): Objection => ({ member, reason: decodeObjection(answer), isAnswer: true }),
          (error: Error): Objection => ({ member, reason: error.message, isAnswer: false }),
        ),
      ),
    )
    return all.filter(({ reason }) => reason !== '')
  }

  async statuses(own: MemberState, deadline: CallDeadline): Promise<MemberStatus[]> {
    const { members } = this.#node.status()
    const states = await Promise.all(
      members.map(async ({ id }) =>
        id === this.#node.id
          ? own
          : this.#call(id, { kind: 'state' }, deadline).then(decodeState, () => null),
      ),
    )
    const commitIndex = Math.max(...states.map((state) => state?.commitIndex ?? 0))
    return members.map((member, at) => {
      const state = states[at] ?? null
      const lag = state === null ? null : Math.max(0, commitIndex - state.appliedIndex)
      return { ...member, reachable: state !== null, lag, state }
    })
  }

  /** Called at every tick: passes the quotas of the members on to the node's own. */
  pollQuotas(): void {
    const { members } = this.#node.membership
    const nowMs = this.#node.nowMs()
    for (const id of this.#quotas.keys()) {
      if (!Object.hasOwn(members, id) && this.#quotas.delete(id)) this.#passQuotasOn()
    }
    for (const [id, { name }] of Object.entries(members)) {
      if (id === this.#node.id) continue
      const quota = this.#quotas.get(id) ?? { name, nextPollMs: nowMs, limits: undefined }
      this.#quotas.set(id, quota)
      if (nowMs >= quota.nextPollMs) void this.#pollQuota(id, quota, nowMs)
    }
  }

  async #pollQuota(id: NodeId, quota: Quota, nowMs: number): Promise<void> {
    quota.nextPollMs = nowMs + ANSWER_MS
    try {
      const answer = await this.#call(id, { kind: 'state' }, { deadlineMs: quota.nextPollMs })
      quota.limits = decodeState(answer).memory
      quota.nextPollMs = nowMs + POLL_MS
      this.#passQuotasOn()
    } catch {
      // The next poll asks again.
    }
  }

  #passQuotasOn(): void {
    this.#node.memory.setOthers(
      [...this.#quotas.values()].flatMap(({ name, limits }) =>
        limits === undefined ? [] : { name, limits },
      ),
    )
  }

  #call(id: NodeId, call: PeerCall, deadline: CallDeadline): Promise<Uint8Array> {
    const deadlineMs = Math.min(deadline.deadlineMs, this.#node.nowMs() + ANSWER_MS)
    return this.#node.ports.network.call(id, encodeCall(call), { ...deadline, deadlineMs })
  }
}
