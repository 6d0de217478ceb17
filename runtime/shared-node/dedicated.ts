/**
 * Opens the node for `concord start` if the config has the option `shared`.
 *
 * With that option, several processes use one data directory. One of them, the owner, runs the node, and the others
 * connect to it and stand by to take over. A `Participant` plays this part for one process. The process of
 * `concord start` is "dedicated": its only job is to run the node. So if another process is the owner, it waits to take
 * over. And when its own node ends, it ends too, instead of going on as a client.
 *
 * The process stays only if its node is restarted. With some configs, a node that fails for certain reasons
 * (`restartReasons`) is replaced by a new node. For example, a node that was removed from its cluster may start again
 * to rejoin it. `acrossRestarts` makes such a series of nodes look like one node.
 */
import type { Closed } from '../../core/api/status.ts'
import { CONTROL } from '../../engine/calls/store/internal.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { restartReasonOf, restartReasons } from '../config/storage.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import type { OpenNode } from '../lifecycle/embedded-node.ts'
import { systemPorts } from '../system/system-ports.ts'
import { Participant } from './participant.ts'

/** The part of a node that `concord start` uses. `CONTROL` is the key of the node's internal interface. */
export type DedicatedNode = Pick<OpenNode, 'close' | 'closed' | 'on' | 'plugin' | typeof CONTROL>

/**
 * Opens the node. If another process runs it, this waits until this process has taken over. When an owner closes, it
 * picks the process that takes over. It prefers a dedicated process, unless another has more plugins, or has plugins
 * that the data needs and the dedicated process lacks.
 *
 * @param act the options that apply only to this start of the node.
 * @param onStandby called if this process has to wait. Its argument has a `close` that gives up waiting.
 * @returns undefined if the caller has given up.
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
  if (participant.owned === undefined) onStandby({ close })
  const node = await owned.promise
  if (node !== undefined && restartReasons(config).length > 0)
    return acrossRestarts(participant, node, config)
  // Close the participant's connection to the node. Otherwise the participant would try to take over again when the
  // node ends, but this process should end then.
  await participant.client.close()
  return node
}

/**
 * Returns one object for the nodes that this process runs one after the other. It forwards calls to the current node,
 * and adds the event listeners to each new node. Its `closed` resolves when a node ends for a reason that causes no
 * restart, or after `close`.
 */
function acrossRestarts(participant: Participant, first: OpenNode, config: ResolvedConfig): DedicatedNode {
  const closed = Promise.withResolvers<Closed>()
  /** One function for each event listener, which adds that listener to a new node. */
  const listeners = new Set<(node: OpenNode) => void>()
  let current = first
  const end = async (closure: Closed): Promise<void> => {
    await participant.close()
    closed.resolve(closure)
  }
  /** Makes `node` the current node. If it fails for a restart reason, the participant opens the next one. */
  const follow = (node: OpenNode): void => {
    current = node
    for (const listenTo of listeners) listenTo(node)
    void node.closed.then((closure) =>
      restartReasonOf(config, closure.error) === undefined ? end(closure) : undefined,
    )
  }
  follow(first)
  participant.onOwner(follow)
  return {
    closed: closed.promise,
    close: async () => {
      // First stop the participant from taking over, or it would open another node when this one closes.
      participant.withdraw()
      await current.close()
      const closure = await current.closed
      // The node may have failed already, and been waiting for its restart. Report that as a normal close.
      await end(restartReasonOf(config, closure.error) === undefined ? closure : { reason: 'closed' })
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
