/**
 * Makes a new cluster restore the newest backup before it serves reads and writes. This concerns clusters whose members
 * are added and removed by a plugin such as `autopilot`. If such a cluster is lost with all its
 * disks, new nodes "found" (create) another cluster by themselves. That cluster must not simply start empty.
 *
 * The "keeper" (`StateKeeper`) is the part of a plugin such as `backup` that stores the state outside the cluster. The
 * leader of a new cluster asks it to restore that "first state". Until the keeper has done so, or has found nothing to
 * restore, the state is "awaited", and first-state-log.ts lets calls wait in `wait`. Whether a cluster awaits a state
 * is recorded when it is founded. A cluster that was founded without that mark never restores a backup this way.
 * If the config asks for an empty start, the keeper has `startsEmpty`. It is asked too, but brings back no data.
 *
 * The state is derived from the node's identity and the progress key. A node passes through the rows from the top, and
 * stays in one of the last four:
 *
 *   Founded to await a state   Progress key              isAwaited                    beganAs
 *   (no cluster yet)                                     if the node has a keeper     undefined
 *   yes                        missing, or not done      yes                          undefined
 *   yes                        done, with `origin`       no                           restored
 *   yes                        done, with `foundNone`    no                           empty: no backup was found
 *   yes                        done, with neither        no                           requested: none was looked for
 *   no                         ignored                   no                           requested
 *
 * This file has the part that every member runs. restore-attempts.ts has the leader's part, and progress-key.ts the
 * replicated key by which the leader tells the members how far it is.
 */
import { ConcordError } from '../../../core/errors.ts'
import { stoppedError } from '../../../engine/node/state-errors.ts'
import type { Deadline, Founding, IdentityStore, Timer } from '../../../engine/ports.ts'
import type { KeepingPlugin, StateKeeping } from '../../../engine/plugin-host/restore/state-keeping.ts'
import type { StateKeeper } from '../../../engine/plugin-host/restore/whole-state-types.ts'
import { WaitingCalls } from '../../waiting-calls/waiting-calls.ts'
import { PROGRESS_KEY, type Progress, USERS_KEYS, hashesOf, progressOf } from './progress-key.ts'
import { RISK_AND_REMEDY, RestoreAttempts, type RestorePorts } from './restore-attempts.ts'

const POLL_MS = 50
const MAX_WAITING = 65_536

export const awaitsState = (founding: Founding | null): boolean => founding?.awaitsState === true

export interface FirstStatePorts extends RestorePorts {
  /** The config has a plugin that manages the members. */
  readonly hasAutopilot: boolean
  /** The longest time that the keeper can get to save the state when the node closes. See `WholeState.closeMs`. */
  readonly closeMs: number
  readonly identity: IdentityStore
}

export class FirstState implements StateKeeping {
  readonly closeMs: number
  readonly #ports: FirstStatePorts
  readonly #attempts: RestoreAttempts
  readonly #waiting: WaitingCalls
  #plugin: KeepingPlugin | undefined
  /** The cache of `#hasFirstState`. */
  #hadFirstState = false
  /** The node polls from `start` until it has the first state or stops. Calls can wait only during that time. */
  #polling: { readonly name: 'off' } | { readonly name: 'on'; readonly timer: Timer } = { name: 'off' }
  #startedWithoutCluster = false

