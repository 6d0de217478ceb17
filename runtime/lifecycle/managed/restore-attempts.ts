/**
 * The leader's part in giving a new cluster its first state (first-state.ts). An attempt takes over the progress key,
 * lets a plugin's "keeper" restore the state, and marks the key as done. A failed attempt is repeated after a pause.
 *
 * Invariant: every write of the key, and the restore itself, succeeds only if the key is unchanged since this node last
 * read or wrote it. So each write cancels any restore that was begun before it, on this node or on a former leader.
 */
import { Backoff } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { LATER_REVISIONS, type Machine, STAGED_PREFIX, pluginSpace } from '../../../core/machine/index.ts'
import type { KeepingPlugin } from '../../../engine/plugin-host/restore/state-keeping.ts'
import type { FoundingCall, Log } from '../../../engine/plugin.ts'
import type { Clock } from '../../../engine/ports.ts'
import { FOUNDING_SPACE, PROGRESS_KEY, hashesOf, progressOf } from './progress-key.ts'
import type { Progress, ProgressPorts } from './progress-key.ts'

/** The pause after a failed attempt to restore. It doubles each time, since an attempt may download a whole backup. */
const FIRST_PAUSE_MS = 1000
const LONGEST_PAUSE_MS = 15_000
const MAX_REASON_LENGTH = 1000

/** The end of each warning that a cluster restores no backup. */
export const RISK_AND_REMEDY =
  'if all instances are lost with their disks, a new cluster starts empty. Give plugins.backup a destination outside the data directory, and leave its atFounding at "restore"'

/**
 * Whether a restore has taken effect in a new cluster, even if the progress key does not say so yet. A restore skips
 * `LATER_REVISIONS` (a billion) revisions, and a new cluster gets that far in no other way.
 */
export const isRestored = (machine: Machine): boolean => machine.revision > LATER_REVISIONS

async function* nothing(): AsyncGenerator<Uint8Array> {}

export type RestorePorts = ProgressPorts & { readonly clock: Clock; readonly logger: Log }

export class RestoreAttempts {
  readonly #ports: RestorePorts
  readonly #plugin: () => KeepingPlugin | undefined
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  /** Aborts the attempt that is running. There is at most one. */
  #running: AbortController | undefined
  #lastFailure: { readonly problem: string; readonly retryAtMs: number } | undefined
  /**
   * The revision of this node's last write of the progress key. While the key has that revision, this node holds it,
   * and no other leader's restore can take effect. Undefined if the next attempt has to take over the key in any case.
   */
  #ownRevision: number | undefined

  constructor(ports: RestorePorts, plugin: () => KeepingPlugin | undefined) {
    this.#ports = ports
    this.#plugin = plugin
  }

