/**
 * The first state of a cluster whose members are managed by a plugin. Such a cluster may replace one that was lost with all
 * its disks, so it serves no call until a `StateKeeper` has restored the last state, or has found that there is none.
 *
 * The founding says whether a cluster awaits a state, so no other cluster ever restores one. One key records the progress. A
 * leader writes it before it restores, and its restore is refused once the key has changed: so the late restore of a former
 * leader cannot replace what the cluster has acknowledged since.
 */
import { Backoff } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { LATER_REVISIONS, type Machine, STAGED_PREFIX, pluginSpace } from '../../../core/machine/index.ts'
import { stoppedError } from '../../../core/node/state-errors.ts'
import type { ReplicatedLog } from '../../../core/node/replicated-log.ts'
import type { Clock, Deadline, Founding, IdentityStore, Timer } from '../../../core/ports.ts'
import type { Log, PluginSpace } from '../../../core/host/context-types.ts'
import type { KeepingPlugin, StateKeeping } from '../../../core/host/restore/state-keeping.ts'
import type { StateKeeper } from '../../../core/host/restore/whole-state-types.ts'
import { WaitingCalls } from '../../waiting/waiting-calls.ts'

/** No plugin can have this name, and no backup contains the space. */
export const FOUNDING_SPACE = '$founding'
const KEY = 'state'
const POLL_MS = 50
/** The pause after a failed attempt doubles, since each may download a whole backup. */
const FIRST_PAUSE_MS = 1000
const LONGEST_PAUSE_MS = 15_000
const MAX_WAITING = 65_536
const MAX_REASON_LENGTH = 1000

const AT_STAKE =
  'if all instances are lost with their disks, a new cluster starts empty, and issues fencing tokens again that were used before'
const REMEDY =
  'Give plugins.backup a schedule and a backup destination outside the data directory, and leave its atFounding at "restore"'

export const awaitsState = (founding: Founding | null): boolean => founding?.awaitsState === true

interface Progress {
  readonly isDone?: true
  /** See `WholeState.origin`. Until `isDone`: of the restore that was begun last. */
  readonly origin?: object
  /** With `isDone` and `origin`: see `hashesOf`. */
  readonly hashes?: Readonly<Record<string, string>>
  /**
   * Set with `isDone` if the keeper has found no state. COMPAT(data, 37fcb066): that build never sets it, so its empty
   * starts count as requested.
   */
  readonly foundNone?: true
  /** Why the last attempt has failed. */
  readonly problem?: string
}

/** The name of the users' keys in `hashesOf`; no plugin has it. */
const USERS_KEYS = '$users'

/** The hashes of the users' keys and those of each plugin, with their revisions; without empty spaces. */
function hashesOf(machine: Machine): Record<string, string> {
  const names = [USERS_KEYS, ...machine.spaceIds.keys()]
  return Object.fromEntries(
    names.flatMap((name) => {
      const space = name === USERS_KEYS ? machine.users : pluginSpace(machine, name)
      return space === undefined || space.count === 0 ? [] : [[name, `${space.hashA}.${space.hashB}`]]
    }),
  )
}

export interface FirstStatePorts {
  readonly clock: Clock
  readonly logger: Log
  /** The config has a plugin that manages the members. */
  readonly isManaged: boolean
  /** See `WholeState.closeMs`. */
  readonly closeMs: number
  /** Usable once the node runs; does not wait for the first state. */
  readonly log: () => ReplicatedLog
  readonly identity: IdentityStore
  /** That of `FOUNDING_SPACE`. */
  readonly space: PluginSpace
}

export class FirstState implements StateKeeping {
  /** See revision-floor.ts. Set before the node starts, if a plugin manages the members. */
  floor: { readonly awaitedRevision: number } | undefined
  readonly #ports: FirstStatePorts
  #plugin: KeepingPlugin | undefined
  #isPresent = false
  readonly #waiting: WaitingCalls
  /** The node belonged to no cluster when it started. */
  #isNew = false
  #timer: Timer
  #attempt: AbortController | undefined
  #retryAtMs = 0
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  /** The revision of this node's last write of the key. Undefined if a restore that it has fenced may still take effect. */
  #ownRevision: number | undefined
  #loggedProblem: string | undefined