  constructor(ports: FirstStatePorts) {
    this.closeMs = ports.closeMs
    this.#ports = ports
    this.#attempts = new RestoreAttempts(ports, () => this.#plugin)
    this.#waiting = new WaitingCalls({
      clock: ports.clock,
      maxCalls: MAX_WAITING,
      overloaded: () => {
        const text = `${MAX_WAITING} calls wait on this node, which waits for ${this.#firstObstacle}`
        return new ConcordError('OVERLOADED', text, { details: { limit: MAX_WAITING } })
      },
      tooLate: () => this.#notReady(),
    })
  }

  /**
   * Registers a plugin's keeper, and returns whether it is used. A keeper with `startsEmpty` gives way to any other.
   */
  keepWith(plugin: KeepingPlugin): boolean {
    if (!this.#ports.hasAutopilot) return false
    if (this.hasKeepingPlugin && plugin.keeper.startsEmpty === true) return false
    if (this.keeper !== undefined)
      throw new ConcordError('PLUGIN_INVALID', 'ctx.state.keepWith: another plugin keeps the state already')
    this.#plugin = plugin
    return true
  }

  /** The keeper that saves and restores the state. Undefined if none is registered, or if it has `startsEmpty`. */
  get keeper(): StateKeeper | undefined {
    return this.#plugin?.keeper.startsEmpty === true ? undefined : this.#plugin?.keeper
  }

  get hasKeepingPlugin(): boolean {
    return this.#plugin !== undefined
  }

  /** Whether the first state is still awaited, so that callers may neither see nor change this node's state. */
  get isAwaited(): boolean {
    if (this.#hasFirstState()) return false
    // Before the node has a cluster, it expects one that awaits a state only if it has a keeper itself.
    return this.#ports.identity.clusterId !== '' || this.hasKeepingPlugin
  }

  // ---------------------------------------------------------------------------------- how the cluster began

  /** The value of the progress key once it is done, after which it never changes. */
  get #finalProgress(): Progress | undefined {
    // Trust the progress key only if this cluster was founded to await a state. The command `recover` founds a new
    // cluster on existing data, which may still contain the key of the old cluster.
    const progress = awaitsState(this.#ports.identity.founding) ? progressOf(this.#ports) : undefined
    return progress?.isDone === true ? progress : undefined
  }

  /** The keeper's note of which backup was restored; undefined unless the cluster began as `restored`. */
  get origin(): object | undefined {
    return this.#finalProgress?.origin
  }

  /** The revision at which the cluster had its first state. 0 if it awaited none, or still awaits it. */
  get revision(): number {
    return this.#finalProgress === undefined ? 0 : this.#ports.space.local.revision(PROGRESS_KEY)
  }

  get foundedMs(): number | undefined {
    return this.#ports.identity.founding?.foundedAt
  }

  /**
   * See the table at the top. After an `empty` start, `#release` stores the cluster's id as `unaskedClusterId`, so that
   * a restarted node knows the answer before it has applied its log.
   */
  get beganAs(): StateKeeping['beganAs'] {
    const { clusterId, founding, unaskedClusterId } = this.#ports.identity
    if (!awaitsState(founding)) return clusterId === '' ? undefined : 'requested'
    const progress = this.#finalProgress
    if (progress === undefined) return unaskedClusterId === clusterId ? 'empty' : undefined
    if (progress.origin !== undefined) return 'restored'
    return progress.foundNone === true ? 'empty' : 'requested'
  }

  isUnchanged(plugins: readonly string[]): boolean {
    const { origin, hashes: restoredHashes } = this.#finalProgress ?? {}
    if (origin === undefined || restoredHashes === undefined) return false
    const hashes = hashesOf(this.#ports.log().machine)
    return [USERS_KEYS, ...plugins].every((name) => hashes[name] === restoredHashes[name])
  }

  // ------------------------------------------------------------------------------------------------- waiting

  /** What the node waits for, as the text after "waits for". Undefined unless the state is awaited. */
  get waitsFor(): string | undefined {
    if (!this.isAwaited) return undefined
    const problem = progressOf(this.#ports)?.problem
    return problem === undefined
      ? 'the state of its cluster, which the leader of a new cluster restores from the newest backup'
      : `the newest backup to be restored: ${problem}`
  }

  /** The warning for `status().unsafe` if the cluster has autopilot, but no backup would be restored after a loss. */
  get unsafe(): string[] {
    if (!this.#ports.hasAutopilot || this.keeper !== undefined) return []
    return [`plugins.backup: no backup is restored at founding: ${RISK_AND_REMEDY}`]
  }

  /**
   * Waits until the cluster has its first state.
   *
   * @throws `NOT_READY` - the state is still awaited at the deadline. `OVERLOADED`, `STOPPED`, `AbortError`.
   */
  async wait(deadline: Deadline): Promise<void> {
    if (!this.isAwaited) return
    if (this.#polling.name === 'on') await this.#waiting.add(deadline, undefined, () => undefined)
    if (this.isAwaited) throw stoppedError(this.#ports.log().stopCause)
  }

  start(): void {
    this.#startedWithoutCluster = this.#ports.identity.clusterId === ''
    this.#tick()
  }

  /** Ends the restore of this node and the calls that wait. */
  stop(): void {
    if (this.#polling.name === 'on') this.#ports.clock.cancel(this.#polling.timer)
    this.#polling = { name: 'off' }
    this.#attempts.abort(() => stoppedError(undefined))
    this.#waiting.release()
  }

  /**
   * Whether the node is in a cluster that has its first state, or awaits none. A yes is cached: it is final, every call
   * asks for it, and the progress key cannot be read once the node has stopped.
   */
  #hasFirstState(): boolean {
    if (this.#hadFirstState) return true
    const { clusterId, founding } = this.#ports.identity
    if (clusterId === '') return false
    this.#hadFirstState = !awaitsState(founding) || this.#finalProgress !== undefined
    return this.#hadFirstState
  }

  /** What the node waits for first. That may be something other than the state, such as finding its cluster. */
  get #firstObstacle(): string | undefined {
    return this.#ports.log().status().waitsFor ?? this.waitsFor
  }

  #notReady(): ConcordError {
    return new ConcordError('NOT_READY', `this node serves no calls yet: it waits for ${this.#firstObstacle}`)
  }

  /** Polls until the first state is there. While this node is the leader, it starts the attempts to provide it. */
  #tick(): void {
    const { clock, log } = this.#ports
    if (log().isStopped) return this.stop()
    if (this.#hasFirstState()) return this.#release()
    this.#polling = { name: 'on', timer: clock.after(POLL_MS, () => this.#tick()) }
    if (log().status().role === 'leader') this.#attempts.startIfDue()
    else this.#attempts.abort(() => new ConcordError('NO_LEADER', 'this node no longer leads'))
  }

  #release(): void {
    this.#polling = { name: 'off' }
    const { identity, logger } = this.#ports
    const { founding, incarnation, clusterId } = identity
    if (this.beganAs === 'empty' && identity.unaskedClusterId !== clusterId)
      identity
        .update({ unaskedClusterId: clusterId })
        .catch((err: unknown) => logger.warn({ err }, 'cannot record that this cluster has started empty'))
    const isFounder = this.#startedWithoutCluster && founding?.by.incarnation === incarnation
    if (isFounder && !awaitsState(founding))
      logger.warn(`this node has founded an empty cluster, and restores no backup: ${RISK_AND_REMEDY}`)
    this.#waiting.release()
  }
}
