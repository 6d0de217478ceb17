/**
 * Reads the whole replicated state as bytes, and restores it, for backups. The bytes are the frames of a snapshot. A restore
 * writes them in parts to the plugin's own space, through the log like any write; then one command replaces the keys by them
 * (core/machine/restore/restore.ts).
 */
import { retry } from '../../base/retry.ts'
import { AbortError, ConcordError, refusedAs } from '../../errors.ts'
import type { Hooks } from '../../hooks/hooks.ts'
import {
  CONTINUED_REVISIONS_VERSION,
  FACTS,
  isPluginSpace,
  LATER_REVISIONS,
  type Machine,
  RESTORED_OBSERVERS_VERSION,
  RESTORE_VERSION,
  type RestoreDone,
  type RestorePlan,
  type RightsRevision,
  STAGED_PREFIX,
  Trial,
  USERS,
  encodeRestore,
  snapshotSource,
  MAX_REVISION,
} from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Deadline, Clock } from '../../ports.ts'
import type { Admitted } from '../../store/admission.ts'
import { inSteps } from '../../store/write/dry-run.ts'
import { compactHistory } from '../state/compact-history.ts'
import { RESTORED_SPACE, type TransientFlags, transientPlugins } from '../state/transient-spaces.ts'
import type { StateKeeping } from './state-keeping.ts'
import { leftOutOf, SavedSlices, checkSliceVersions } from './saved-slices.ts'
import { withinQuota } from './restore-size.ts'
import { RestoredSlices } from './restored-slices.ts'
import { withCheckedValues } from './restored-values.ts'
import { PART_OVERHEAD_BYTES, Stager, mayPass } from './stager.ts'
import type { PluginSpace } from '../context-types.ts'
import type {
  CheckOptions,
  CompactedHistory,
  CompactHistoryOptions,
  LeftOut,
  ReadStateOptions,
  RestoreOptions,
  RestoreResult,
  StateKeeper,
  StateReading,
  WholeState,
} from './whole-state-types.ts'

const CHUNK_BYTES = 64 * 1024
const PART_BYTES = 256 * 1024
const CONFIRM_MS = 10_000
/** Time for all members to report what they support: one may just be starting. */
const MEMBERS_MS = 10_000
const COMMIT_MS = 600_000
const DEFAULT_LIMIT_BYTES = 256 * 1024 * 1024

/** What the node provides. All but `clock` is usable once it runs. */
export interface StatePorts {
  readonly clock: Clock
  /** The plugin's own. */
  readonly space: PluginSpace
  /** Throws `NOT_READY` until the node runs. */
  readonly log: () => ReplicatedLog
  readonly hooks: () => Hooks
  readonly nextId: () => string
  readonly clusterId: () => string | undefined
  readonly clusterName?: string | undefined
  readonly plugins?: TransientFlags
  /** With the plugin's space and the log as they are before the first state, for which `space` and `log` wait. */
  readonly first?: (Pick<StatePorts, 'space' | 'log'> & { readonly state: StateKeeping }) | undefined
  /**
   * Checks by a linearizable read whether the token has the permission `admin`.
   *
   * @throws `UNAUTHORIZED`, `FORBIDDEN`
   */
  readonly admit: (operation: string, token: string) => Promise<Admitted>
}

/** What a restore does with the spaces of plugins. */
interface RestoredSpaces {
  /** The spaces whose keys come from the state. */
  readonly spaces: Record<string, number>
  /** The value for `RestorePlan.spaces`: `spaces`, and the spaces that are emptied. */
  readonly replaced: Record<string, number>
  /** The transient spaces for which the state has keys. */
  readonly ignored: readonly LeftOut[]
}

export class StateOfCluster implements WholeState {
  readonly #plugin: string
  readonly #ports: StatePorts

  constructor(plugin: string, ports: StatePorts) {
    this.#plugin = plugin
    this.#ports = ports
  }

