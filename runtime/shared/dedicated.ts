/** A process whose only job is to run a shared node: `concord start`. */
import type { ResolvedConfig } from '../config/index.ts'
import type { StartAct } from '../open/accept-loss.ts'
import type { OpenNode } from '../open/embedded-node.ts'
import { systemPorts } from '../system/system-ports.ts'
import { Participant } from './participant.ts'

/**
 * Opens the node. If another process runs it, waits until that one ends, and is its first choice as a successor.
 *
 * @param onStandby called if it has to wait, with a way to give up.
 * @returns undefined if it has given up.
 */
export async function openDedicated(
  config: ResolvedConfig,
  act: StartAct,
  onStandby: (standby: { close(): Promise<void> }) => void,
): Promise<OpenNode | undefined> {
  const participant = new Participant(config, { ...systemPorts, act, isDedicated: true })
  const owned = Promise.withResolvers<OpenNode | undefined>()
  participant.onOwner(owned.resolve)
  const close = (): Promise<void> => participant.close().then(() => owned.resolve(undefined))
  await participant.join().catch(async (error: unknown) => {
    await close()
    throw error
  })
  if (participant.node === undefined) onStandby({ close })
  const node = await owned.promise
  // When the node ends, so does this process: it must not take over again.
  await participant.client.close()
  return node
}
