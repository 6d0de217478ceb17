/** A process whose only job is to run a shared node: `concord start`. */
import type { Closed } from '../../core/api/types.ts'
import { CONTROL } from '../../engine/calls/internal.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { restartReasonOf, restartReasons } from '../config/storage.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import type { OpenNode } from '../lifecycle/embedded-node.ts'
import { systemPorts } from '../system/system-ports.ts'
import { Participant } from './participant.ts'

/** What `concord start` uses of its node. */
export type DedicatedNode = Pick<OpenNode, 'close' | 'closed' | 'on' | 'plugin' | typeof CONTROL>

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
): Promise<DedicatedNode | undefined> {
  const participant = new Participant(config, { ...systemPorts, act, isDedicated: true, ownsEventLoop: true })
  const owned = Promise.withResolvers<OpenNode | undefined>()
  participant.onOwner(owned.resolve)
  const close = (): Promise<void> => participant.close().then(() => owned.resolve(undefined))
  await participant.join().catch(async (error: unknown) => {
    await close()
    throw error
  })
  if (participant.node === undefined) onStandby({ close })
  const node = await owned.promise
  if (node !== undefined && restartReasons(config).length > 0)
    return acrossRestarts(participant, node, config)
  // When the node ends, so does this process: it must not take over again.
  await participant.client.close()
  return node
}

/** The nodes that this process runs one after the other, until one of them ends for good. */
function acrossRestarts(participant: Participant, first: OpenNode, config: ResolvedConfig): DedicatedNode {
  const closed = Promise.withResolvers<Closed>()
  const listeners = new Set<(node: OpenNode) => void>()
  let current = first
  const end = async (why: Closed): Promise<void> => {
    await participant.close()
    closed.resolve(why)
  }
  const follow = (node: OpenNode): void => {
    current = node
    for (const listenTo of listeners) listenTo(node)
    void node.closed.then((why) => (restartReasonOf(config, why.error) === undefined ? end(why) : undefined))
  }
  follow(first)
  participant.onOwner(follow)
  return {
    closed: closed.promise,
    close: async () => {
      participant.withdraw()
      await current.close()
      const why = await current.closed
      await end(restartReasonOf(config, why.error) === undefined ? why : { reason: 'closed' })
    },
    plugin: (ref) => current.plugin(ref),
    on(event, fn) {
      let remove = current.on(event, fn)
      const listenTo = (node: OpenNode): void => void (remove = node.on(event, fn))
      listeners.add(listenTo)
      return () => {
        listeners.delete(listenTo)
        remove()
      }
    },
    get [CONTROL]() {
      return current[CONTROL]
    },
  }
}
