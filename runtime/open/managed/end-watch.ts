/**
 * Finds out whether the cluster of this node has ended by an orderly stop of all instances; see `EndKeeper`.
 *
 * The last voter does not campaign until the keeper has taken the end back. Any other node asks the keeper once it has been
 * without a leader for a while. If the cluster has ended for good, the node starts again as an empty instance, and keeps its
 * former data until the next cluster has restored the state.
 */
import { idOf } from '../../../core/base/address.ts'
import { Backoff } from '../../../core/base/time.ts'
import { messageOf } from '../../../core/errors.ts'
import type { Log } from '../../../core/host/context-types.ts'
import type { EndCall, EndKeeper } from '../../../core/host/restore/whole-state-types.ts'
import type { CallDeadline } from '../../../core/node/replicated-log.ts'
import { endedError } from '../../../core/node/state-errors.ts'
import { LOST_MAJORITY } from '../../../core/node/waiters.ts'
import type { Clock, IdentityStore, Timer } from '../../../core/ports.ts'
import type { ClusterBootstrap } from '../../../core/raft-node/cluster/bootstrap.ts'
import type { OtherClusters } from '../../../core/raft-node/managed/other-clusters.ts'
import type { RaftNode } from '../../../core/raft-node/node.ts'
import { decodeNodeInfo, encodeJoinRequest } from '../../../core/raft-node/peers/join-messages.ts'
import type { FirstState } from './first-state.ts'
import { FoundingClaim } from './founding-claim.ts'

/** A last voter that starts within this time of the others continues the cluster, which saves a restore. */
const LEADERLESS_MS = 5000
const CHECK_MS = 500
/** Between two checks of the last voter, for which the whole cluster waits. */
const RESUME_CHECK_MS = 20
const LONGEST_PAUSE_MS = 15_000
const ANSWER_MS = 1000
const NO_ANSWER = 'the place of the backups has not answered yet'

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
  #timer: Timer
  #mustResume = false
  #isBusy = false
  #pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
  #askAtMs = 0
  /** Why the keeper's last answer has changed nothing; undefined if it was not asked since the last leader. */
  #obstacle: string | undefined

  constructor(parts: EndWatchParts) {
    this.#parts = parts
  }

  /** Whether the node must not campaign. */
  get abstains(): boolean {
    return this.#mustResume
  }

  /** Completes "waits for"; undefined while the node has a leader, and during an ordinary election. */
  get waitsFor(): string | undefined {
    if (this.#mustResume)
      return `the place of the backups to record that this last voter continues its cluster: ${this.#obstacle ?? NO_ANSWER}. If no other instance has run since it stopped, CONCORD_BACKUP_AT_FOUNDING=empty lets it continue without that; restart without it afterwards, or it makes no last backup`
    if (this.#obstacle === undefined || this.#node.hasLeader) return undefined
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
    // A leader begins its term with an entry, so a log that still ends in this term has no later write.
    if (identity.endTerm !== node.consensus.durable.term) return
    this.#mustResume = firstState.keeper?.end !== undefined
    if (!this.#mustResume)
      logger.warn(
        'this last voter continues its cluster, but cannot record that in the place of the backups: instances that do not reach it may found a new cluster from its last backup',
      )
  }

  start(): void {
    if (!this.#mustResume) this.#askAtMs = this.#parts.clock.monotonicMs() + LEADERLESS_MS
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
    this.#timer = clock.after(this.#mustResume ? RESUME_CHECK_MS : CHECK_MS, () => this.#tick())
    const clusterId = identity.clusterId || identity.formerClusterId
    if (this.#node.hasLeader || clusterId === undefined) {
      this.#mustResume = false
      this.#askAtMs = clock.monotonicMs() + LEADERLESS_MS
      if (this.#obstacle !== undefined) this.#pauses = new Backoff(CHECK_MS, LONGEST_PAUSE_MS)
      this.#obstacle = undefined
      if (identity.endedClusterId !== undefined && this.#node.readiness.wasReady)
        this.#run(() => this.#releaseFormerData())
      return
    }
    const isLooking = otherClusters?.abstains === true && otherClusters.problem === undefined
    if (isLooking || clock.monotonicMs() < this.#askAtMs) return
    const keeper = firstState.keeper?.end
    if (keeper === undefined) this.#obstacle = 'this node restores none at founding'
    else this.#run(() => this.#ask(keeper, { clusterId, term: this.#node.consensus.durable.term, signal }))
  }

  #run(work: () => Promise<void>): void {
    if (this.#isBusy) return
    this.#isBusy = true
    void work()
      .catch((error: Error) => this.#node.fail(error))
      .finally(() => (this.#isBusy = false))
  }

  async #ask(keeper: EndKeeper, call: EndCall): Promise<void> {
    const { clock, logger, otherClusters } = this.#parts
    const before = (this.#obstacle ??= NO_ANSWER)
    // Beside another cluster the last voter only watches: that one may be about to restore its backup.
    const resumes = this.#mustResume && otherClusters?.abstains !== true
    let hasEnded = false
    try {
      hasEnded = await (resumes ? this.#resume(keeper, call) : this.#claim(keeper, call))
    } catch (error) {
      this.#obstacle = messageOf(error)
    }
    if (call.signal.aborted || this.#node.hasLeader) return
    this.#askAtMs = Math.max(this.#askAtMs, clock.monotonicMs() + this.#pauses.next())
    if (hasEnded) return this.#startEmpty(call)
    if (this.#obstacle !== undefined && this.#obstacle !== before)
      logger.warn(`this node waits for ${this.#node.status().waitsFor}`)
  }

  /** Resolves with whether the cluster has ended for good, like `#claim`. */
  async #resume(keeper: EndKeeper, call: EndCall): Promise<boolean> {
    if (!(await keeper.resume(call))) return true
    this.#mustResume = false
    this.#obstacle = undefined
    this.#askAtMs = this.#parts.clock.monotonicMs() + LEADERLESS_MS
    this.#node.input({ type: 'tick' })
    return false
  }

  async #claim(keeper: EndKeeper, call: EndCall): Promise<boolean> {
    const objection = await this.#objection()
    if (await keeper.claim({ ...call, mayClaim: objection === undefined })) return true
    this.#obstacle = `the cluster has stopped in order, but ${objection ?? 'its last voter has returned'}`
    return false
  }

  /** Why a claim would be of no use now. It would keep the last voter from continuing, which needs no other instance. */
  async #objection(): Promise<string | undefined> {
    const { clock, identity, otherClusters, founders, candidates, call } = this.#parts
    if (otherClusters?.problem !== undefined) return 'another cluster of its name runs'
    const addresses = await candidates()
    const deadline = { deadlineMs: clock.monotonicMs() + ANSWER_MS }
    const running = new Set([idOf(identity)])
    await Promise.allSettled(
      addresses.map(async (address) =>
        running.add(idOf(decodeNodeInfo(await call(address, encodeJoinRequest({ kind: 'who' }), deadline)))),
      ),
    )
    const { voters, outgoing } = this.#node.membership
    if (voters.length === 1 && outgoing.length === 0 && running.has(voters[0]!))
      return 'its last voter has returned'
    if (running.size < founders)
      return `a founding needs ${founders} instances, and it reaches ${running.size}, itself included`
    return undefined
  }

  async #startEmpty({ clusterId, term }: EndCall): Promise<void> {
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
