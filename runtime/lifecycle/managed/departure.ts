/**
 * Lets a node leave its cluster without weakening the majority. A cluster needs a majority of its voting members
 * ("voters") to accept writes. A voter that simply stops still counts as a voter, but no longer answers. So the node
 * should first give up its vote, and become a "learner", a member that has the data but no vote.
 *
 * This applies if a plugin such as `autopilot` manages the members. On `close()` or `cluster.leave()`, the node
 * announces that it is leaving. The plugin on the leader then moves the node's vote, and the leadership if needed.
 *
 * This file waits for that, and gives up early when waiting is useless: the node reaches no leader, or it is the only
 * voter and has no "successor", a member that could take its vote. If the node keeps its vote, `cluster.leave()`
 * rejects. `close()` logs the reason, and goes on closing.
 */
import type { KeptVote } from '../../../core/api/status.ts'
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import { waitAtMost } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { ManagedMember, MembershipView } from '../../../engine/api/membership-types.ts'
import type { AutopilotMembership } from '../../../engine/node/autopilot-membership.ts'
import type { CallDeadline, StartableLog } from '../../../engine/node/replicated-log.ts'
import type { Clock } from '../../../engine/ports.ts'
import { type ResolvedConfig, postgresIn } from '../../config/index.ts'

/** How long `close()` waits for the vote to move, if the plugin has no option `leaveMs`. */
const LEAVE_MS = 20_000
/** How often a waiting node checks whether it should give up. */
const CHECK_MS = 50
/**
 * This time has two uses:
 * - No node gives up for lack of a leader before it has waited this long, because it may have just started.
 * - A learner counts as cut off once it has had no contact with a leader for this long.
 */
const FIRST_CONTACT_MS = 1000
/** A voter gives up after so many election timeouts without a leader. */
const LEADERLESS_TIMEOUTS = 5
/**
 * A learner that has been silent for this long no longer counts as a possible successor. `close()` makes an exception
 * if the learner's process may still be running.
 */
const IN_SIGHT_MS = 3000
/** When the only voter closes, it waits up to this long for other closing members, so they can finish their calls. */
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
  /** The logger. */
  readonly log: Log
  readonly replicatedLog: Pick<StartableLog, 'autopilot' | 'contactMs' | 'status' | 'isStopped'>
}

export class Departure {
  readonly #parts: DepartureParts
  /** The number of `leave` calls in progress. If all of them fail, the node announces that it stays after all. */
  #waiting = 0
  /** The node has left, or is closing. From then on, a failed `leave` call does not withdraw the announcement. */
  #isFinal = false

  constructor(parts: DepartureParts) {
    this.#parts = parts
  }

