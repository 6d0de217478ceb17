/**
 * A plugin's "slice" is code that every node runs to apply the plugin's commands. Before it can take a command, it must
 * be registered, which makes it part of the replicated state. This file tells whether that has happened, and does it.
 */
import { retireCommand } from '../../../core/base/hints.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type SpaceDone, USERS, encodeSliceRegister, isUnused } from '../../../core/machine/index.ts'
import type { Call } from '../../calls/call-options.ts'
import type { SpaceWriter } from './space-writers.ts'
import type { SpaceParts } from './space.ts'

/**
 * Returns the id of the plugin's space if the slice can take a command of this version, and undefined if the slice must
 * be registered first. `version` is undefined for a plugin that has no slice.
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

/**
 * Asks the members whether they have this version of the slice, and then activates it, unless that has happened
 * meanwhile. Resolves with the id of the plugin's space.
 */
export async function registerSlice(writer: SpaceWriter, version: number, call: Call): Promise<number> {
  const { plugin, log } = writer.parts
  await writer.askMembers(log().confirmSlice(plugin, version, call))
  const activeSpace = spaceOfActiveSlice(writer.parts, version)
  if (activeSpace !== undefined) return activeSpace
  const done = await writer.propose<SpaceDone>(call, undefined, (bytes, origin) =>
    encodeSliceRegister(bytes, { space: USERS, ...origin }, plugin, version),
  )
  return done.space
}

/**
 * Gives a `SLICE_MISSING` error a message that says what to do, and returns other errors unchanged. The slice was
 * active when the command was proposed, so it must have been retired (taken out of the replicated state) since. The
 * error is retryable, because a retry registers the slice again.
 */
export function explainIfRetired({ plugin, host }: SpaceParts, error: unknown): unknown {
  if (!ConcordError.is(error) || error.code !== 'SLICE_MISSING') return error
  return new ConcordError(
    'SLICE_MISSING',
    `plugin "${plugin}": its slice was retired before the command could be applied; nothing was applied. ` +
      `Call again to bring the slice back. To remove it for good, run "${retireCommand(plugin, host?.dataDir)}" and turn it off: plugins: { '${plugin}': false }`,
    { retryable: true, details: { ...error.details, plugin }, cause: error },
  )
}
