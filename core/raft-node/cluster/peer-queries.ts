/**
 * Asks the other members over the network: for their objections, their status and their memory quotas.
 *
 * Each run of a member is asked for its versions as soon as it connects, and not again at the first use of a feature. So that use
 * needs only a quorum, and nothing is in the log before it. A member that loses the feature while it is away stops when it returns.
 */
import type { MemberState, MemberStatus, MemoryLimits } from '../../api/types.ts'
import { retry } from '../../base/retry.ts'
import { type Membership, type NodeId, quorumValue } from '../../raft/index.ts'
import type { LeaderView, NodePorts, NodeState } from '../../node/node-state.ts'
import { decodeObjection, decodeState } from '../peers/peer-answers.ts'
import { type PeerCall, encodeCall } from '../peers/peer-calls.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import type { ConfirmedVersions } from '../../ports.ts'
import type { Ticker } from '../../node/ticker.ts'
import {
  type Objection,
  type OtherMembers,
  type Question,
  isConfirmedBy,
} from '../../node/agreement/support-check.ts'

/** A member that has not answered within this time counts as an objection, or is listed as unreachable. */
const ANSWER_MS = 1000
/** Interval between two requests for a member's report, once it has answered. */
const POLL_MS = 5000
/** How long a question waits at most for a silent member of a cluster whose members a plugin manages. */
const MANAGED_WAIT_MS = 10_000

export interface NodeWithPeers extends NodeState {
  readonly leader: LeaderView
  readonly ports: NodePorts
  readonly membership: Membership
  readonly ticker: Pick<Ticker, 'stalledMsSince'>
  /** Present if a plugin manages the members. */
  readonly managed?: object | undefined
}

/** What a member has reported last. It also holds while the member is down. */
interface Report {
  readonly name: string
  nextPollMs: number
  /** The member has to load the state within these when it returns. */
  limits: MemoryLimits | undefined
  /** The member's run that was polled last, and its last run that has confirmed its versions. */
  polledRun?: string | undefined
  confirmedRun?: string
}

export class PeerQueries implements OtherMembers {
  readonly #node: NodeWithPeers
  readonly #reports = new Map<NodeId, Report>()

  constructor(node: NodeWithPeers) {
    this.#node = node
  }

  async objections(question: Question, deadline: CallDeadline): Promise<Objection[]> {
    const others = Object.entries(this.#node.membership.members).filter(
      ([id]) => id !== this.#node.id && !this.#hasConfirmed(id, question),
    )
    const isFirstUse = question.kind === 'slice' && question.isFirstUse === true
    // Managed members come and go all the time, and each is silent for a moment as it does.
    const waits = this.#node.managed !== undefined && !isFirstUse && question.kind !== 'retired'
    const all = await Promise.all(
      others.map(([id, { name: member }]) =>
        (waits ? this.#askUntilAnswered(id, question, deadline) : this.#call(id, question, deadline)).then(
          (answer): Objection => ({ member, reason: decodeObjection(answer), isAnswer: true }),
          (error: Error): Objection => {
            const isSettled = this.#hasConfirmed(id, question) || (waits && !this.#isMember(id))
            return { member, reason: isSettled ? '' : error.message, isAnswer: false }
          },
        ),
      ),
    )
    const silent = new Set(others.filter((_, at) => !all[at]!.isAnswer).map(([id]) => id))
    // At the first use, the answers of a quorum are enough, because a silent member has had the plugin. If that member
    // returns without the plugin, it stops, and the quorum goes on.
    const ignoresSilent =
      isFirstUse && quorumValue(this.#node.membership, (id) => Number(!silent.has(id))) === 1
    return all.filter(({ reason, isAnswer }) => reason !== '' && (isAnswer || !ignoresSilent))
  }

  /** Rejects at the deadline, and as soon as the answer is not needed any more. */
  #askUntilAnswered(id: NodeId, question: Question, deadline: CallDeadline): Promise<Uint8Array> {
    const node = this.#node
    const deadlineMs = Math.min(deadline.deadlineMs, node.nowMs() + MANAGED_WAIT_MS)
    return retry(
      node.ports.clock,
      { ...deadline, deadlineMs },
      () => this.#call(id, question, deadline),
      () => node.refusal === undefined && this.#isMember(id) && !this.#hasConfirmed(id, question),
    )
  }