  /** Implements `cluster.leave()`. Rejects with `CHANGE_REFUSED` if the node cannot give up its vote. */
  async leave(deadline: CallDeadline): Promise<void> {
    const { config, replicatedLog } = this.#parts
    const { autopilot } = replicatedLog
    // A process on PostgreSQL has neither a vote nor leadership.
    if (postgresIn(config) !== undefined) return
    if (autopilot === undefined) {
      const explanation =
        config.cluster === undefined
          ? 'it is a single node, and no other one has its data'
          : 'no plugin manages the members of its cluster. Turn on plugins.autopilot, or demote or remove the member'
      throw refused('unmanaged', explanation)
    }
    this.#waiting++
    try {
      const keptVote = await this.#handOver(autopilot, deadline)
      if (keptVote !== undefined) throw refused(keptVote, REASONS[keptVote])
      this.#isFinal = true
    } finally {
      if (--this.#waiting === 0 && !this.#isFinal) autopilot.stay()
    }
  }

  /**
   * Hands the vote over before the node closes. The promise resolves with the reason if the node has kept its vote, and
   * never rejects. Returns no promise if no plugin manages the members, or if the node has already stopped.
   */
  beforeClose(): Promise<KeptVote | undefined> | undefined {
    const { autopilot, isStopped } = this.#parts.replicatedLog
    if (autopilot === undefined || isStopped) return undefined
    this.#isFinal = true
    return this.#beforeClose(autopilot)
  }

  async #beforeClose(autopilot: AutopilotMembership): Promise<KeptVote | undefined> {
    const { config, clock, log } = this.#parts
    const startedMs = clock.monotonicMs()
    const deadlineMs = startedMs + leaveMsOf(config)
    // `keptVote` is null if the node has failed meanwhile. That failure has already been logged.
    const keptVote = await this.#handOver(autopilot, { deadlineMs }, true).catch(() => null)
    const { members } = autopilot.view()
    const waitedMs = Math.round(clock.monotonicMs() - startedMs)
    if (keptVote === undefined && members.length > 0) log.info({ waitedMs }, 'this node has left its cluster')
    if (keptVote === undefined || keptVote === null || !hasVote(members)) return undefined
    // The node closes with its vote. Admit no more members, because they would join a cluster that is ending.
    autopilot.endAdmissions()
    const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name)
    const text = `this node closes with its vote: ${REASONS[keptVote]}. ${voters.length === 1 ? LAST_COPY : VOTE_IS_MISSED}`
    // This is an error, unless the leader has no plugin that manages the members. Moving votes is then the operator's
    // job, so a warning is enough.
    log[keptVote === 'unmanaged' ? 'warn' : 'error']({ reason: keptVote, voters, waitedMs }, text)
    return keptVote
  }

  /**
   * Announces that the node is leaving, and waits. Resolves with undefined if the node may go, or else with the reason
   * why it may not. The wait keeps the process alive.
   *
   * @param closes whether the caller is `close()`.
   * @throws `STOPPED`, `AbortError`
   */
  async #handOver(
    autopilot: AutopilotMembership,
    { deadlineMs, signal }: CallDeadline,
    closes = false,
  ): Promise<KeptVote | undefined> {
    const { clock } = this.#parts
    const startedMs = clock.monotonicMs()
    const giveUp = new AbortController()
    // Forward an abort by hand. When a plugin's operation is the caller, `signal` may be only an imitation of an
    // `AbortSignal`, which `AbortSignal.any` would not follow.
    const abort = (): void => giveUp.abort(signal?.reason)
    if (signal?.aborted === true) abort()
    addAbortListener(signal, abort)
    const leaving = autopilot.leave({ deadlineMs, signal: giveUp.signal })
    leaving.catch(() => undefined)
    // Since when this node has been the only voter without a successor. Undefined while that is not the case.
    let aloneSinceMs: number | undefined
    let hadLeaderAtMs = startedMs
    // If the only voter closes, the cluster stops. So `close()` waits its whole time for a silent member that may only
    // be cut off, and could still return to take the vote.
    const mayReturn = (id: string): boolean => closes && autopilot.mayBeRunning(id)
    try {
      // A node that has not joined yet may go at once. Should its join complete later, it is already marked as leaving,
      // and gets no vote.
      if (autopilot.view().members.length === 0) return undefined
      for (;;) {
        const outcome = await waitAtMost(clock, CHECK_MS, leaving)
        if (outcome !== undefined) return outcome === 'released' ? undefined : outcome
        const view = autopilot.view()
        const nowMs = clock.monotonicMs()
        if (this.#parts.replicatedLog.status().leader !== null) hadLeaderAtMs = nowMs
        if (nowMs - startedMs >= FIRST_CONTACT_MS && this.#isCutOff(view, nowMs - hadLeaderAtMs))
          return 'noQuorum'
        aloneSinceMs = hasNoSuccessor(view, mayReturn) ? (aloneSinceMs ?? nowMs) : undefined
        if (aloneSinceMs === undefined) continue
        // There is no successor. Give up now, unless `close()` should first let other closing members finish.
        const areOthersClosing = view.members.some(
          (member) => member.isLeaving && !member.isSelf && member.silentMs < CLOSED_AFTER_SILENT_MS,
        )
        if (!closes || !areOthersClosing || nowMs - aloneSinceMs >= CLOSING_MEMBERS_MS) return 'noSuccessor'
      }
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'TIMEOUT') throw error
      if (this.#parts.replicatedLog.status().leader === null) return 'noQuorum'
      return hasNoSuccessor(autopilot.view()) ? 'noSuccessor' : 'timedOut'
    } finally {
      removeAbortListener(signal, abort)
      giveUp.abort()
    }
  }

  /**
   * Whether the node has been without a leader for so long that it should give up.
   *
   * @param leaderlessMs for how long `#handOver` has seen no leader. A voter needs this as well as `contactMs`, the
   *   time since it last heard from a leader. In a node that has just stepped down as leader, `contactMs` includes its
   *   whole time as leader, so it would give up at once.
   */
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
 * Whether this node is the only voter, and no other member could become one. A learner cannot if it is leaving too, if
 * an operator has demoted it, or if it has been silent for too long. Returns false unless this node leads and no change
 * of the membership is in progress (`isSettled`).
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
  return isLeader && isSettled && !members.some((member) => !member.isSelf && mayVote(member))
}

const refused = (reason: KeptVote, explanation: string): ConcordError =>
  new ConcordError('CHANGE_REFUSED', `this node cannot leave: ${explanation}`, {
    details: { reason },
    retryable: reason !== 'unmanaged',
  })
