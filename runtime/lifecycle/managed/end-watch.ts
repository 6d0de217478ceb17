/**
 * Finds out whether this node's cluster has ended while the node was away. Without this, the node could wait for ever
 * for members that are gone, or elect a leader on outdated data. It runs only if a plugin such as `autopilot` manages
 * the cluster's members. autopilot-parts.ts creates it, and Raft obeys its `abstains` and `staysFollower`.
 *
 * When all nodes of such a cluster stop in order, they give up their votes until only the "last voter" is left. That
 * node saves the state and records the "end" of the cluster. It does so through the "keeper" (`EndKeeper`), the part of
 * a plugin such as `backup` that stores the state outside the cluster. Afterwards only one of two things may happen,
 * and the keeper decides which. Either the last voter returns and "resumes" the cluster, or other nodes "claim" the
 * saved state, and "found" (create) a new cluster from it.
 *
 * If a plugin provides such a keeper, these rules apply:
 * - A node that starts on its data asks the keeper for a "verdict" on that data: current, behind, outdated or ended.
 *   Until then it takes part in no election, unless it finds a leader or a "survivor". A survivor is a member that has
 *   known a leader at some time since its own start.
 * - The last voter also stays out of elections until the keeper has let it resume.
 * - A member without a leader normally claims after 5 s. If the cluster has ended for good, the node starts again
 *   without data. Its former data is set aside until the next cluster has restored the state.
 *
 * A verdict may also name the "floor": the highest revision of any saved state. A cluster below the floor skips
 * revisions before it accepts writes, so that its fencing tokens keep rising (revision-floor.ts).
 *
 * This file decides when to ask the keeper, and when to claim. election-hold.ts tracks what keeps the node out of
 * elections.
 */
import { Backoff } from '../../../core/base/time.ts'
import { messageOf } from '../../../core/errors.ts'
import type { DiskCall, EndKeeper, Log } from '../../../engine/plugin.ts'
import type { CallDeadline } from '../../../engine/node/replicated-log.ts'
import { LOST_MAJORITY } from '../../../engine/node/waiters.ts'
import type { Clock, IdentityStore, Timer } from '../../../engine/ports.ts'
import type { ClusterBootstrap } from '../../../engine/raft-driver/cluster/bootstrap.ts'
import type { OtherClusters } from '../../../engine/raft-driver/managed/other-clusters.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import { ElectionHold } from './election-hold.ts'
import { releaseFormerData, restartEmpty } from './ended-data.ts'
import type { FirstState } from './first-state.ts'
import { FoundingClaim } from './founding-claim.ts'
import { RevisionFloor } from './revision-floor.ts'
import { hasSurvivor, objectionToClaim } from './running-nodes.ts'

/**
 * How long a node must be without a leader before it claims. A last voter that starts within this time of the others
 * resumes the cluster, which saves a restore.
 */
const LEADERLESS_MS = 5000
const CHECK_MS = 500
const LONGEST_PAUSE_MS = 15_000
/** Replaces `CHECK_MS` while a node abstains, and has yet to ask the keeper. The whole cluster may be waiting. */
const URGENT_CHECK_MS = 20
/** If there is no verdict after this time, a node other than the last voter also searches for a survivor. */
const FIRST_SEARCH_MS = 2000
const SEARCH_PAUSE_MS = 1000
const WITHOUT_KEEPER =
  "plugins.backup.atFounding: 'empty' (with a config file: CONCORD_BACKUP_AT_FOUNDING=empty)"
const NO_ANSWER = 'the backup destination has not answered yet'

export interface EndWatchParts {
  readonly clock: Clock
  readonly logger: Log
  readonly identity: IdentityStore
  readonly firstState: FirstState
  readonly otherClusters: OtherClusters | undefined
  /** How many running nodes ("instances") it takes to found a cluster. */
  readonly founders: number
  /** Addresses at which instances may be found, other than this node's. */
  readonly candidates: () => Promise<readonly string[]>
  readonly call: (address: string, request: Uint8Array, deadline: CallDeadline) => Promise<Uint8Array>
  readonly deleteFormerData: () => Promise<void> | undefined
}

/** The result of one round of questions to the keeper. With `clear`, the node may go on, and no claim is due yet. */
type Outcome = { readonly kind: 'ended' | 'clear' } | { readonly kind: 'blocked'; readonly obstacle: string }

export class EndWatch {
  readonly #parts: EndWatchParts
  readonly #stopping = new AbortController()
  // `attach` sets these three, once the node exists.
  #node!: RaftNode
  #floor!: RevisionFloor
  #hold!: ElectionHold
  #timer: Timer
  /** A question to the keeper, or the release of former data, is under way. */
  #isBusy = false
  #pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
  /** The earliest times at which the node next asks the keeper, claims, and searches for a survivor. */
  #askAtMs = 0
  #claimAtMs = 0
  #searchAtMs: number | 'running' = 0
  /** Why the node is still waiting. Undefined until it asks the keeper, and after `#restUntilClaim`. */
  #obstacle: string | undefined

