/** Parties that share a node within the process of a test. Each has its own connection and candidacy, as a process has. */
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import type { Config, Shared } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { Handles } from '../../../runtime/shared-node/open-shared.ts'
import { Participant } from '../../../runtime/shared-node/participant.ts'

/**
 * Like `open({ shared: true })` in another process.
 *
 * @param successorMs by default so long that the appointed successor wins on a slow machine, too.
 */
export async function openParty(config: Config, successorMs = 60_000): Promise<Shared> {
  const resolved = await resolveConfig({ ...config, shared: true }, { builtins })
  return new Handles(new Participant(resolved, { ...systemPorts, act: {}, successorMs }), builtins).open(
    resolved,
  )
}