  #isMember(id: NodeId): boolean {
    return Object.hasOwn(this.#node.membership.members, id)
  }

  #hasConfirmed(id: NodeId, question: Question): boolean {
    // Ask again for a retired slice: a member that is down is probably being restarted without it.
    if (question.kind === 'slice' && this.#node.machine.retiredSlices.has(question.name)) return false
    const versions = this.#node.ports.network.history?.versionsOf(id)
    return versions !== undefined && isConfirmedBy(versions, question)
  }

  /** Whether a majority of these members, which may include this node, answers a new request. Never rejects. */
  majorityAnswers(ids: readonly NodeId[], deadline: CallDeadline): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    let answered = 0
    const ask = async (id: NodeId): Promise<void> => {
      if (id !== this.#node.id) decodeState(await this.#call(id, { kind: 'state' }, deadline))
      if (2 * ++answered > ids.length) resolve(true)
    }
    void Promise.allSettled(ids.map(ask)).then(() => resolve(false))
    return promise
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

  /** Called at every tick: asks for the members' reports, and passes their quotas on to the node's own. */
  pollReports(): void {
    const { members } = this.#node.membership
    const nowMs = this.#node.nowMs()
    for (const id of this.#reports.keys()) {
      if (!Object.hasOwn(members, id) && this.#reports.delete(id)) this.#passQuotasOn()
    }
    for (const [id, { name }] of Object.entries(members)) {
      if (id === this.#node.id) continue
      const report: Report = this.#reports.get(id) ?? { name, nextPollMs: nowMs, limits: undefined }
      this.#reports.set(id, report)
      const run = this.#node.ports.network.history?.runOf(id)
      if (nowMs >= report.nextPollMs || run !== report.polledRun) void this.#poll(id, run, report, nowMs)
    }
  }

  async #poll(id: NodeId, run: string | undefined, report: Report, nowMs: number): Promise<void> {
    report.polledRun = run
    report.nextPollMs = nowMs + ANSWER_MS
    try {
      const answer = await this.#call(id, { kind: 'state' }, { deadlineMs: report.nextPollMs })
      const { memory, maxApplyVersion = 0 } = decodeState(answer)
      report.limits = memory
      this.#passQuotasOn()
      if (run !== undefined && run !== report.confirmedRun) {
        const versions = { applyVersion: maxApplyVersion, slices: await this.#confirmedSlices(id) }
        this.#node.ports.network.history?.confirmed(id, run, versions)
        report.confirmedRun = run
      }
      report.nextPollMs = nowMs + POLL_MS
    } catch {
      // The next poll asks again.
    }
  }

  /** Asks a member for each slice of this node: at its newest version, and failing that at its base version. */
  async #confirmedSlices(id: NodeId): Promise<ConfirmedVersions['slices']> {
    const asked = [...this.#node.machine.slices].map(async ([name, slice]) => {
      for (const version of new Set([slice.version, slice.baseVersion ?? slice.version])) {
        const answer = await this.#call(id, { kind: 'slice', name, version }, { deadlineMs: Infinity })
        if (decodeObjection(answer) === '') return [[name, version] as const]
      }
      return []
    })
    return (await Promise.all(asked)).flat()
  }

  #passQuotasOn(): void {
    this.#node.memory.setOthers(
      [...this.#reports.values()].flatMap(({ name, limits }) =>
        limits === undefined ? [] : { name, limits },
      ),
    )
  }

  /** A member is asked again if a stall of this process has used up most of the time for its answer. */
  async #call(id: NodeId, call: PeerCall, deadline: CallDeadline): Promise<Uint8Array> {
    const node = this.#node
    for (;;) {
      const askedMs = node.nowMs()
      const deadlineMs = Math.min(deadline.deadlineMs, askedMs + ANSWER_MS)
      try {
        return await node.ports.network.call(id, encodeCall(call), { ...deadline, deadlineMs })
      } catch (error) {
        const hasStalled = node.ticker.stalledMsSince(askedMs) > ANSWER_MS / 2
        if (!hasStalled || node.nowMs() >= deadline.deadlineMs) throw error
      }
    }
  }
}
