/**
 * A node leaves a cluster whose members a plugin manages, by `close()` or `cluster.leave()`. The plugin on the leader moves the
 * vote and the leadership. This file decides for how long waiting for that is useful, and reports a vote that has stayed.
 */
import type { KeptVote } from '../../../core/api/types.ts'
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import { waitAtMost } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { ManagedMember, MembershipView } from '../../../engine/api/membership-types.ts'
import type { ManagedMembership } from '../../../engine/node/managed-membership.ts'
import type { CallDeadline, ManagedLog } from '../../../engine/node/replicated-log.ts'
import type { Clock } from '../../../engine/ports.ts'
import { type ResolvedConfig, postgresIn } from '../../config/index.ts'

/** For a plugin without the option `leaveMs`. */
const LEAVE_MS = 20_000
const CHECK_MS = 50
/** A node without a leader waits at least this long: it may have just started. A learner waits no longer. */
const FIRST_CONTACT_MS = 1000
/** A voter gives up after so many election timeouts without a leader. */
const LEADERLESS_TIMEOUTS = 5
/** A member that has been silent for this long is awaited as a successor only by `close()`, and only if it may be running. */
const IN_SIGHT_MS = 3000
/** The last voter gives members that close with it this long to finish their calls. */
const CLOSING_MEMBERS_MS = 2000
/** A leaving member that has been silent for this long is taken to have closed. */
const CLOSED_AFTER_SILENT_MS = 300

const REASONS: Readonly<Record<KeptVote, string>> = {
  noSuccessor: 'it is the only voter, and no member that stays can take its vote',
  noQuorum: 'it reaches no leader, and the vote can move only while a majority of the voters runs',
  timedOut: 'no other member has taken its vote in time',
  unmanaged: 'its leader has no plugin that manages the members',
}

const LAST_COPY =
  'The cluster stops with this node, and its data is lost unless the node returns with its disk, or a backup is restored'
const VOTE_IS_MISSED =
  'Its vote is missing until the node returns with its disk, or a majority of the voters replaces it. Without that majority the cluster accepts no writes'

/** How long `close()` waits for the vote to move, in ms. */
export function leaveMsOf({ membershipPlugin, plugins }: ResolvedConfig): number {
  const options = membershipPlugin === undefined ? undefined : plugins[membershipPlugin]
  const leaveMs: unknown = options ? options['leaveMs'] : undefined
  return typeof leaveMs === 'number' && leaveMs >= 0 ? leaveMs : LEAVE_MS
}

export interface DepartureParts {
  readonly config: ResolvedConfig
  readonly clock: Clock
  readonly log: Log
  readonly replicatedLog: Pick<ManagedLog, 'managed' | 'contactMs' | 'status' | 'isStopped'>
}

export class Departure {
  readonly #parts: DepartureParts
  /** Calls of `leave` that wait. */
  #waiting = 0
  /** The node has left, or closes: a call of `leave` that fails does not make it a normal member again. */
  #isFinal = false

  constructor(parts: DepartureParts) {
    this.#parts = parts
  }

