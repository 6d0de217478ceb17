/**
 * The side of a node that applications do not see. Concord's own code reaches it as `node[CONTROL]`. It keeps no state:
 * it offers the stores of the other callers and facts about the node, and passes on the events of the log.
 */
import type { Socket } from 'node:net'
import type { Closed } from '../../core/api/status.ts'
import type { ConcordError } from '../../core/errors.ts'
import { CONTEXT } from '../../engine/calls/store/internal.ts'
import { Kv } from '../../engine/calls/store/kv.ts'
import type { Listeners } from '../../engine/helpers/listeners.ts'
import type { DeclaredMetric } from '../../engine/plugin.ts'
import type { EndpointNode } from '../server/methods.ts'
import type { ConcordEvents, NodeParts } from './embedded-node.ts'
import { present } from './host-ports.ts'
import type { NodeCalls, StoreParts } from './node-calls.ts'
import type { Shutdown } from './shutdown.ts'

interface ControlParts extends Pick<NodeParts, 'host' | 'rules' | 'telemetry' | 'replicatedLog' | 'storage'> {
  readonly calls: NodeCalls
  readonly shutdown: Shutdown
  readonly listeners: Listeners<ConcordEvents>
}

export class NodeControl {
  /** The store for plugins. It still takes calls while the node closes, so that plugins can finish their work. */
  readonly forPlugins: Kv
  /** The store for clients in other processes. */
  readonly forClients: EndpointNode
  /**
   * The store for plugins that make calls on behalf of the application, with only its permissions. In the application's
   * own store, a write waits for the earlier calls of plugins' operations, so that it cannot overtake their writes. This
   * store keeps no such order, because it serves many unrelated callers.
   */
  readonly asApplication: Kv
  readonly orderWarnings: NodeCalls['orderWarnings']
  /** The defaults and rules by which the options of calls are checked. */
  readonly rules: NodeParts['rules']
  readonly telemetry: NodeParts['telemetry']
  /** Closes the node for a handle, and takes the connections that have to close with the node. */
  readonly shutdown: Pick<Shutdown, 'close' | 'attach' | 'attachSocket'>
  readonly #parts: ControlParts
  readonly #application: Kv

  constructor(parts: ControlParts, application: Kv, stores: StoreParts) {
    this.#parts = parts
    this.#application = application
    this.forPlugins = new Kv(stores.plugins)
    this.forClients = Object.assign(new Kv(stores.clients, parts.calls.order.another()), verbsOf(parts))
    this.asApplication = new Kv(application[CONTEXT].forAnotherCaller(/* isOrdered */ false))
    this.orderWarnings = parts.calls.orderWarnings
    this.rules = parts.rules
    this.telemetry = parts.telemetry
    this.shutdown = parts.shutdown
  }

  /**
   * Serves the application over this socket, if the node runs on a worker thread. Hooks see the calls on the socket as
   * the application's, not as a client's.
   */
  acceptApplication(socket: Socket): void {
    const store = Object.assign(this.#application.with({}), verbsOf(this.#parts))
    present(this.#parts.shutdown.clients.sessions).accept(socket, /* isLocal */ true, store)
  }

  /** Stops the node for this reason. Never rejects, and may be called again. */
  stop(ending: Closed): Promise<void> {
    return this.#parts.shutdown.stop(ending)
  }

  // ------------------------------------------------------------------------------------- facts about the node

  /** The error with which clients are refused because the config omits `auth`, if any. See token-guard.ts. */
  get refusalOfClients(): ConcordError | undefined {
    return this.#parts.calls.tokenGuard.refusal()
  }

  /** The number of calls in progress. See `NodeFigures.calls.underWay` for which calls count. */
  get callsUnderWay(): number {
    return this.#parts.calls.events.underWay
  }

  /** The metrics of plugins. `testCluster` reads them here, because its nodes record them without an exporter. */
  get pluginMetrics(): readonly DeclaredMetric[] {
    return this.#parts.host.metrics.all
  }

  /** The revision of the store, as applied on this node. */
  get appliedRevision(): number {
    return this.#parts.replicatedLog.machine.revision
  }

  /**
   * The revision after which a stream begins that is called now. Undefined until the node has caught up,
   * because a stream from `appliedRevision` would then deliver old changes as new ones.
   */
  get streamRevision(): number | undefined {
    return this.#parts.calls.streamStarts.hasCaughtUp ? this.appliedRevision : undefined
  }

  /** The socket at which other processes reach this node. */
  get socketPath(): string | undefined {
    return this.#parts.shutdown.clients.endpoint?.path
  }

  get clusterId(): string {
    return this.#parts.storage.identity.clusterId
  }

  /** Whether the operation of a plugin is a stream that can continue after a revision. */
  isResumable(operation: string): boolean {
    return this.#parts.host.operations.get(operation)?.operation.resumable === true
  }

  // ------------------------------------------------------------------------------------- events of the log

  /** Tells the open iterators that a restore, or a snapshot from the leader, has replaced the state. */
  stateReplaced(): void {
    this.#parts.calls.readers.replaced()
  }

  emitLeader(event: ConcordEvents['leader']): void {
    this.#parts.host.hooks.leader.call(event)
    this.#parts.listeners.emit('leader', event)
  }

  emitStall(event: ConcordEvents['stall']): void {
    this.#parts.host.hooks.stall.call(event)
    this.#parts.listeners.emit('stall', event)
  }
}

/** What a session needs besides a store: the methods that list and run the plugins' commands of the command line. */
const verbsOf = ({ host }: ControlParts): Omit<EndpointNode, keyof Kv> => ({
  runCommand: (name, call) => host.runCommand(name, call),
  describeVerbs: () => host.describeVerbs(),
})
