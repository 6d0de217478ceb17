/**
 * The spaces of plugins with `isTransient`. Their keys outlive the plugin, so an empty space `$transient/NAME` records the flag
 * in the state, for nodes on which the plugin is off.
 */
import { type Machine, USERS, encodeSpace } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Deadline } from '../../ports.ts'

/** The plugins that are on, by name. */
export type TransientFlags = Readonly<Record<string, { readonly isTransient?: boolean | undefined }>>

/** An empty space that a restore of all keys creates. */
export const RESTORED_SPACE = '$restored'

export const flagSpaceOf = (plugin: string): string => `$transient/${plugin}`

/** Proposes the flag unless the state has it. Not awaited, so writes keep their order; after a failure the next write repeats it. */
export function recordTransient(log: ReplicatedLog, plugin: string, { deadlineMs }: Deadline): void {
  const name = flagSpaceOf(plugin)
  if (log.machine.spaceIds.has(name)) return
  log.propose((writer) => encodeSpace(writer, { space: USERS }, name), { deadlineMs }).catch(() => undefined)
}

/** The names of the transient plugins. For one that is on, its definition decides: it may have taken the name of another. */
export const transientPlugins = ({ spaceIds }: Machine, on: TransientFlags = {}): string[] => [
  ...Object.keys(on).filter((name) => on[name]!.isTransient === true),
  ...[...spaceIds.keys()].filter((name) => !Object.hasOwn(on, name) && spaceIds.has(flagSpaceOf(name))),
]
