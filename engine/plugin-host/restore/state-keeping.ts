/** What `ctx.state` needs of the code that gives a new cluster its first state (runtime/lifecycle/managed/first-state.ts). */
import type { PermissionsRevision } from '../../../core/machine/index.ts'
import type { PluginSpace } from '../context-types.ts'
import type { RestoreOptions, RestoreResult, StateKeeper, WholeState } from './whole-state-types.ts'

/**
 * The keeper, which stores the state outside the cluster so that it survives the loss of all members, and what it needs of its
 * plugin. Neither waits for the first state.
 */
export interface KeepingPlugin {
  readonly keeper: StateKeeper
  readonly space: PluginSpace
  /** @param fence the restore is refused with `RIGHTS_CHANGED` once this key has another revision. */
  restore(
    state: AsyncIterable<Uint8Array>,
    options: RestoreOptions,
    fence: PermissionsRevision,
  ): Promise<RestoreResult>
}

export interface StateKeeping {
  /** See `WholeState.keepWith`. */
  keepWith(plugin: KeepingPlugin): boolean
  /** Whether this node still waits for a state that callers may see. */
  readonly isAwaited: boolean
  /** See `WholeState.closeMs`. */
  readonly closeMs: number
  /** See `WholeState.origin`. */
  readonly origin: object | undefined
  /** See `WholeState.foundedMs`. */
  readonly foundedMs: number | undefined
  readonly beganAs: WholeState['beganAs']
  /** Whether the keys of the users and of these plugins are as the restore at founding has left them. */
  isUnchanged(plugins: readonly string[]): boolean
}