  constructor(parts: EndWatchParts) {
    this.#parts = parts
  }

  /** Whether the node must neither campaign nor vote. */
  get abstains(): boolean {
    return this.#hold.abstains
  }

  /** Whether the node must not campaign. Unlike `abstains`, this does not keep it from voting. */
  get staysFollower(): boolean {
    return this.#hold.staysFollower
  }

  /**
   * Whether this node is below the floor, or cannot rule that out. It then does not present itself as a survivor. A
   * returning member would otherwise stop waiting for its verdict, and could lead without knowing the floor.
   */
  get mayBeBelowFloor(): boolean {
    return this.#hold.awaitsVerdict || this.#hold.lacksFloor || this.isBelowFloor
  }

  get isBelowFloor(): boolean {
    return this.#floor.isBelow
  }

  /**
   * What the node waits for, as the text after "waits for"; undefined while the node has a leader and is not below the
   * floor, and during an ordinary election.
   */
  get waitsFor(): string | undefined {
    const { verdict, mustResume, awaitsVerdict, lacksFloor } = this.#hold
    const obstacle = this.#obstacle
    if (verdict?.data === 'outdated') return `an operator, because ${verdict.reason}`
    if (mustResume)
      return `the backup destination to record that this last voter continues its cluster: ${obstacle ?? NO_ANSWER}. If no other instance has run since it stopped, ${WITHOUT_KEEPER} lets it continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    if (obstacle === undefined || this.#node.hasLeader) return this.#floor.waitsFor
    if (awaitsVerdict || lacksFloor)
      return `the backup destination to show that its data is current: ${obstacle}. If it is, ${WITHOUT_KEEPER} lets the node continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    return `${missingVotersText(this.#node)}. It founds no new cluster from a backup: ${obstacle}. ${LOST_MAJORITY}`
  }