  startIfDue(): void {
    const isPausing = this.#lastFailure && this.#ports.clock.monotonicMs() < this.#lastFailure.retryAtMs
    if (this.#running !== undefined || isPausing === true) return
    this.#running = new AbortController()
    const { signal } = this.#running
    void this.#attempt(signal)
      .catch((error: unknown) => this.#handleFailure(error, signal))
      .finally(() => (this.#running = undefined))
  }

  /** `reason` is called only if an attempt is running. */
  abort(reason: () => Error): void {
    this.#running?.abort(reason())
  }

  async #attempt(signal: AbortSignal): Promise<void> {
    const { space, log } = this.#ports
    const entry = await space.getEntry<Progress>(PROGRESS_KEY, { consistency: 'strong', signal })
    if (entry?.value.isDone === true) return
    // Take over the key, so that no restore that was begun earlier can still take effect.
    if (entry === undefined) await this.#writeKey({}, signal, 0)
    else if (entry.revision !== this.#ownRevision) await this.#writeKey(entry.value, signal, entry.revision)
    const origin = isRestored(log().machine) ? entry?.value.origin : await this.#restore(signal)
    await this.#writeKey(this.#finalProgress(origin), signal)
  }

  /** Lets the keeper restore its state. Resolves with that state's origin, or with undefined if there is none. */
  async #restore(signal: AbortSignal): Promise<object | undefined> {
    const { log, logger } = this.#ports
    if (log().machine.users.count > 0) {
      logger.error('no backup is restored: a member with another config has accepted writes already')
      return undefined
    }
    const plugin = this.#plugin()
    if (plugin === undefined) {
      logger.warn(`this new cluster starts empty, since its leader restores no backup: ${RISK_AND_REMEDY}`)
      return undefined
    }
    let restoredOrigin: object | undefined
    const restore: FoundingCall['restore'] = async (state, options, origin) => {
      const revision = await this.#writeKey(origin ? { origin } : {}, signal)
      // A restore first uploads the state in parts, as keys. Delete the parts that an interrupted restore has left,
      // because they would count against the memory quota for hours.
      const partKeys = Array.from(plugin.space.local.scan({ prefix: STAGED_PREFIX }), ({ key }) => key)
      for (const key of partKeys) await plugin.space.delete(key, { signal })
      const guard = { space: pluginSpace(log().machine, FOUNDING_SPACE)!.id, key: PROGRESS_KEY, revision }
      const result = await plugin.restore(state, { ...options, signal }, guard)
      restoredOrigin = origin
      return result
    }
    await plugin.keeper.restore({ signal, restore })
    // An empty cluster needs a restore too, because that is what takes its first revision from the clock.
    if (!isRestored(log().machine))
      await restore(nothing(), { prefix: undefined, clusterTime: 0, elapsedMs: 0 })
    return restoredOrigin
  }

  #finalProgress(origin: object | undefined): Progress {
    if (origin) return { isDone: true, origin, hashes: hashesOf(this.#ports.log().machine) }
    const plugin = this.#plugin()
    const hasLookedForBackup = plugin !== undefined && plugin.keeper.startsEmpty !== true
    return hasLookedForBackup ? { isDone: true, foundNone: true } : { isDone: true }
  }

  /**
   * Writes the progress key, and resolves with its new revision.
   *
   * @param expected the revision that the key must have. 0 means that it is missing.
   * @throws `CONFLICT` - the key has another revision. `INVALID_ARGUMENT` - there is no `#ownRevision`, which happens
   *   only if a keeper calls `restore` after its attempt has failed.
   */
  async #writeKey(value: Progress, signal: AbortSignal, expected = this.#ownRevision!): Promise<number> {
    const key = PROGRESS_KEY
    const { succeeded, revision } = await this.#ports.space.txn(
      { compare: [{ key, revision: expected }], success: [{ op: 'put', key, value }] },
      { signal },
    )
    if (!succeeded) throw new ConcordError('CONFLICT', 'another leader has taken over the restore')
    this.#ownRevision = revision
    return revision
  }

  /** Unless the attempt was aborted, tells all members why they wait. Never rejects. */
  async #handleFailure(error: unknown, signal: AbortSignal): Promise<void> {
    const progress = progressOf(this.#ports)
    const heldRevision = this.#ownRevision
    // A restore was begun, and may still take effect. Make the next attempt take over the key again, to cancel it.
    if (progress?.origin !== undefined) this.#ownRevision = undefined
    if (signal.aborted) return

    const problem = messageOf(error).slice(0, MAX_REASON_LENGTH)
    this.#pauseAfter(problem)
    if (heldRevision === undefined || progress === undefined) return
    if (progress.isDone === true || progress.problem === problem) return
    await this.#writeKey({ ...progress, problem }, signal, heldRevision).catch(() => undefined)
  }

  /** Sets the time of the next attempt, and logs the problem if it is new. */
  #pauseAfter(problem: string): void {
    const { clock, logger } = this.#ports
    const isNew = problem !== this.#lastFailure?.problem
    this.#lastFailure = { problem, retryAtMs: clock.monotonicMs() + this.#pauses.next() }
    if (isNew)
      logger.error(`this new cluster serves no calls until its newest backup is restored: ${problem}`)
  }
}
