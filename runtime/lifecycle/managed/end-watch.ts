/**
 * Finds out whether this node's cluster was shut down and replaced while the node was away. Without this, the node could
 * wait for ever for members that are gone, or elect a leader on outdated data.
 *
 * When all nodes of an autopilot cluster stop in order, the "last voter" makes a backup, and records the "end" of the
 * cluster. Afterwards either that node "resumes" the cluster, or other nodes "claim" the backup for a new cluster. The
 * "keeper" (`EndKeeper`), which is part of a plugin such as `backup`, lets only one of the two happen.
 *
 * While the node has no leader, it repeats one check (`#check`):
 * 1. Get the keeper's verdict on the node's data: current, behind, outdated or ended. The verdict may also name the
 *    "floor", the highest revision of any backup, which the cluster has to pass (revision-floor.ts).
 * 2. If this node is the last voter, resume.
 * 3. If there has been no leader for some seconds, claim.
 *
 * `CheckSchedule` holds the times at which a check and a claim are due. `ElectionHold` says whether the node may vote
 * and campaign meanwhile. Neither calls anything here.
 *
 * Each danger has its own guard:
 * - The node elects a leader on outdated data. `hold` keeps it out of elections until it has a verdict or finds a survivor.
 * - The cluster reuses revisions. `floor` holds back writes. A node that finds a leader before it knows the floor does
 *   not campaign until `#confirmFloor` or a check has succeeded.
 * - Another cluster of this name still writes. While `#mayHaveRival`, the node neither resumes nor keeps a verdict in
 *   favor of its data.
 * - The node loses data. It gives up its data only on the keeper's answer, and `restartEmpty` merely sets it aside.
 * - Two checks overlap, or a check and the deletion of former data. All go through `#runIfIdle`.
 * - A leader appears during an `await` of a check. `#checkAndAct` looks for one before it acts, and the node then keeps
 *   its data. The next poll clears the verdict and the obstacle that the check has left.
 */
import { messageOf } from '../../../core/errors.ts'
import type { DiskCall, DiskVerdict, EndKeeper } from '../../../engine/plugin.ts'
import { LOST_MAJORITY } from '../../../engine/node/waiters.ts'
import type { Timer } from '../../../engine/ports.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import { CheckSchedule } from './check-schedule.ts'
import { ElectionHold } from './election-hold.ts'
import { type EndedDataParts, releaseFormerData, restartEmpty } from './ended-data.ts'
import { RevisionFloor } from './revision-floor.ts'
import { type RunningNodesParts, hasSurvivor, objectionToClaim } from './running-nodes.ts'

const POLL_MS = 500
/** Replaces `POLL_MS` while a node abstains, and has yet to ask the keeper. The whole cluster may be waiting. */
const URGENT_POLL_MS = 20
/** If there is no verdict after this time, a node other than the last voter also searches for a survivor. */
const FIRST_SEARCH_MS = 2000
const SEARCH_PAUSE_MS = 1000
const WITHOUT_KEEPER =
  "plugins.backup.atFounding: 'empty' (with a config file: CONCORD_BACKUP_AT_FOUNDING=empty)"
const NO_ANSWER = 'the backup destination has not answered yet'

export type EndWatchParts = EndedDataParts & RunningNodesParts

/** The result of one check. With `clear`, the node may go on, and no claim is due yet. */
type Outcome = { readonly kind: 'ended' | 'clear' } | { readonly kind: 'blocked'; readonly obstacle: string }

export class EndWatch {
  /** Raft obeys these two. Only this class reports events to them. */
  readonly hold: ElectionHold
  readonly floor: RevisionFloor
  readonly #parts: EndWatchParts
  readonly #node: RaftNode
  readonly #schedule: CheckSchedule
  #timer: Timer
  /**
   * Why the node is waiting, as a text for operators. It is set when a check begins, and lasts until a check finds
   * nothing in the way or a leader appears.
   */
  #obstacle: string | undefined
  /** Belongs to `#runIfIdle`. */
  #isBusy = false
  /** The earliest time of the next search for a survivor. */
  #searchAtMs: number | 'running' = 0