  /**
   * Makes nodes that find each other through DNS try to tell the keeper before they found a cluster, since the last
   * voter may just have resumed (see `FoundingClaim`). Must be called before the node listens for peers.
   */
  restrict(bootstrap: ClusterBootstrap): void {
    const { clock, firstState, otherClusters, founders } = this.#parts
    const keeper = firstState.keeper?.end
    if (keeper === undefined || otherClusters === undefined) return
    const claim = new FoundingClaim(clock, keeper, this.#stopping.signal)
    bootstrap.restrict({
      obstacle: () => (bootstrap.lastSearch.answered.length + 1 < founders ? undefined : claim.obstacle()),
    })
  }

  /**
   * Finds out whether the node is returning with data, and whether it is the last voter. Must precede any Raft step.
   */
  attach(node: RaftNode): void {
    const { identity, firstState, logger } = this.#parts
    this.#node = node
    this.#floor = new RevisionFloor(this.#parts, node)
    firstState.floor = this.#floor
    // `endTerm` is the term in which this node recorded the end as the last voter. Every new leader appends an entry of
    // its own term. So if the log still ends in `endTerm`, the node has seen no write since the end.
    const isLastVoter = identity.endTerm === node.consensus.durable.term
    this.#hold = new ElectionHold(this.#parts, { isLastVoter })
    if (isLastVoter && firstState.keeper?.end === undefined)
      logger.warn(
        'this last voter continues its cluster, but cannot record that in the backup destination: instances that do not reach it may found a new cluster from its last backup',
      )
  }

  start(): void {
    const nowMs = this.#parts.clock.monotonicMs()
    this.#claimAtMs = nowMs + LEADERLESS_MS
    this.#searchAtMs = nowMs + FIRST_SEARCH_MS
    if (!this.abstains) this.#restUntilClaim()
    this.#tick()
  }

  stop(): void {
    this.#stopping.abort()
    this.#parts.clock.cancel(this.#timer)
  }

  #tick(): void {
    const { clock, identity } = this.#parts
    if (this.#stopping.signal.aborted || this.#node.isStopped) return
    const isUrgent = this.abstains && this.#obstacle === undefined
    this.#timer = clock.after(isUrgent ? URGENT_CHECK_MS : CHECK_MS, () => this.#tick())
    const clusterId = identity.clusterId || identity.formerClusterId
    if (this.#node.hasLeader || clusterId === undefined) return this.#standDown()
    if (this.#hold.awaitsVerdict && !this.#hold.mustResume) void this.#searchForSurvivorIfDue()
    this.#askKeeperIfDue(clusterId)
  }

  /** While the node has a leader or no cluster, there is no end to watch for. */
  #standDown(): void {
    this.#hold.release()
    if (this.#hold.lacksFloor) void this.#confirmFloor()
    if (this.#obstacle !== undefined) this.#pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
    this.#claimAtMs = this.#parts.clock.monotonicMs() + LEADERLESS_MS
    this.#restUntilClaim()
    if (this.#parts.identity.endedClusterId !== undefined && this.#node.readiness.wasReady)
      this.#runIfIdle(() => releaseFormerData(this.#parts, this.#stopping.signal))
  }

  #restUntilClaim(): void {
    this.#obstacle = undefined
    this.#askAtMs = this.#claimAtMs
  }

  #askKeeperIfDue(clusterId: string): void {
    const { clock, firstState, otherClusters } = this.#parts
    const isLookingForOtherClusters = otherClusters?.abstains === true && otherClusters.problem === undefined
    if (isLookingForOtherClusters || clock.monotonicMs() < this.#askAtMs) return
    const keeper = firstState.keeper?.end
    const { durable, lastTimes } = this.#node.consensus
    const call = { clusterId, term: durable.term, ...lastTimes, signal: this.#stopping.signal }
    if (keeper === undefined) this.#obstacle = 'this node restores none at founding'
    else this.#runIfIdle(() => this.#askKeeper(keeper, call))
  }

  /** Runs one round, and acts on its outcome. If the cluster has ended, this restarts the node without data. */
  async #askKeeper(keeper: EndKeeper, call: DiskCall): Promise<void> {
    const { clock, logger } = this.#parts
    this.#obstacle ??= NO_ANSWER
    const formerObstacle = this.#obstacle
    const outcome = await this.#runRound(keeper, call).catch((error: unknown): Outcome => ({
      kind: 'blocked',
      obstacle: messageOf(error),
    }))
    if (outcome.kind === 'blocked') this.#obstacle = outcome.obstacle
    if (outcome.kind === 'clear') this.#restUntilClaim()

    if (call.signal.aborted || this.#node.hasLeader) return
    this.#askAtMs = Math.max(this.#askAtMs, clock.monotonicMs() + this.#pauses.next())
    if (outcome.kind === 'ended') return restartEmpty(this.#parts, this.#node, call)
    if (outcome.kind === 'blocked' && outcome.obstacle !== formerObstacle)
      logger.warn(`this node waits for ${this.#node.status().waitsFor}`)
  }

  /** Gets a verdict, and then resumes or claims if that is due. */
  async #runRound(keeper: EndKeeper, call: DiskCall): Promise<Outcome> {
    const { clock } = this.#parts
    const wasHeldBack = this.abstains || this.staysFollower
    const standing = await this.#hold.askKeeper(keeper, call, this.#floor)
    if (standing.kind === 'ended') return { kind: 'ended' }
    if (standing.kind === 'outdated') return { kind: 'blocked', obstacle: standing.reason }
    if (standing.kind === 'resumed') this.#claimAtMs = clock.monotonicMs() + LEADERLESS_MS
    if (wasHeldBack && !this.abstains) this.#node.input({ type: 'tick' })

    const isClaimDue = this.#hold.mustResume || clock.monotonicMs() >= this.#claimAtMs
    if (!isClaimDue) return { kind: 'clear' }
    const objection = await objectionToClaim(this.#parts, this.#node)
    const hasClaimed = await keeper.claim({ ...call, mayClaim: objection === undefined })
    if (hasClaimed) return { kind: 'ended' }
    const reason = objection ?? 'its last voter has returned'
    return { kind: 'blocked', obstacle: `the cluster has stopped in order, but ${reason}` }
  }

  /** Tries a read through the leader. A leader that is below its floor would refuse that read. */
  async #confirmFloor(): Promise<void> {
    const deadline = { deadlineMs: this.#parts.clock.monotonicMs() + CHECK_MS, signal: this.#stopping.signal }
    try {
      await this.#node.readPoint('leader', 0, deadline)
      this.#hold.floorConfirmed()
    } catch {
      // The next tick asks again.
    }
  }

  /** With a survivor, the cluster can elect a leader even while the keeper's backup destination is failing. */
  async #searchForSurvivorIfDue(): Promise<void> {
    const { clock } = this.#parts
    if (this.#searchAtMs === 'running' || clock.monotonicMs() < this.#searchAtMs) return
    this.#searchAtMs = 'running'
    if (await hasSurvivor(this.#parts, this.#node)) this.#hold.survivorFound()
    this.#searchAtMs = clock.monotonicMs() + SEARCH_PAUSE_MS
  }

  #runIfIdle(work: () => Promise<void>): void {
    if (this.#isBusy) return
    this.#isBusy = true
    void work()
      .catch((error: Error) => this.#node.fail(error))
      .finally(() => (this.#isBusy = false))
  }
}

function missingVotersText({ membership }: RaftNode): string {
  const voters = [...new Set([...membership.voters, ...membership.outgoing])]
  const names = voters.map((id) => id.split('/')[0]).join(', ')
  return voters.length === 1 ? `the only voter, ${names}, with its disk` : `a majority of the voters ${names}`
}
