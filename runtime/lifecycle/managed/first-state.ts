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
 * One replicated key, the "progress key", tells all members how far the restore is. It lives in a "space" of its own, a
 * set of keys apart from the users' keys.
 *
 * The key also guards against a change of leader. A leader writes the key before it restores, and its restore is
 * refused if the key has changed since. Suppose that leader A begins a restore and stalls. Leader B writes the key,
 * restores, and accepts writes. If A's restore arrives now, it is refused, and so cannot replace those writes.
 */
import { Backoff } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { LATER_REVISIONS, type Machine, STAGED_PREFIX, pluginSpace } from '../../../core/machine/index.ts'
import { stoppedError } from '../../../engine/node/state-errors.ts'
import type { ReplicatedLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, Deadline, Founding, IdentityStore, Timer } from '../../../engine/ports.ts'
import type { Log, PluginSpace } from '../../../engine/plugin-host/context-types.ts'
import type { KeepingPlugin, StateKeeping } from '../../../engine/plugin-host/restore/state-keeping.ts'
import type { StateKeeper } from '../../../engine/plugin-host/restore/whole-state-types.ts'
import { WaitingCalls } from '../../waiting-calls/waiting-calls.ts'

/** The space of the progress key. No plugin can have this name, and no backup contains the space. */
export const FOUNDING_SPACE = '$founding'
const KEY = 'state'
const POLL_MS = 50
/** The pause after a failed attempt to restore. It doubles each time, since an attempt may download a whole backup. */
const FIRST_PAUSE_MS = 1000
const LONGEST_PAUSE_MS = 15_000
const MAX_WAITING = 65_536
const MAX_REASON_LENGTH = 1000

const AT_STAKE =
  'if all instances are lost with their disks, a new cluster starts empty, and issues fencing tokens again that were used before'
const REMEDY =
  'Give plugins.backup a schedule and a backup destination outside the data directory, and leave its atFounding at "restore"'

export const awaitsState = (founding: Founding | null): boolean => founding?.awaitsState === true

/** The value of the progress key. */
interface Progress {
  readonly isDone?: true
  /**
   * The keeper's note of where the restored state came from (see `WholeState.origin`). Until `isDone` is set, it
   * describes the restore that was begun last.
   */
  readonly origin?: object
  /** The result of `hashesOf` right after the restore, for `isUnchanged`. Set together with `isDone` and `origin`. */
  readonly hashes?: Readonly<Record<string, string>>
  /**
   * Set with `isDone` if the leader has a keeper without `startsEmpty`, but no state was restored, normally because
   * there is no backup. COMPAT(data, 37fcb066): the build of that commit never sets it, so its empty starts are
   * reported as if the config had asked for them (see `beganAs`).
   */
  readonly foundNone?: true
  /** Why the last attempt has failed. */
  readonly problem?: string
}

/** The name of the users' keys in `hashesOf`; no plugin has it. */
const USERS_KEYS = '$users'

/**
 * Returns one hash for the users' keys, and one for the space of each plugin. The hashes also cover the revisions of
 * the keys. Empty spaces are left out.
 */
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
  readonly hasAutopilot: boolean
  /** The longest time that the keeper can get to save the state when the node closes. See `WholeState.closeMs`. */
  readonly closeMs: number
  /** Returns the node's replicated log, once the node runs. Calls on this log do not wait for the first state. */
  readonly log: () => ReplicatedLog
  readonly identity: IdentityStore
  /** Reads and writes the keys of `FOUNDING_SPACE`. */
  readonly space: PluginSpace
}

export class FirstState implements StateKeeping {
  /**
   * A second reason for calls to wait, which first-state-log.ts reads from here. A cluster that continues from its
   * disks may find that another cluster of its name has run meanwhile, and has saved a higher revision. Linearizable
   * reads then wait until this cluster has reached that revision, so that fencing tokens keep rising (see
   * revision-floor.ts). end-watch.ts sets this field before the node starts, if a plugin manages the members.
   */
  floor: { readonly awaitedRevision: number } | undefined
  readonly #ports: FirstStatePorts
  #plugin: KeepingPlugin | undefined
  /** True once the node is in a cluster that has its first state, or awaits none. It never becomes false again. */
  #isPresent = false
  readonly #waiting: WaitingCalls
  /** The node belonged to no cluster when it started. */
  #isNew = false
  #timer: Timer
  /** Aborts this node's attempt to provide the first state. At most one attempt runs at a time. */
  #attempt: AbortController | undefined
  #retryAtMs = 0
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  /**
   * The revision of this node's last write of the progress key. It is reset if an attempt fails while the key has an
   * `origin`, because that restore may still take effect. The next attempt then writes the key again, and a restore is
   * refused once the key has changed.
   */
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