  keepWith(keeper: StateKeeper): boolean {
    if (this.#ports.first === undefined) return false
    const { state, space, log } = this.#ports.first
    const early = new StateOfCluster(this.#plugin, { ...this.#ports, space, log })
    return state.keepWith({ keeper, space, restore: (...call) => early.#restore(...call) })
  }

  get closeMs(): number {
    return this.#ports.first?.state.closeMs ?? 0
  }

  get origin(): object | undefined {
    return this.#ports.first?.state.origin
  }

  get foundedMs(): number | undefined {
    return this.#ports.first?.state.foundedMs
  }

  get beganAs(): WholeState['beganAs'] {
    return this.#ports.first?.state.beganAs
  }

  get clusterName(): string | undefined {
    return this.#ports.clusterName
  }

  get #transient(): string[] {
    return transientPlugins(this.#ports.log().machine, this.#ports.plugins)
  }

  #spacesToRestore(saved: CheckOptions['spaces'] = {}, prefix: string | undefined): RestoredSpaces {
    const transient = this.#transient
    const spaces = restorable(Object.entries(saved).filter(([name]) => !transient.includes(name)))
    // This plugin's own space is not emptied, because it holds the staged parts.
    const emptied =
      prefix === '' ? [...transient.filter((name) => name !== this.#plugin), RESTORED_SPACE] : []
    const message = 'its keys are not restored: the plugin of that name is transient in this cluster'
    return {
      spaces,
      replaced: { ...spaces, ...Object.fromEntries(emptied.map((name, at) => [name, -1 - at])) },
      ignored: transient.filter((name) => Object.hasOwn(saved, name)).map((plugin) => ({ plugin, message })),
    }
  }

  hash({ leaveOut = [] }: Pick<ReadStateOptions, 'leaveOut'> = {}): string | undefined {
    const { machine } = this.#ports.log()
    if (this.#ports.first?.state.isAwaited === true) return undefined
    return hashOf(machine, spacesToRead(machine, [...leaveOut, ...this.#transient]).wanted)
  }

  async read({ leaveOut = [], limitBytes, signal }: ReadStateOptions = {}): Promise<StateReading> {
    const log = this.#ports.log()
    await log.readPoint('leader', 0, { deadlineMs: log.nowMs() + CONFIRM_MS, signal })
    const { machine } = log
    const { spaces, wanted } = spacesToRead(machine, [...leaveOut, ...this.#transient])
    const source = snapshotSource(machine, limitBytes ?? DEFAULT_LIMIT_BYTES, wanted)
    const { revision, clusterTime, wallTime } = source
    return {
      cluster: this.#ports.clusterId(),
      applyVersion: machine.settings.applyVersion,
      revision,
      skipsSinceMs: log.skipsSinceMs,
      clusterTime,
      wallTime,
      spaces,
      keys: machine.users.count,
      hash: hashOf(machine, wanted),
      isUnchanged: this.#ports.first?.state.isUnchanged(Object.keys(spaces)) === true,
      get share() {
        return source.share
      },
      async *[Symbol.asyncIterator]() {
        try {
          for (let chunk = source.next(CHUNK_BYTES); chunk !== undefined; chunk = source.next(CHUNK_BYTES)) {
            if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
            if (chunk.length > 0) yield chunk
            await log.pause()
          }
        } finally {
          source.close()
        }
      },
      close: () => source.close(),
    }
  }

  async check(
    state: AsyncIterable<Uint8Array>,
    options: CheckOptions,
  ): Promise<Pick<RestoreResult, 'leftOut'>> {
    const log = this.#ports.log()
    const { machine } = log
    const { prefix = '' } = options
    const { spaces, ignored } = this.#spacesToRestore(options.spaces, prefix)
    revisionToContinue(options, machine, this.#ports)
    const saved = new SavedSlices(machine)
    for await (const chunk of withinQuota(state, log, this.#ports.hooks().records.kinds, {
      prefix,
      spaces,
      transient: this.#transient,
    }))
      saved.see(chunk)
    checkSliceVersions(saved, machine, spaces)
    return { leftOut: [...ignored, ...leftOutOf(saved, machine, { spaces, prefix })] }
  }

  restore(state: AsyncIterable<Uint8Array>, options: RestoreOptions): Promise<RestoreResult> {
    return this.#restore(state, options)
  }

  /** @param fence see `KeepingPlugin.restore`. */
  async #restore(
    state: AsyncIterable<Uint8Array>,
    options: RestoreOptions,
    fence?: RightsRevision,
  ): Promise<RestoreResult> {
    const { prefix, clusterTime, elapsedMs, signal, progress } = options
    const { spaces, replaced, ignored } = this.#spacesToRestore(options.spaces, prefix)
    const { clock, space, nextId } = this.#ports
    const partTimeoutMs = options.timeoutMs ?? COMMIT_MS
    const log = this.#ports.log()
    const revision = revisionToContinue(options, log.machine, this.#ports)
    const applyVersion = Math.max(
      revision === undefined ? RESTORE_VERSION : CONTINUED_REVISIONS_VERSION,
      options.applyVersion ?? 0,
    )
    await this.#askAllMembers(signal, (deadline) => log.confirmApplyVersion(applyVersion, deadline))
    if (options.isDryRun === true) return this.#dryRun(state, options, revision)
    const staged = `${STAGED_PREFIX}${nextId()}/`
    const partBytes = partBytesOf(log.machine)
    const stager = new Stager(space, staged, { clock, partBytes, timeoutMs: partTimeoutMs, signal })
    const slices = new RestoredSlices(log, spaces, (ask) => this.#askAllMembers(signal, ask), prefix)
    try {
      const isFirst = fence !== undefined
      for await (const chunk of slices.checked(this.#accepted(state, { prefix, spaces, stager }, isFirst))) {
        await stager.add(chunk)
        progress?.(stager.bytes)
      }
      const parts = await stager.end()
      await slices.activate()
      const { observers, leftOut } = slices
      const needed =
        observers.length === 0 ? applyVersion : Math.max(applyVersion, RESTORED_OBSERVERS_VERSION)
      // From here on nodes that lack this apply version cannot take part in the cluster, so this comes last.
      await this.#askAllMembers(signal, (deadline) => log.raiseApplyVersion(needed, deadline))
      const plan = {
        staged,
        parts,
        prefix,
        spaces: replaced,
        clusterTime,
        elapsedMs,
        ...(observers.length > 0 && { observers }),
      }
      const done = await this.#commit(revision === undefined ? plan : { ...plan, revision }, options, fence)
      return { ...done, leftOut: [...ignored, ...leftOut] }
    } catch (error) {
      // A restore whose outcome is unknown may still be applied, and then takes the parts itself.
      if (!(error instanceof UnknownOutcome)) await stager.discard().catch(() => undefined) // otherwise they expire
      throw error instanceof UnknownOutcome ? error.cause : error
    }
  }

  async compactHistory(options: CompactHistoryOptions = {}): Promise<CompactedHistory> {
    const { clock, log, admit } = this.#ports
    const { token } = options
    const admitCaller = (): Promise<Admitted> | undefined =>
      token === undefined ? undefined : admit('compactHistory', token)
    return compactHistory({ clock, log: log(), admit: admitCaller }, options)
  }

  /** Passes the chunks on, as long as this node can take their keys. */
  #accepted(
    state: AsyncIterable<Uint8Array>,
    scope: CheckOptions & { readonly stager?: Stager },
    isFirst = false,
  ): AsyncIterable<Uint8Array> {
    const log = this.#ports.log()
    const hooks = this.#ports.hooks()
    return withCheckedValues(
      withinQuota(state, log, hooks.records.kinds, { ...scope, transient: this.#transient }, isFirst),
      log,
      hooks,
      scope.prefix,
    )
  }

  async #dryRun(
    state: AsyncIterable<Uint8Array>,
    { prefix, spaces: saved, clusterTime, elapsedMs, actor, signal }: RestoreOptions,
    revision: number | undefined,
  ): Promise<RestoreResult> {
    const log = this.#ports.log()
    const { spaces, replaced, ignored } = this.#spacesToRestore(saved, prefix)
    const slices = new RestoredSlices(log, spaces, (ask) => this.#askAllMembers(signal, ask), prefix)
    const trial = await inSteps(log, Trial.of(log.machine, replaced))
    for await (const chunk of slices.checked(this.#accepted(state, { prefix, spaces }))) {
      if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
      trial.stage(this.#plugin, chunk)
    }
    const { observers, leftOut } = slices
    const plan = {
      prefix,
      spaces,
      clusterTime,
      elapsedMs,
      observers,
      ...(revision !== undefined && { revision }),
    }
    const result = await inSteps(log, trial.restore(this.#plugin, actor, plan))
    if ('refused' in result) throw refusedAs(result.refused, result.details)
    return { ...result, leftOut: [...ignored, ...leftOut] }
  }

  /**
   * Sends a request that all members have to accept. Retries, because a member that does not respond may just be
   * starting.
   */
  #askAllMembers(signal: AbortSignal | undefined, ask: (deadline: Deadline) => Promise<void>): Promise<void> {
    const { clock } = this.#ports
    const deadline = { deadlineMs: clock.monotonicMs() + MEMBERS_MS, signal }
    return retry(clock, deadline, () => ask(deadline))
  }

  /** Proposes the restore, with the rights of its caller as they are now: they may have been revoked since the call began. */
  #commit(
    plan: RestorePlan,
    { token, actor, signal, timeoutMs = COMMIT_MS }: RestoreOptions,
    fence: RightsRevision | undefined,
  ): Promise<RestoreDone> {
    const { clock, admit } = this.#ports
    const log = this.#ports.log()
    const deadline = { deadlineMs: clock.monotonicMs() + timeoutMs, signal }
    const attempt = async (): Promise<RestoreDone> => {
      const admitted = token === undefined ? undefined : await admit(`${this.#plugin}.restore`, token)
      // A plugin that has staged no part may have no space.
      const space = log.machine.spaceIds.get(this.#plugin) ?? USERS
      const header = { space, actor: actor ?? admitted?.request.actor, rights: fence ?? admitted?.rights }
      try {
        return await log.propose<RestoreDone>((writer) => encodeRestore(writer, header, plan), deadline)
      } catch (error) {
        throw isUnknown(error) ? new UnknownOutcome(error) : error
      }
    }
    const shouldRetry = (error: unknown): boolean =>
      mayPass(error) || (fence === undefined && ConcordError.is(error) && error.code === 'RIGHTS_CHANGED')
    return retry(clock, deadline, attempt, shouldRetry)
  }
}

/**
 * A restore must not bring a compacted history back. Backups of earlier versions have its space like any other.
 * COMPAT(data, a02cb9ec)
 */
const restorable = (spaces: readonly (readonly [name: string, id: number])[]): Record<string, number> =>
  Object.fromEntries(spaces.filter(([name]) => isPluginSpace(name)))

/** Selects the spaces of a saved state. `spaces` has the plugins' spaces by name, and `wanted` the ids of all spaces to read. */
function spacesToRead(
  machine: Machine,
  leaveOut: readonly string[],
): { readonly spaces: Record<string, number>; readonly wanted: number[] } {
  const spaces = restorable([...machine.spaceIds].filter(([name]) => !leaveOut.includes(name)))
  return { spaces, wanted: [USERS, FACTS, ...Object.values(spaces)] }
}

const hashOf = ({ spaces }: Machine, ids: readonly number[]): string =>
  ids
    .toSorted((a, b) => a - b)
    .map((id) => `${spaces.get(id)?.hashA}.${spaces.get(id)?.hashB}`)
    .join()

/** Wraps the error of a restore that may still be applied. */
class UnknownOutcome extends Error {
  constructor(cause: unknown) {
    super('the outcome of the restore is unknown', { cause })
  }
}

const isUnknown = (error: unknown): boolean =>
  (ConcordError.is(error) || error instanceof AbortError) && error.outcome === 'unknown'

const partBytesOf = ({ settings }: Machine): number =>
  Math.min(PART_BYTES, settings.valueBytes - PART_OVERHEAD_BYTES)

/** See `ReplicatedLog.skipsSinceMs`. */
const SKIPPED_PER_MS = 1000
const MAX_SAVED_REVISION = MAX_REVISION - LATER_REVISIONS

/**
 * The revision at which to continue after a restore, so that fencing tokens of the source cluster stay lower than new
 * ones. Undefined: the revisions of this cluster are higher already.
 *
 * @throws `INVALID_ARGUMENT` - no cluster can have reached this revision: too few would remain.
 */
function revisionToContinue(
  { cluster, revision, skipsSinceMs }: CheckOptions,
  machine: Pick<Machine, 'revision'>,
  { clusterId, clock }: Pick<StatePorts, 'clusterId' | 'clock'>,
): number | undefined {
  if (revision === undefined || (cluster !== undefined && cluster === clusterId())) return undefined
  // A state that does not name its cluster is most likely from this one, unless its revision is higher.
  if (cluster === undefined && revision <= machine.revision) return undefined
  if (revision > MAX_SAVED_REVISION) {
    const text = `revision: found ${revision}, expected at most ${MAX_SAVED_REVISION}: no cluster can have reached this revision`
    throw new ConcordError('INVALID_ARGUMENT', text, {
      details: { field: 'revision', most: MAX_SAVED_REVISION },
    })
  }
  const after = revisionAfter(revision, skipsSinceMs, clock)
  return after > machine.revision ? after : undefined
}

/** Returns a revision above any that another cluster can have used since it was at `revision`. See `CheckOptions`. */
export function revisionAfter(revision: number, skipsSinceMs: number | undefined, clock: Clock): number {
  const skippedMs = skipsSinceMs === undefined ? 0 : Math.max(0, Math.ceil(clock.wallMs() - skipsSinceMs))
  return revision + LATER_REVISIONS + skippedMs * SKIPPED_PER_MS
}