  constructor(ports: FirstStatePorts) {
    this.#ports = ports
    this.#waiting = new WaitingCalls({
      clock: ports.clock,
      maxCalls: MAX_WAITING,
      overloaded: () => {
        const text = `${MAX_WAITING} calls wait on this node, which waits for ${this.#obstacle}`
        return new ConcordError('OVERLOADED', text, { details: { limit: MAX_WAITING } })
      },
      tooLate: () => this.#notReady(),
    })
  }

  keepWith(plugin: KeepingPlugin): boolean {
    if (!this.#ports.isManaged) return false
    if (this.hasKeeper && plugin.keeper.startsEmpty === true) return false
    if (this.keeper !== undefined)
      throw new ConcordError('PLUGIN_INVALID', 'ctx.state.keepWith: another plugin keeps the state already')
    this.#plugin = plugin
    return true
  }

  get closeMs(): number {
    return this.#ports.closeMs
  }

  get keeper(): StateKeeper | undefined {
    return this.#plugin?.keeper.startsEmpty === true ? undefined : this.#plugin?.keeper
  }

  get hasKeeper(): boolean {
    return this.#plugin !== undefined
  }

  /** This node's state is not yet one that callers may see or change. */
  get isAwaited(): boolean {
    if (this.#isPresent) return false
    const { clusterId, founding } = this.#ports.identity
    if (clusterId === '') return this.hasKeeper
    this.#isPresent = !awaitsState(founding) || this.#progress?.isDone === true
    return !this.#isPresent
  }

  /** Whether the state is awaited, and no restore has taken effect. A new cluster gets past `LATER_REVISIONS` only by a restore. */
  get awaitsRestore(): boolean {
    return this.isAwaited && this.#ports.log().machine.revision <= LATER_REVISIONS
  }

  get origin(): object | undefined {
    // `recover` founds another cluster on a state that has the key.
    const progress = awaitsState(this.#ports.identity.founding) ? this.#progress : undefined
    return progress?.isDone === true ? progress.origin : undefined
  }

  get foundedMs(): number | undefined {
    return this.#ports.identity.founding?.foundedAt
  }

  get beganAs(): StateKeeping['beganAs'] {
    const { clusterId, founding, unaskedClusterId } = this.#ports.identity
    if (!awaitsState(founding)) return clusterId === '' ? undefined : 'requested'
    const progress = this.#progress
    if (progress?.isDone !== true) return unaskedClusterId === clusterId ? 'empty' : undefined
    if (progress.origin !== undefined) return 'restored'
    return progress.foundNone === true ? 'empty' : 'requested'
  }

  isUnchanged(plugins: readonly string[]): boolean {
    const restored = this.origin && this.#progress?.hashes
    if (restored === undefined) return false
    const now = hashesOf(this.#ports.log().machine)
    return [USERS_KEYS, ...plugins].every((name) => now[name] === restored[name])
  }

  /** Completes "waits for"; undefined unless the state is awaited. */
  get waitsFor(): string | undefined {
    if (!this.isAwaited) return undefined
    const problem = this.#progress?.problem
    return problem === undefined
      ? 'the state of its cluster, which the leader of a new cluster restores from the newest backup'
      : `the newest backup to be restored: ${problem}`
  }

  /** The error for a call that cannot wait; undefined unless the state is awaited. */
  get refusal(): ConcordError | undefined {
    return this.isAwaited ? this.#notReady() : undefined
  }

  /** For `status().unsafe`. */
  get unsafe(): string[] {
    if (!this.#ports.isManaged || this.keeper !== undefined) return []
    return [`plugins.backup: no backup is restored at founding: ${AT_STAKE}. ${REMEDY}`]
  }

  /** @throws `NOT_READY` - the state is still awaited at the deadline. `OVERLOADED`, `STOPPED`, `AbortError`. */
  async wait(deadline: Deadline): Promise<void> {
    if (!this.isAwaited) return
    if (this.#timer !== undefined) await this.#waiting.add(deadline, undefined, () => undefined)
    if (this.isAwaited) throw stoppedError(this.#ports.log().stopCause)
  }

  start(): void {
    this.#isNew = this.#ports.identity.clusterId === ''
    this.#tick()
  }

  /** Ends the restore of this node and the calls that wait. */
  stop(): void {
    this.#ports.clock.cancel(this.#timer)
    this.#timer = undefined
    this.#attempt?.abort(stoppedError(undefined))
    this.#waiting.release()
  }

  get #progress(): Progress | undefined {
    return this.#ports.log().isStopped ? undefined : this.#ports.space.local.get<Progress>(KEY)
  }

  /** What the node waits for first, which may be its cluster. */
  get #obstacle(): string | undefined {
    return this.#ports.log().status().waitsFor ?? this.waitsFor
  }

  #notReady(): ConcordError {
    return new ConcordError('NOT_READY', `this node serves no calls yet: it waits for ${this.#obstacle}`)
  }

  #tick(): void {
    const { clock, log } = this.#ports
    if (log().isStopped) return this.stop()
    if (!this.isAwaited && this.#isPresent) return this.#release()
    this.#timer = clock.after(POLL_MS, () => this.#tick())
    if (log().status().role !== 'leader')
      return this.#attempt?.abort(new ConcordError('NO_LEADER', 'this node no longer leads'))
    if (this.#attempt !== undefined || clock.monotonicMs() < this.#retryAtMs) return
    const { signal } = (this.#attempt = new AbortController())
    void this.#provide(signal)
      .catch((error: unknown) => this.#failed(error, signal))
      .finally(() => (this.#attempt = undefined))
  }

  #release(): void {
    this.#timer = undefined
    const { identity, logger } = this.#ports
    const { founding, incarnation, clusterId } = identity
    if (this.beganAs === 'empty' && identity.unaskedClusterId !== clusterId)
      identity
        .update({ unaskedClusterId: clusterId })
        .catch((err: unknown) => logger.warn({ err }, 'cannot record that this cluster has started empty'))
    if (this.#isNew && founding?.by.incarnation === incarnation && !awaitsState(founding))
      logger.warn(`this node has founded an empty cluster, and restores no backup: ${AT_STAKE}. ${REMEDY}`)
    this.#waiting.release()
  }

  async #provide(signal: AbortSignal): Promise<void> {
    const { space, log, logger } = this.#ports
    const entry = await space.getEntry<Progress>(KEY, { consistency: 'strong', signal })
    if (entry?.value.isDone === true) return
    if (entry === undefined || entry.revision !== this.#ownRevision)
      await this.#record(entry?.value ?? {}, entry?.revision ?? 0, signal)
    // From here on no earlier restore can take effect.
    const { users, revision } = log().machine
    let origin: object | undefined
    // No new cluster reaches this revision without a restore.
    if (revision > LATER_REVISIONS) origin = entry?.value.origin
    else if (users.count > 0)
      logger.error('no backup is restored: a member with another config has accepted writes already')
    else if (this.#plugin === undefined)
      logger.warn(
        `this new cluster starts empty, since its leader restores no backup: ${AT_STAKE}. ${REMEDY}`,
      )
    else origin = await this.#restoreBy(this.#plugin, signal)
    await this.#record(
      {
        isDone: true,
        ...(origin ? { origin, hashes: hashesOf(log().machine) } : this.keeper && { foundNone: true }),
      },
      this.#ownRevision!,
      signal,
    )
  }

  async #restoreBy(plugin: KeepingPlugin, signal: AbortSignal): Promise<object | undefined> {
    let restored: object | undefined
    await plugin.keeper.restore({
      signal,
      restore: async (state, options, origin) => {
        const revision = await this.#record({ ...(origin && { origin }) }, this.#ownRevision!, signal)
        // The parts of an interrupted restore would count against the quota for hours.
        const parts = Array.from(plugin.space.local.scan({ prefix: STAGED_PREFIX }), ({ key }) => key)
        for (const key of parts) await plugin.space.delete(key, { signal })
        const { id } = pluginSpace(this.#ports.log().machine, FOUNDING_SPACE)!
        const result = await plugin.restore(state, { ...options, signal }, { space: id, key: KEY, revision })
        restored = origin
        return result
      },
    })
    return restored
  }

  /** @throws `CONFLICT` - the key no longer has the revision `expected`. */
  async #record(progress: Progress, expected: number, signal: AbortSignal): Promise<number> {
    const { succeeded, revision } = await this.#ports.space.txn(
      { compare: [{ key: KEY, revision: expected }], success: [{ op: 'put', key: KEY, value: progress }] },
      { signal },
    )
    if (!succeeded) throw new ConcordError('CONFLICT', 'another leader has taken over the restore')
    return (this.#ownRevision = revision)
  }

  /** Tells all members why they wait. Never rejects. */
  async #failed(error: unknown, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#ports
    const progress = this.#progress
    const ownRevision = this.#ownRevision
    // The outcome of a restore may be unknown, so the next attempt writes the key again.
    if (progress?.origin !== undefined) this.#ownRevision = undefined
    if (signal.aborted) return
    this.#retryAtMs = clock.monotonicMs() + this.#pauses.next()
    const problem = messageOf(error).slice(0, MAX_REASON_LENGTH)
    if (problem !== this.#loggedProblem)
      logger.error(`this new cluster serves no calls until its newest backup is restored: ${problem}`)
    this.#loggedProblem = problem
    if (
      ownRevision === undefined ||
      progress === undefined ||
      progress.isDone ||
      progress.problem === problem
    )
      return
    await this.#record({ ...progress, problem }, ownRevision, signal).catch(() => undefined)
  }
}