  /** See `Cluster.leave`. */
  async leave(deadline: CallDeadline): Promise<void> {
    const { config, replicatedLog } = this.#parts
    const { managed } = replicatedLog
    // A process on PostgreSQL has neither a vote nor leadership.
    if (postgresIn(config) !== undefined) return
    if (managed === undefined) {
      const why =
        config.cluster === undefined
          ? 'it is a single node, and no other one has its data'
          : 'no plugin manages the members of its cluster. Turn on plugins.autopilot, or demote or remove the member'
      throw refused('unmanaged', why)
    }
    this.#waiting++
    try {
      const kept = await this.#handOver(managed, deadline)
      if (kept !== undefined) throw refused(kept, REASONS[kept])
      this.#isFinal = true
    } finally {
      if (--this.#waiting === 0 && !this.#isFinal) managed.stay()
    }
  }

  /**
   * Hands the vote over before the node closes. Resolves with the reason if the node has kept it; never rejects. Undefined if no
   * plugin manages the members.
   */
  beforeClose(): Promise<KeptVote | undefined> | undefined {
    const { managed, isStopped } = this.#parts.replicatedLog
    if (managed === undefined || isStopped) return undefined
    this.#isFinal = true
    return this.#beforeClose(managed)
  }

  async #beforeClose(managed: ManagedMembership): Promise<KeptVote | undefined> {
    const { config, clock, log } = this.#parts
    const startedMs = clock.monotonicMs()
    const deadlineMs = startedMs + leaveMsOf(config)
    // Null: the node has failed meanwhile, and has logged that.
    const kept = await this.#handOver(managed, { deadlineMs }, true).catch(() => null)
    const { members } = managed.view()
    const waitedMs = Math.round(clock.monotonicMs() - startedMs)
    if (kept === undefined && members.length > 0) log.info({ waitedMs }, 'this node has left its cluster')
    if (kept === undefined || kept === null || !hasVote(members)) return undefined
    managed.endAdmissions()
    const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name)
    const text = `this node closes with its vote: ${REASONS[kept]}. ${voters.length === 1 ? LAST_COPY : VOTE_IS_MISSED}`
    // Under a leader without the plugin, votes are the operator's business, as in any cluster without it.
    log[kept === 'unmanaged' ? 'warn' : 'error']({ reason: kept, voters, waitedMs }, text)
    return kept
  }

  /**
   * Resolves with undefined if the node may go, or else with the reason. The process stays alive meanwhile.
   *
   * @throws `STOPPED`, `AbortError`
   */
  async #handOver(
    managed: ManagedMembership,
    { deadlineMs, signal }: CallDeadline,
    closes = false,
  ): Promise<KeptVote | undefined> {
    const { clock } = this.#parts
    const startedMs = clock.monotonicMs()
    const giveUp = new AbortController()
    // Inside an operation, `signal` may be a stand-in for an `AbortSignal`, which `AbortSignal.any` would not follow.
    const abort = (): void => giveUp.abort(signal?.reason)
    if (signal?.aborted === true) abort()
    addAbortListener(signal, abort)
    const leaving = managed.leave({ deadlineMs, signal: giveUp.signal })
    leaving.catch(() => undefined)
    let aloneSinceMs: number | undefined
    let hadLeaderAtMs = startedMs
    // The cluster would end with this node, so a member that may return from a partition is worth the whole time.
    const mayReturn = (id: string): boolean => closes && managed.mayBeRunning(id)
    try {
      // A node that has not joined yet is announced as leaving when it does, and so never gets a vote.
      if (managed.view().members.length === 0) return undefined
      for (;;) {
        const outcome = await waitAtMost(clock, CHECK_MS, leaving)
        if (outcome !== undefined) return outcome === 'released' ? undefined : outcome
        const view = managed.view()
        const nowMs = clock.monotonicMs()
        if (this.#parts.replicatedLog.status().leader !== null) hadLeaderAtMs = nowMs
        if (nowMs - startedMs >= FIRST_CONTACT_MS && this.#isCutOff(view, nowMs - hadLeaderAtMs))
          return 'noQuorum'
        aloneSinceMs = hasNoSuccessor(view, mayReturn) ? (aloneSinceMs ?? nowMs) : undefined
        if (aloneSinceMs === undefined) continue
        const areOthersClosing = view.members.some(
          (one) => one.isLeaving && !one.isSelf && one.silentMs < CLOSED_AFTER_SILENT_MS,
        )
        if (!closes || !areOthersClosing || nowMs - aloneSinceMs >= CLOSING_MEMBERS_MS) return 'noSuccessor'
      }
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'TIMEOUT') throw error
      if (this.#parts.replicatedLog.status().leader === null) return 'noQuorum'
      return hasNoSuccessor(managed.view()) ? 'noSuccessor' : 'timedOut'
    } finally {
      removeAbortListener(signal, abort)
      giveUp.abort()
    }
  }

  /** @param leaderlessMs is needed too: the last contact of a node that has just stepped down was before it led. */
  #isCutOff({ members }: MembershipView, leaderlessMs: number): boolean {
    const { config, replicatedLog } = this.#parts
    const contactMs = replicatedLog.contactMs()
    if (!hasVote(members)) return contactMs >= FIRST_CONTACT_MS
    return Math.min(contactMs, leaderlessMs) >= LEADERLESS_TIMEOUTS * config.raft.electionTimeoutMs
  }
}

const hasVote = (members: readonly ManagedMember[]): boolean =>
  members.some(({ isSelf, role }) => isSelf && role === 'voter')

/**
 * This node is the only voter, and no other member could become one.
 *
 * @param mayReturn whether a member counts although it is silent.
 */
function hasNoSuccessor(
  { isLeader, isSettled, members }: MembershipView,
  mayReturn: (id: string) => boolean = () => false,
): boolean {
  const mayVote = ({ id, role, isLeaving, operatorChoice, silentMs }: ManagedMember): boolean =>
    role === 'voter' ||
    (!isLeaving && operatorChoice !== 'learner' && (silentMs < IN_SIGHT_MS || mayReturn(id)))
  return isLeader && isSettled && !members.some((one) => !one.isSelf && mayVote(one))
}

const refused = (reason: KeptVote, why: string): ConcordError =>
  new ConcordError('CHANGE_REFUSED', `this node cannot leave: ${why}`, {
    details: { reason },
    retryable: reason !== 'unmanaged',
  })
