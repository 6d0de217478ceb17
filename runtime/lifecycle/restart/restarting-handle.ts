/**
 * Keeps the application's `db` usable when the node behind it fails and is replaced. A node is one running instance of
 * the store. Some failures are cured by opening a new node in the same thread: PostgreSQL has lost log entries in a
 * failover, the node was removed from its cluster while it was away, or its cluster has ended. The last two apply when
 * a plugin manages the cluster's members.
 *
 * If the config allows such a restart, `open` returns a "handle" instead of the node itself. The handle has the methods
 * of a node. Its base class `RestartingStore` passes the calls to the current node, and this file adds the methods that
 * concern the node itself, such as `close`. `Restarter` closes the failed node, and opens the next one.
 */
import type { CallOptions } from '../../../core/api/types.ts'
import type { Closed } from '../../../core/api/status.ts'
import { copyOptions } from '../../../core/codec/copy-argument.ts'
import { needsNewIncarnation } from '../../../engine/node/state-errors.ts'
import type { Plugin, PluginName, ServiceOf } from '../../../engine/plugin.ts'
import { NO_DEFAULTS, OPTIONS, checkCall } from '../../../engine/calls/options/call-options.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { restartReasons } from '../../config/storage.ts'
import type { StartAct } from '../accept-loss.ts'
import type { Concord, ConcordEvents, OpenNode } from '../embedded-node.ts'
import type { NodeControl } from '../node-control.ts'
import { type OpenPorts, openResolved } from '../open.ts'
import { followService } from './followed-service.ts'
import { RestartingHandleState, isStopped } from './handle-state.ts'
import { Restarter } from './restarter.ts'
import { RestartingStore } from './restarting-store.ts'
import { untilReady } from '../../waiting-calls/until-ready.ts'

/** A node, or the handle of one that can start again. */
export type NodeHandle = Concord & Pick<OpenNode, typeof CONTROL>

/**
 * Opens a node in this thread. The node is wrapped in a handle only if the config allows restarts, because the handle
 * costs an extra promise for each call.
 */
export async function openNode(
  config: ResolvedConfig,
  act: StartAct,
  system: Partial<OpenPorts> = {},
): Promise<NodeHandle> {
  if (restartReasons(config).length === 0) return openResolved(config, system, act)
  return new RestartingHandle(new RestartingHandleState(await Restarter.open(config, act, system)))
}

class RestartingHandle extends RestartingStore implements NodeHandle {
  readonly #state: RestartingHandleState
  readonly #services = new Map<string, object>()

  constructor(state: RestartingHandleState) {
    super(state, NO_DEFAULTS)
    this.#state = state
  }

  get closed(): Promise<Closed> {
    return this.#state.restarter.closed
  }

  get [CONTROL](): NodeControl {
    return this.#state.restarter.node[CONTROL]
  }

  async ready(options?: CallOptions): Promise<void> {
    const { restarter, waiting, rethrow } = this.#state
    const copy = copyOptions(options)
    const call = checkCall(this[CONTROL].rules, NO_DEFAULTS, copy, OPTIONS.call)
    if (!this.#state.isRestarting) {
      try {
        return await restarter.node.ready(copy)
      } catch (error) {
        // A node that starts from its old data directory may learn just after `open` that it was removed, or that its
        // cluster has ended. The application is then waiting here. In that case, go on to wait for the next node.
        const startsOver = isStopped(error) && needsNewIncarnation(restarter.obstacle)
        if (!startsOver) return rethrow(error)
      }
    }
    // The next node may be replaced too, so start from the top when it is there.
    const { clock } = restarter.system
    await untilReady(call, { clock, log: () => restarter.log }, (deadline) =>
      waiting.add(deadline, undefined, () => undefined),
    )
    if (call.options.timeoutMs === undefined) return this.ready(copy)
    return this.ready({ ...copy, timeoutMs: Math.max(1, Math.ceil(call.deadlineMs - clock.monotonicMs())) })
  }

  /**
   * Returns a plugin's service, the object that the plugin offers to the application. A built-in plugin's service is
   * wrapped in a proxy that follows restarts. The service of a plugin from the config's `use` is returned as it is, so
   * that it keeps its identity. That plugin's `setup` runs for each node, so the plugin knows of restarts itself.
   */
  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R> {
    const { restarter, rethrow } = this.#state
    const service = restarter.node.plugin(ref)
    const name = typeof ref === 'string' ? ref : ref.name
    const isBuiltin = !restarter.config.use.includes(name)
    if (!isBuiltin || typeof service !== 'object' || service === null) return service
    const currentService = () => restarter.node.plugin(name as PluginName) as Record<PropertyKey, unknown>
    if (!this.#services.has(name)) this.#services.set(name, followService(currentService, rethrow))
    return this.#services.get(name) as ServiceOf<R>
  }

  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    return this.#state.restarter.on(event, fn)
  }

  close(): Promise<void> {
    return this.#state.restarter.close(this.#state.methods)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