  get closeMs(): number {
    return this.#ports.closeMs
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
    if (this.#isPresent) return false
    const { clusterId, founding } = this.#ports.identity
    if (clusterId === '') return this.hasKeepingPlugin
    this.#isPresent = !awaitsState(founding) || this.#progress?.isDone === true
    return !this.#isPresent
  }

  /**
   * Whether the state is awaited, and no restore has taken effect yet. The revision shows that: a restore skips
   * `LATER_REVISIONS` (a billion) revisions, and a new cluster gets that far in no other way.
   */
  get awaitsRestore(): boolean {
    return this.isAwaited && this.#ports.log().machine.revision <= LATER_REVISIONS
  }

  get origin(): object | undefined {
    // Trust the progress key only if this cluster was founded to await a state. The command `recover` founds a new
    // cluster on existing data, which may still contain the key of the old cluster.
    const progress = awaitsState(this.#ports.identity.founding) ? this.#progress : undefined
    return progress?.isDone === true ? progress.origin : undefined
  }

  get foundedMs(): number | undefined {
    return this.#ports.identity.founding?.foundedAt
  }

  /**
   * How the cluster got its first state: `restored`, `empty` because no backup was found, or `requested` if none was
   * looked for. After an `empty` start, `#release` stores the cluster's id as `unaskedClusterId`, so that a restarted
   * node knows the answer before it has applied its log.
   */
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

  /** What the node waits for, as the text after "waits for". Undefined unless the state is awaited. */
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

  /** The warning for `status().unsafe` if the cluster has autopilot, but no backup would be restored after a loss. */
  get unsafe(): string[] {
    if (!this.#ports.hasAutopilot || this.keeper !== undefined) return []
    return [`plugins.backup: no backup is restored at founding: ${AT_STAKE}. ${REMEDY}`]
  }

  /**
   * Waits until the cluster has its first state.
   *
   * @throws `NOT_READY` - the state is still awaited at the deadline. `OVERLOADED`, `STOPPED`, `AbortError`.
   */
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

  /** What the node waits for first. That may be something other than the state, such as finding its cluster. */
  get #obstacle(): string | undefined {
    return this.#ports.log().status().waitsFor ?? this.waitsFor
  }

  #notReady(): ConcordError {
    return new ConcordError('NOT_READY', `this node serves no calls yet: it waits for ${this.#obstacle}`)
  }

  /** Polls until the first state is there. While this node is the leader, it starts the attempts to provide it. */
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

  /** One attempt of the leader: writes the progress key, lets the keeper restore, and marks the key as done. */
  async #provide(signal: AbortSignal): Promise<void> {
    const { space, log, logger } = this.#ports
    const entry = await space.getEntry<Progress>(KEY, { consistency: 'strong', signal })
    if (entry?.value.isDone === true) return
    if (entry === undefined || entry.revision !== this.#ownRevision)
      await this.#record(entry?.value ?? {}, entry?.revision ?? 0, signal)
    // The last write of the key is now this node's, so no restore of an earlier leader can still take effect.
    const { users, revision } = log().machine
    let origin: object | undefined
    // Only a restore takes a new cluster to such a revision. So an earlier attempt has already restored the state.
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

  /** Lets the keeper restore its state. Resolves with that state's origin, or undefined if the keeper gave none. */
  async #restoreBy(plugin: KeepingPlugin, signal: AbortSignal): Promise<object | undefined> {
    let restored: object | undefined
    await plugin.keeper.restore({
      signal,
      restore: async (state, options, origin) => {
        const revision = await this.#record({ ...(origin && { origin }) }, this.#ownRevision!, signal)
        // A restore first uploads the state in parts, as keys. Delete the parts that an interrupted restore has left,
        // because they would count against the memory quota for hours.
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

  /**
   * Writes the progress key, and resolves with its new revision.
   *
   * @throws `CONFLICT` - the key no longer has the revision `expected`.
   */
  async #record(progress: Progress, expected: number, signal: AbortSignal): Promise<number> {
    const { succeeded, revision } = await this.#ports.space.txn(
      { compare: [{ key: KEY, revision: expected }], success: [{ op: 'put', key: KEY, value: progress }] },
      { signal },
    )
    if (!succeeded) throw new ConcordError('CONFLICT', 'another leader has taken over the restore')
    return (this.#ownRevision = revision)
  }

  /**
   * Handles a failed attempt. Unless the attempt was aborted, it sets the time of the next one, and logs the problem if
   * that is new. If it can, it then writes the problem into the progress key, so that all members can say why they
   * wait. Never rejects.
   */
  async #failed(error: unknown, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#ports
    const progress = this.#progress
    const ownRevision = this.#ownRevision
    // A restore was begun, and may still take effect. Make the next attempt write the key again, to prevent that.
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
