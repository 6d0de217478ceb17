/**
 * The spaces of plugins with `isTransient`. Their keys outlive the plugin, so an empty space `$transient/NAME` records the flag
 * in the state, for nodes on which the plugin is off.
 */
import { type Machine, USERS, encodeSpace } from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Deadline } from '../../ports.ts'

/** The plugins that are on, by name. */
export type TransientFlags = Readonly<Record<string, { readonly isTransient?: boolean | undefined }>>

/** An empty space that a restore of all keys creates. */
export const RESTORED_SPACE = '$restored'

export const flagSpaceOf = (plugin: string): string => `$transient/${plugin}`

/**
 * Proposes the flag unless the state has it. The proposal is not awaited, so that writes keep their order. If it fails, the
 * next write repeats it.
 */
export function recordTransient(log: ReplicatedLog, plugin: string, { deadlineMs }: Deadline): void {
  const name = flagSpaceOf(plugin)
  if (log.machine.spaceIds.has(name)) return
  log.propose((writer) => encodeSpace(writer, { space: USERS }, name), { deadlineMs }).catch(() => undefined)
}

/**
 * The names of the transient plugins. If a plugin is on, its definition overrides the stored flag, because it may have taken
 * the name of another plugin.
 */
export const transientPlugins = ({ spaceIds }: Machine, on: TransientFlags = {}): string[] => [
  ...Object.keys(on).filter((name) => on[name]!.isTransient === true),
  ...[...spaceIds.keys()].filter((name) => !Object.hasOwn(on, name) && spaceIds.has(flagSpaceOf(name))),
]
