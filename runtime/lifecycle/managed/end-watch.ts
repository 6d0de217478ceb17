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
 */
import { idOf } from '../../../engine/helpers/address.ts'
import { Backoff } from '../../../core/base/time.ts'
import { messageOf } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type {
  DiskCall,
  DiskVerdict,
  EndKeeper,
} from '../../../engine/plugin-host/restore/whole-state-types.ts'
import type { CallDeadline } from '../../../engine/node/replicated-log.ts'
import { endedError } from '../../../engine/node/state-errors.ts'
import { LOST_MAJORITY } from '../../../engine/node/waiters.ts'
import type { Clock, IdentityStore, Timer } from '../../../engine/ports.ts'
import type { ClusterBootstrap } from '../../../engine/raft-driver/cluster/bootstrap.ts'
import type { OtherClusters } from '../../../engine/raft-driver/managed/other-clusters.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import {
  type NodeInfo,
  decodeNodeInfo,
  encodeJoinRequest,
} from '../../../engine/raft-driver/peers/join-messages.ts'
import type { FirstState } from './first-state.ts'
import { FoundingClaim } from './founding-claim.ts'
import { RevisionFloor } from './revision-floor.ts'

/**
 * How long a node must be without a leader before it claims. A last voter that starts within this time of the others
 * resumes the cluster, which saves a restore.
 */
const LEADERLESS_MS = 5000
const CHECK_MS = 500
/**
 * Replaces `CHECK_MS` while a node abstains and has no `#obstacle`, as before its first question to the keeper. The
 * pause is short because the whole cluster may be waiting.
 */
const RESUME_CHECK_MS = 20
const LONGEST_PAUSE_MS = 15_000
const ANSWER_MS = 1000
/** If there is no verdict after this time, a node other than the last voter also looks for a survivor. */
const JUDGE_MS = 2000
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

export class EndWatch {
  readonly #parts: EndWatchParts
  readonly #stopping = new AbortController()
  #node!: RaftNode
  #floor!: RevisionFloor
  /**
   * True if this node has followed a leader while it was still abstaining, and so may not know the floor. That leader
   * may not have skipped revisions yet. So this node does not campaign until it has a verdict, or `#confirmFloor`
   * succeeds.
   */
  #lacksFloor = false
  #timer: Timer
  /** This node is the last voter, and the keeper has yet to let it resume. Also cleared when a leader is known. */
  #mustResume = false
  /** The node has started on its data, and has since found neither a leader nor a survivor. */
  #isReturning = false
  /** The keeper's verdict that is in force, if any. `#hasEnded` sets or drops it, and a known leader clears it. */
  #verdict: DiskVerdict | undefined
  #isBusy = false
  #pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
  /** The earliest times at which the node next asks the keeper, claims, and looks for a survivor. */
  #askAtMs = 0
  #claimAtMs = 0
  #lookAtMs = 0
  /**
   * Why the node is still waiting, as text for `waitsFor`. For example, the keeper has not answered, or there is no
   * keeper. It is cleared when the node has a leader, or when the keeper's answer leaves nothing to wait for.
   */
  #obstacle: string | undefined

  constructor(parts: EndWatchParts) {
    this.#parts = parts
  }

  /** Whether the node must neither campaign nor vote. */
  get abstains(): boolean {
    return this.#mustResume || this.#isUnjudged || this.#verdict?.data === 'outdated'
  }

