/**
 * Finds out whether the cluster of this node has ended while the node was away; see `EndKeeper`. The keeper is the part of a plugin,
 * such as `backup`, that stores the state outside the cluster, and records there that the cluster has ended.
 *
 * A node that starts on its data takes part in no election until the keeper has judged that data, and the last voter not until
 * the keeper has taken the end back. Any node that has been without a leader for a while asks for the end. If the cluster has
 * ended for good, the node starts again as an empty instance, and keeps its former data until the next cluster has restored the state.
 */
import { idOf } from '../../../core/base/address.ts'
import { Backoff } from '../../../core/base/time.ts'
import { messageOf } from '../../../core/errors.ts'
import type { Log } from '../../../core/host/context-types.ts'
import type { DiskCall, DiskVerdict, EndKeeper } from '../../../core/host/restore/whole-state-types.ts'
import type { CallDeadline } from '../../../core/node/replicated-log.ts'
import { endedError } from '../../../core/node/state-errors.ts'
import { LOST_MAJORITY } from '../../../core/node/waiters.ts'
import type { Clock, IdentityStore, Timer } from '../../../core/ports.ts'
import type { ClusterBootstrap } from '../../../core/raft-node/cluster/bootstrap.ts'
import type { OtherClusters } from '../../../core/raft-node/managed/other-clusters.ts'
import type { RaftNode } from '../../../core/raft-node/node.ts'
import {
  type NodeInfo,
  decodeNodeInfo,
  encodeJoinRequest,
} from '../../../core/raft-node/peers/join-messages.ts'
import type { FirstState } from './first-state.ts'
import { FoundingClaim } from './founding-claim.ts'
import { RevisionFloor } from './revision-floor.ts'

/** A last voter that starts within this time of the others continues the cluster, which saves a restore. */
const LEADERLESS_MS = 5000
const CHECK_MS = 500
/** Until a returning node has asked: the whole cluster may wait for it. */
const RESUME_CHECK_MS = 20
const LONGEST_PAUSE_MS = 15_000
const ANSWER_MS = 1000
/** Without a verdict after this time, a member that has kept running is asked instead. */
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
  /** How many instances a founding needs. */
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
   * Whether this node has followed a leader without a verdict that names the floor. That leader may not have skipped
   * revisions yet.
   */
  #lacksFloor = false
  #timer: Timer
  #mustResume = false
  /** The node has started on its data, and has known neither a leader nor a member that has known one. */
  #isReturning = false
  /** The keeper's last one since the last leader. */
  #verdict: DiskVerdict | undefined
  #isBusy = false
  #pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
  #askAtMs = 0
  #claimAtMs = 0
  #lookAtMs = 0
  /** Why the keeper's last answer has changed nothing; undefined if it was not asked since the last leader. */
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

  get staysFollower(): boolean {
    return this.#verdict?.data === 'behind' || this.#lacksFloor
  }

  /**
   * Whether this node may be below the floor. If so, a returning member must not rely on it in place of a verdict, because
   * that member would lead without the floor.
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

  /** Makes a founding by DNS wait for a `FoundingClaim`. Before the node listens. */
  restrict(bootstrap: ClusterBootstrap): void {
    const { clock, firstState, otherClusters, founders } = this.#parts
    const keeper = firstState.keeper?.end
    if (keeper === undefined || otherClusters === undefined) return
    const claim = new FoundingClaim(clock, keeper, this.#stopping.signal)
    bootstrap.restrict({
      obstacle: () => (bootstrap.lastSearch.answered.length + 1 < founders ? undefined : claim.obstacle()),
    })
  }

  /** Before the node's first turn. */
  attach(node: RaftNode): void {
    const { identity, firstState, logger } = this.#parts
    this.#node = node
    this.#floor = firstState.floor = new RevisionFloor(this.#parts, node)
    this.#isReturning = identity.clusterId !== '' && firstState.keeper?.end?.judge !== undefined
    // A leader begins its term with an entry, so a log that still ends in this term has no later write.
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

  /** Clears `#lacksFloor` if a read succeeds: a leader confirms a read only above its floor. */
  async #confirmFloor(): Promise<void> {
    const deadline = { deadlineMs: this.#parts.clock.monotonicMs() + CHECK_MS, signal: this.#stopping.signal }
    try {
      await this.#node.readPoint('leader', 0, deadline)
      this.#lacksFloor = false
    } catch {
      // The next tick asks again.
    }
  }

  /** No cluster is founded while DNS lists such a member, so this one elects also while the place fails. */
  async #lookForSurvivor(): Promise<void> {
    const { clock, identity } = this.#parts
    this.#lookAtMs = Infinity
    const addresses = Object.values(this.#node.membership.members).map(({ address }) => address)
    const nodes = await this.#nodesAt(addresses)
    this.#lookAtMs = clock.monotonicMs() + ANSWER_MS
    if (nodes.some(({ isSurvivor, clusterId }) => isSurvivor && clusterId === identity.clusterId))
      this.#isReturning = false
  }

  /** Those that answer. */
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

  /** Resolves with whether the cluster has ended for good. Judges each time: another cluster may have come and gone meanwhile. */
  async #hasEnded(keeper: EndKeeper, call: DiskCall): Promise<boolean> {
    const { clock, identity, otherClusters } = this.#parts
    const wasHeldBack = this.abstains || this.staysFollower
    const verdict = await (identity.clusterId === '' ? undefined : keeper.judge?.(call))?.catch(
      (error: unknown) => {
        if (this.#verdict?.data !== 'outdated') this.#verdict = undefined
        throw error
      },
    )
    if (verdict?.data === 'ended') return true
    // Another cluster can still write, and may be about to restore the last backup: so the last voter only watches.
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

  /** Why a claim would be of no use now. It would keep the last voter from continuing, which needs no other instance. */
  async #objection(): Promise<string | undefined> {
    const { identity, otherClusters, founders, candidates } = this.#parts
    if (otherClusters?.problem !== undefined) return 'another cluster of its name runs'
    const running = new Set([identity, ...(await this.#nodesAt(await candidates()))].map(idOf))
    const { voters, outgoing } = this.#node.membership
    // If this node is that voter, it has an older copy of the disk.
    const isOtherOnlyVoter = voters.length === 1 && outgoing.length === 0 && voters[0] !== idOf(identity)
    if (isOtherOnlyVoter && running.has(voters[0]!)) return 'its last voter has returned'
    if (running.size < founders)
      return `a founding needs ${founders} instances, and it reaches ${running.size}, itself included`
    return undefined
  }

  async #startEmpty({ clusterId, term }: DiskCall): Promise<void> {
    const { identity } = this.#parts
    const node = this.#node
    if (node.consensus.durable.term !== term || node.managed?.isLeaving === true) return
    // A node that was about to rejoin has set its data aside already.
    const endedClusterId = identity.endedClusterId ?? clusterId
    await identity.update({
      mustRejoin: true,
      hasEnded: true,
      ...(identity.clusterId === '' && { endedClusterId }),
    })
    node.fail(endedError(clusterId))
  }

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
    // Never deferred: while the field is set, `setAside` deletes this incarnation's data instead of keeping it.
    if (!this.#stopping.signal.aborted) await identity.update({ endedClusterId: undefined })
  }
}
