/** What the code that reads and writes one plugin's space (its own set of keys) works with. */
import { isUnused } from '../../../core/machine/index.ts'
import type { CallRules } from '../../calls/options/call-options.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { OwnWrites } from './own-writes.ts'
import type { SpaceReads } from './space-reads.ts'

/** What a `PluginState` needs from the host, the part of Concord that loads and runs the plugins. */
interface StateHost {
  /** Whether the plugin declares that its data may be dropped, as a cache does. */
  readonly isTransient: boolean | undefined
  /** The node's data directory, for the shell commands that error messages suggest. */
  readonly dataDir: string | undefined
  /**
   * True from the moment when the `onReady` functions of all plugins have run, until the closing node tells the plugins
   * to finish their work.
   */
  isServing(): boolean
}

/** Shared by the plugin's own `PluginState` and the views that it creates for calls of operations. */
export interface SpaceParts {
  readonly plugin: string
  /** Throws `NOT_READY` until the node runs. */
  readonly log: () => ReplicatedLog
  readonly rules: CallRules
  /** The version of the slice that commands use by default. Undefined if the plugin has no slice. */
  readonly sliceVersion?: number | undefined
  /** Undefined for a state that Concord uses itself, and does not pass to a plugin. */
  readonly host?: StateHost
  readonly reads: SpaceReads
  readonly ownWrites: OwnWrites
}

/**
 * Returns the id of the plugin's space if the slice can take a command of this version, and undefined if the slice must
 * first be registered in the replicated state. `version` is undefined for a plugin that has no slice.
 */
export function spaceOfActiveSlice({ log, reads }: SpaceParts, version?: number): number | undefined {
  const { machine } = log()
  const space = reads.keyspace()
  if (space === undefined || version === undefined) return undefined
  const active = machine.active.get(space.id)
  if (active === undefined || active.version < version) return undefined
  // An unused slice was activated only by its settings, so a member may still lack its code.
  return isUnused(machine, active) ? undefined : space.id
}