  get #isUnjudged(): boolean {
    return this.#isReturning && this.#verdict === undefined
  }

  /** Whether the node must not campaign. Unlike `abstains`, this does not keep it from voting. */
  get staysFollower(): boolean {
    return this.#verdict?.data === 'behind' || this.#lacksFloor
  }

  /**
   * Whether this node is below the floor, or cannot rule that out. It then does not present itself as a survivor. A
   * returning member would otherwise stop waiting for its verdict, and could lead without knowing the floor.
   */
  get mayBeBelowFloor(): boolean {
    return this.#isUnjudged || this.#lacksFloor || this.isBelowFloor
  }

  get isBelowFloor(): boolean {
    return this.#floor.isBelow
  }

  /**
   * What the node waits for, as the text after "waits for"; undefined while the node has a leader and is not below the
   * floor, and during an ordinary election.
   */
  get waitsFor(): string | undefined {
    if (this.#verdict?.data === 'outdated') return `an operator, because ${this.#verdict.reason}`
    if (this.#mustResume)
      return `the backup destination to record that this last voter continues its cluster: ${this.#obstacle ?? NO_ANSWER}. If no other instance has run since it stopped, ${WITHOUT_KEEPER} lets it continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    if (this.#obstacle === undefined || this.#node.hasLeader) return this.#floor.waitsFor
    if (this.#isUnjudged || this.#lacksFloor)
      return `the backup destination to show that its data is current: ${this.#obstacle}. If it is, ${WITHOUT_KEEPER} lets the node continue anyway. Afterwards remove the setting and restart, or the node makes no last backup`
    const { membership } = this.#node
    const voters = [...new Set([...membership.voters, ...membership.outgoing])]
    const names = voters.map((id) => id.split('/')[0]).join(', ')
    const missing =
      voters.length === 1 ? `the only voter, ${names}, with its disk` : `a majority of the voters ${names}`
    return `${missing}. It founds no new cluster from a backup: ${this.#obstacle}. ${LOST_MAJORITY}`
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
    firstState.useFloor(this.#floor)
    this.#isReturning = identity.clusterId !== '' && firstState.keeper?.end?.judge !== undefined
    // `endTerm` is the term in which this node recorded the end as the last voter. Every new leader appends an entry of
    // its own term. So if the log still ends in `endTerm`, the node has seen no write since the end.
    if (identity.endTerm !== node.consensus.durable.term) return
    this.#mustResume = firstState.keeper?.end !== undefined
    if (!this.#mustResume)
      logger.warn(
        'this last voter continues its cluster, but cannot record that in the backup destination: instances that do not reach it may found a new cluster from its last backup',
      )
  }

  start(): void {
    const nowMs = this.#parts.clock.monotonicMs()
    this.#claimAtMs = nowMs + LEADERLESS_MS
    this.#lookAtMs = nowMs + JUDGE_MS
    if (!this.abstains) this.#askAtMs = this.#claimAtMs
    this.#tick()
  }

  stop(): void {
    this.#stopping.abort()
    this.#parts.clock.cancel(this.#timer)
  }

  /**
   * Runs periodically. While the node has a leader or no cluster, it resets the watch. Otherwise it asks the keeper,
   * if a question is due.
   */
  #tick(): void {
    const { clock, identity, firstState, otherClusters } = this.#parts
    const { signal } = this.#stopping
    if (signal.aborted || this.#node.isStopped) return
    this.#timer = clock.after(
      this.abstains && this.#obstacle === undefined ? RESUME_CHECK_MS : CHECK_MS,
      () => this.#tick(),
    )
    const clusterId = identity.clusterId || identity.formerClusterId
    if (this.#node.hasLeader || clusterId === undefined) {
      this.#lacksFloor ||= this.abstains
      if (this.#lacksFloor) void this.#confirmFloor()
      this.#mustResume = this.#isReturning = false
      this.#verdict = undefined
      this.#askAtMs = this.#claimAtMs = clock.monotonicMs() + LEADERLESS_MS
      if (this.#obstacle !== undefined) this.#pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
      this.#obstacle = undefined
      if (identity.endedClusterId !== undefined && this.#node.readiness.wasReady)
        this.#runIfIdle(() => this.#releaseFormerData())
      return
    }
    if (this.#isUnjudged && !this.#mustResume && clock.monotonicMs() >= this.#lookAtMs)
      void this.#lookForSurvivor()
    const isLooking = otherClusters?.abstains === true && otherClusters.problem === undefined
    if (isLooking || clock.monotonicMs() < this.#askAtMs) return
    const keeper = firstState.keeper?.end
    if (keeper === undefined) this.#obstacle = 'this node restores none at founding'
    else {
      const { durable, lastTimes } = this.#node.consensus
      this.#runIfIdle(() => this.#ask(keeper, { clusterId, term: durable.term, ...lastTimes, signal }))
    }
  }

  /** Clears `#lacksFloor` if a read through the leader succeeds. A leader below its floor refuses followers' reads. */
  async #confirmFloor(): Promise<void> {
    const deadline = { deadlineMs: this.#parts.clock.monotonicMs() + CHECK_MS, signal: this.#stopping.signal }
    try {
      await this.#node.readPoint('leader', 0, deadline)
      this.#lacksFloor = false
    } catch {
      // The next tick asks again.
    }
  }

  /**
   * Asks the members whether one of them is a survivor. If so, this node stops waiting for a verdict, because no new
   * cluster is founded while DNS lists a survivor. The cluster can thus elect a leader even while the keeper's backup
   * destination is failing.
   */
  async #lookForSurvivor(): Promise<void> {
    const { clock, identity } = this.#parts
    this.#lookAtMs = Infinity
    const addresses = Object.values(this.#node.membership.members).map(({ address }) => address)
    const nodes = await this.#nodesAt(addresses)
    this.#lookAtMs = clock.monotonicMs() + ANSWER_MS
    if (nodes.some(({ isSurvivor, clusterId }) => isSurvivor && clusterId === identity.clusterId))
      this.#isReturning = false
  }

  /** Asks the nodes at these addresses who they are, and resolves with the answers that arrive in time. */
  async #nodesAt(addresses: readonly string[]): Promise<NodeInfo[]> {
    const { clock, call } = this.#parts
    const deadline = { deadlineMs: clock.monotonicMs() + ANSWER_MS }
    const who = async (address: string): Promise<NodeInfo> =>
      decodeNodeInfo(await call(address, encodeJoinRequest({ kind: 'who' }), deadline))
    return (await Promise.all(addresses.map((address) => who(address).catch(() => [])))).flat()
  }

  #runIfIdle(work: () => Promise<void>): void {
    if (this.#isBusy) return
    this.#isBusy = true
    void work()
      .catch((error: Error) => this.#node.fail(error))
      .finally(() => (this.#isBusy = false))
  }

  /**
   * Asks the keeper once. If the node still has no leader afterwards, this sets the time of the next question, and
   * calls `#startEmpty` if the cluster has ended.
   */
  async #ask(keeper: EndKeeper, call: DiskCall): Promise<void> {
    const { clock, logger } = this.#parts
    const before = (this.#obstacle ??= NO_ANSWER)
    let hasEnded = false
    try {
      hasEnded = await this.#hasEnded(keeper, call)
    } catch (error) {
      this.#obstacle = messageOf(error)
    }
    if (call.signal.aborted || this.#node.hasLeader) return
    this.#askAtMs = Math.max(this.#askAtMs, clock.monotonicMs() + this.#pauses.next())
    if (hasEnded) return this.#startEmpty(call)
    if (this.#obstacle !== undefined && this.#obstacle !== before)
      logger.warn(`this node waits for ${this.#node.status().waitsFor}`)
  }

  /**
   * Gets a verdict on the node's data, if it has any, and then resumes or claims if that is due. Resolves with whether
   * the cluster has ended for good. It reuses no verdict, because another cluster may have come and gone meanwhile.
   */
  async #hasEnded(keeper: EndKeeper, call: DiskCall): Promise<boolean> {
    const { clock, identity, otherClusters } = this.#parts
    const wasHeldBack = this.abstains || this.staysFollower
    let verdict: DiskVerdict | undefined
    try {
      verdict = await (identity.clusterId === '' ? undefined : keeper.judge?.(call))
    } catch (error) {
      if (this.#verdict?.data !== 'outdated') this.#verdict = undefined
      throw error
    }
    if (verdict?.data === 'ended') return true
    // While another cluster of this name may be running, do not keep a verdict of "current" or "behind", and do not
    // resume. That cluster can still write, and may be about to restore the last backup.
    const isBesideOther = otherClusters?.abstains === true
    this.#verdict = isBesideOther && verdict?.data !== 'outdated' ? undefined : verdict
    if (verdict?.data === 'outdated') throw new Error(verdict.reason)
    if (verdict?.highest !== undefined) this.#floor.set(verdict.highest, call.signal)
    this.#lacksFloor = false
    if (this.#mustResume && !isBesideOther) {
      if (!(await keeper.resume(call))) return true
      this.#mustResume = false
      this.#claimAtMs = clock.monotonicMs() + LEADERLESS_MS
    }
    if (wasHeldBack && !this.abstains) this.#node.input({ type: 'tick' })
    if (this.#mustResume || clock.monotonicMs() >= this.#claimAtMs) return this.#claim(keeper, call)
    this.#obstacle = undefined
    this.#askAtMs = this.#claimAtMs
    return false
  }

  async #claim(keeper: EndKeeper, call: DiskCall): Promise<boolean> {
    const objection = await this.#objection()
    if (await keeper.claim({ ...call, mayClaim: objection === undefined })) return true
    this.#obstacle = `the cluster has stopped in order, but ${objection ?? 'its last voter has returned'}`
    return false
  }

  /**
   * Returns why this node should make no claim now, or undefined if it may. A claim from which no new cluster can
   * follow does harm: it keeps the last voter from resuming, which that voter could do without any other node.
   */
  async #objection(): Promise<string | undefined> {
    const { identity, otherClusters, founders, candidates } = this.#parts
    if (otherClusters?.problem !== undefined) return 'another cluster of its name runs'
    const running = new Set([identity, ...(await this.#nodesAt(await candidates()))].map(idOf))
    const { voters, outgoing } = this.#node.membership
    // If the only voter is running, leave the cluster to it. This does not apply if that voter is this node, which then
    // runs on an older copy of its disk.
    const isOtherOnlyVoter = voters.length === 1 && outgoing.length === 0 && voters[0] !== idOf(identity)
    if (isOtherOnlyVoter && running.has(voters[0]!)) return 'its last voter has returned'
    if (running.size < founders)
      return `a founding needs ${founders} instances, and it reaches ${running.size}, itself included`
    return undefined
  }

  /**
   * Records that the next start must be without data, and fails the node with an error that makes it restart. Does
   * nothing if the node is leaving, or if its log ends in another term than when the keeper was asked.
   */
  async #startEmpty({ clusterId, term }: DiskCall): Promise<void> {
    const { identity } = this.#parts
    const node = this.#node
    if (node.consensus.durable.term !== term || node.autopilot?.isLeaving === true) return
    // A node that was about to rejoin has no cluster id, and has set its data aside already. So record here which ended
    // cluster that data belongs to.
    const endedClusterId = identity.endedClusterId ?? clusterId
    await identity.update({
      mustRejoin: true,
      hasEnded: true,
      ...(identity.clusterId === '' && { endedClusterId }),
    })
    node.fail(endedError(clusterId))
  }

  /** Deletes the data that was set aside, if the present cluster is known to continue the cluster that had ended. */
  async #releaseFormerData(): Promise<void> {
    const { identity, firstState, logger, deleteFormerData } = this.#parts
    const { clusterId, endedClusterId } = identity
    const { formerClusters } = Object(firstState.origin) as { readonly formerClusters?: unknown }
    if ([clusterId, formerClusters].flat().includes(endedClusterId)) {
      await deleteFormerData()?.catch((err: unknown) =>
        logger.warn({ err }, 'cannot delete the folder before-rejoin'),
      )
    } else {
      logger.warn(
        `the folder before-rejoin keeps the data of cluster ${endedClusterId}, which this cluster is not known to continue`,
      )
    }
    // Do not pass `mayDefer`, because a restart must not lose this update. While `endedClusterId` is set, `setAside`
    // may delete the node's present data instead of keeping it.
    if (!this.#stopping.signal.aborted) await identity.update({ endedClusterId: undefined })
  }
}