  /** @param node has recovered its log, and has taken no Raft step yet. */
  constructor(parts: EndWatchParts, node: RaftNode) {
    const { clock, identity, firstState, logger, signal } = parts
    const keeper = firstState.keeper?.end
    // `endTerm` is the term in which this node recorded the end as the last voter. Every new leader appends an entry of
    // its own term. So if the log still ends in `endTerm`, the node has seen no write since the end.
    const isLastVoter = identity.endTerm === node.consensus.durable.term
    this.#parts = parts
    this.#node = node
    this.floor = new RevisionFloor(parts, node)
    this.#schedule = new CheckSchedule(clock)
    this.hold = new ElectionHold({
      mustResume: isLastVoter && keeper !== undefined,
      canBeJudged: identity.clusterId !== '' && keeper?.judge !== undefined,
    })
    signal.addEventListener('abort', () => clock.cancel(this.#timer))
    if (isLastVoter && keeper === undefined)
      logger.warn(
        'this last voter continues its cluster, but cannot record that in the backup destination: instances that do not reach it may found a new cluster from its last backup',
      )
  }

  /** Polls until the node stops. */
  start(): void {
    this.#searchAtMs = this.#parts.clock.monotonicMs() + FIRST_SEARCH_MS
    this.#schedule.postponeClaim()
    if (!this.hold.abstains) this.#schedule.skipChecksUntilClaim()
    this.#poll()
  }

  #poll(): void {
    const { clock, identity, signal } = this.#parts
    if (signal.aborted || this.#node.isStopped) return
    const isUrgent = this.hold.abstains && this.#obstacle === undefined
    this.#timer = clock.after(isUrgent ? URGENT_POLL_MS : POLL_MS, () => this.#poll())
    const clusterId = identity.clusterId || identity.formerClusterId
    if (this.#node.hasLeader || clusterId === undefined) this.#pollWithLeader()
    else this.#pollWithoutLeader(clusterId)
  }

  /** Also for a node that has never had a cluster. In both cases there is no end to watch for. */
  #pollWithLeader(): void {
    this.hold.leaderFound()
    if (this.hold.phase === 'floorUnknown') void this.#confirmFloor()
    if (this.#obstacle !== undefined) this.#schedule.resetBackOff()
    this.#schedule.postponeClaim()
    this.#restUntilClaim()
    if (this.#parts.identity.endedClusterId !== undefined && this.#node.readiness.wasReady)
      this.#runIfIdle(() => releaseFormerData(this.#parts))
  }

  #pollWithoutLeader(clusterId: string): void {
    const { firstState, otherClusters, signal } = this.#parts
    if (this.hold.phase === 'restarted' && this.hold.awaitsVerdict) void this.#searchForSurvivorIfDue()
    const isLookingForRival = this.#mayHaveRival && otherClusters?.problem === undefined
    if (isLookingForRival || !this.#schedule.isCheckDue) return
    const keeper = firstState.keeper?.end
    if (keeper === undefined) {
      this.#obstacle = 'this node restores none at founding'
      return
    }
    const { durable, lastTimes } = this.#node.consensus
    this.#runIfIdle(() => this.#checkAndAct(keeper, { clusterId, term: durable.term, ...lastTimes, signal }))
  }

  /** Runs one check, and schedules the next. If the cluster has ended, this restarts the node without data. */
  async #checkAndAct(keeper: EndKeeper, call: DiskCall): Promise<void> {
    this.#obstacle ??= NO_ANSWER
    const formerObstacle = this.#obstacle
    const outcome = await this.#check(keeper, call).catch(blocked)
    if (outcome.kind === 'blocked') this.#obstacle = outcome.obstacle
    if (outcome.kind === 'clear') this.#restUntilClaim()

    if (call.signal.aborted || this.#node.hasLeader) return
    this.#schedule.backOff()
    if (outcome.kind === 'ended') return restartEmpty(this.#parts, this.#node, call)
    if (outcome.kind === 'blocked' && outcome.obstacle !== formerObstacle)
      this.#parts.logger.warn(`this node waits for ${this.#node.status().waitsFor}`)
  }

  async #check(keeper: EndKeeper, call: DiskCall): Promise<Outcome> {
    const { identity } = this.#parts
    const { hold, floor } = this
    const wasHeldBack = hold.abstains || hold.staysFollower

    // 1. Get a verdict. No earlier one is reused, because another cluster may have come and gone meanwhile.
    let verdict: DiskVerdict | undefined
    try {
      verdict = await (identity.clusterId === '' ? undefined : keeper.judge?.(call))
    } catch (error) {
      hold.judgingFailed()
      throw error
    }
    if (verdict?.data === 'ended') return { kind: 'ended' }
    if (verdict?.data === 'outdated') {
      hold.judged(verdict)
      return blocked(verdict.reason)
    }
    // A rival can still write, and may be about to restore the last backup.
    const isOnlyCluster = !this.#mayHaveRival
    hold.judged(isOnlyCluster ? verdict : undefined)
    if (verdict?.highest !== undefined) floor.set(verdict.highest, call.signal)
    hold.floorKnown()

    // 2. Resume.
    if (hold.phase === 'lastVoter' && isOnlyCluster) {
      const hasResumed = await keeper.resume(call)
      if (!hasResumed) return { kind: 'ended' }
      hold.resumed()
      this.#schedule.postponeClaim()
    }
    if (wasHeldBack && !hold.abstains) this.#node.input({ type: 'tick' })

    // 3. Claim. A last voter that could not resume does so without delay.
    if (hold.phase !== 'lastVoter' && !this.#schedule.isClaimDue) return { kind: 'clear' }
    const objection = await objectionToClaim(this.#parts, this.#node)
    const hasClaimed = await keeper.claim({ ...call, mayClaim: objection === undefined })
    if (hasClaimed) return { kind: 'ended' }
    return blocked(`the cluster has stopped in order, but ${objection ?? 'its last voter has returned'}`)
  }

  /** Whether a "rival", another cluster of this name, has been found or is still being looked for. */
  get #mayHaveRival(): boolean {
    return this.#parts.otherClusters?.abstains === true
  }

  #restUntilClaim(): void {
    this.#obstacle = undefined
    this.#schedule.skipChecksUntilClaim()
  }

  /** Tries a read through the leader. A leader that is below its floor would refuse that read. */
  async #confirmFloor(): Promise<void> {
    const { clock, signal } = this.#parts
    try {
      await this.#node.readPoint('leader', 0, { deadlineMs: clock.monotonicMs() + POLL_MS, signal })
      this.hold.floorKnown()
    } catch {
      // The next poll asks again.
    }
  }

  /** With a survivor (see `hasSurvivor`), the cluster can elect a leader even while the backup destination fails. */
  async #searchForSurvivorIfDue(): Promise<void> {
    const { clock } = this.#parts
    if (this.#searchAtMs === 'running' || clock.monotonicMs() < this.#searchAtMs) return
    this.#searchAtMs = 'running'
    if (await hasSurvivor(this.#parts, this.#node)) this.hold.survivorFound()
    this.#searchAtMs = clock.monotonicMs() + SEARCH_PAUSE_MS
  }

  #runIfIdle(work: () => Promise<void>): void {
    if (this.#isBusy) return
    this.#isBusy = true
    void work()
      .catch((error: Error) => this.#node.fail(error))
      .finally(() => (this.#isBusy = false))
  }

  // ------------------------------------------------------------------ what peers and operators are told

  /**
   * Whether this node is below the floor, or cannot rule that out. It then does not present itself as a survivor. A
   * returning member would otherwise stop waiting for its verdict, and could lead without knowing the floor.
   */
  get mayBeBelowFloor(): boolean {
    return this.hold.awaitsVerdict || this.hold.phase === 'floorUnknown' || this.floor.isBelow
  }

  /**
   * What the node waits for, as the text after "waits for"; undefined while the node has a leader and is not below the
   * floor, and during an ordinary election.
   */
  get waitsFor(): string | undefined {
    const { phase, verdict, awaitsVerdict } = this.hold
    const obstacle = this.#obstacle
    if (verdict?.data === 'outdated') return `an operator, because ${verdict.reason}`
    if (phase === 'lastVoter')
      return `the backup destination to record that this last voter continues its cluster: ${obstacle ?? NO_ANSWER}. If no other instance has run since it stopped, ${WITHOUT_KEEPER} lets it continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    if (obstacle === undefined || this.#node.hasLeader) return this.floor.waitsFor
    if (awaitsVerdict || phase === 'floorUnknown')
      return `the backup destination to show that its data is current: ${obstacle}. If it is, ${WITHOUT_KEEPER} lets the node continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    return `${missingVotersText(this.#node)}. It founds no new cluster from a backup: ${obstacle}. ${LOST_MAJORITY}`
  }
}

/** @param cause a text or an error. */
const blocked = (cause: unknown): Outcome => ({ kind: 'blocked', obstacle: messageOf(cause) })

function missingVotersText({ membership }: RaftNode): string {
  const voters = [...new Set([...membership.voters, ...membership.outgoing])]
  const names = voters.map((id) => id.split('/')[0]).join(', ')
  return voters.length === 1 ? `the only voter, ${names}, with its disk` : `a majority of the voters ${names}`
}
