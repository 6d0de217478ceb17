/**
 * Connects plugins to the node that they run in. The plugin host, which sets plugins up and gives each its `ctx`, does
 * not know how a node is built. It reaches the node through one object of functions, the `HostPorts`. This file builds
 * that object.
 *
 * Plugins are set up while the node is still being opened, so most of the node's components do not exist yet. The
 * functions here therefore look a component up when they need it, and not in advance. Until it exists, most of them
 * throw `NOT_READY`, or reject with it. For example, a plugin can hold on to its store object during setup, but cannot
 * read from the store yet.
 *
 * A plugin can have two kinds of replicated state. Its "space" is a set of keys apart from the users' keys. Its "slice"
 * is state that the plugin's own code updates on every member, as commands from the replicated log are applied.
 */
import type { Socket } from 'node:net'
import type { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import type { Hooks } from '../../core/hooks/hooks.ts'
import { ConcordError } from '../../core/errors.ts'
import type { HostPorts } from '../../engine/plugin-host/context.ts'
import { PluginStore } from '../../engine/plugin-host/plugin-store.ts'
import { pluginIndexes } from '../../engine/plugin-host/state/plugin-indexes.ts'
import { PluginState } from '../../engine/plugin-host/state/space.ts'
import type { TransientFlags } from '../../engine/plugin-host/state/transient-spaces.ts'
import { StateOfCluster } from '../../engine/plugin-host/restore/whole-state.ts'
import type { FirstState } from './managed/first-state.ts'
import { activeSlice } from '../../core/machine/index.ts'
import type { StartableLog, ReplicatedLog } from '../../engine/node/replicated-log.ts'
import type { EndpointPort, NodeOfPlugins } from '../../engine/plugin.ts'
import type { Clock, Entropy } from '../../engine/ports.ts'
import { type CallRules, OPTIONS, checkCall } from '../../engine/calls/options/call-options.ts'
import { Kv } from '../../engine/calls/store/kv.ts'
import { type WithContact, contactPauseMs } from '../config/storage.ts'
import type { Sessions } from '../server/sessions.ts'
import type { ReadBudget } from '../../engine/node/read-budget.ts'
import { ReadMemory } from '../../engine/node/read-memory.ts'
import { CONTEXT, CONTROL, KEY_LOCKS } from '../../engine/calls/store/internal.ts'
import { authorizeAction, beginAction } from '../../engine/calls/store/other-actions.ts'
import type { WriteHolds } from '../../engine/calls/order/write-holds.ts'
import type { OpenNode } from './embedded-node.ts'
import { membershipPortOf } from './managed/membership-port.ts'
import type { NodeStorage } from './node-storage.ts'
import { lockPluginDirectory } from './plugin-directories.ts'

/** A node that is being opened. `host` and `rules` exist only after `hostPortsOf` has returned. */
export interface OpeningNode {
  readonly clock: Clock
  readonly config: WithContact & {
    /** The name of the plugin that adds and removes the cluster's members, if there is one. */
    readonly membershipPlugin: string | undefined
    readonly definitions: TransientFlags
    readonly cluster?: { readonly name: string } | undefined
  }
  /** What the options of a call are checked against, including the options that plugins add. */
  readonly rules: () => CallRules
  readonly host: () => {
    readonly hooks: Hooks
    readonly isServing: boolean
  }
  /** Limits the memory that the results of reads may take. */
  readonly reads: ReadBudget
  readonly writeHolds: WriteHolds
  readonly late: Readonly<LateParts>
}

/** The components that open.ts adds while it opens the node. Each is absent until its step has run. */
export interface LateParts {
  storage?: NodeStorage | undefined
  log?: StartableLog | undefined
  /**
   * A new cluster may have to restore a backup, its "first state", before it serves calls. This component tracks that
   * restore. If it is undefined when the plugins are set up, no such restore is pending.
   */
  firstState?: FirstState | undefined
  /** A wrapper of `log` that makes reads and writes wait until the first state has been restored. */
  logOfPlugins?: ReplicatedLog | undefined
  node?: OpenNode | undefined
  /** The connections of clients in other processes. */
  sessions?: Sessions | undefined
  /** The history of changes to keys, which watches read. */
  changeLog?: NodeChangeLog | undefined
}

const ADMIN = [{ permission: 'admin' }] as const

/**
 * Builds the `HostPorts`. Many of them use `node[CONTROL]`, the node's internal interface. It offers one view of the
 * store for each kind of caller: `forPlugins`, `forClients`, and `asApplication` for a plugin that acts on the
 * application's behalf.
 *
 * @param description the facts about the node that plugins may read.
 * @param sliceVersion returns the format version that a plugin's slice uses by default for its state and commands (its
 *   `baseVersion`). Returns undefined if the plugin has no slice.
 */
export function hostPortsOf(
  opening: OpeningNode,
  description: NodeOfPlugins,
  entropy: Entropy,
  sliceVersion: (plugin: string) => number | undefined,
): HostPorts {
  const { clock, rules, late } = opening
  const running = (): OpenNode => present(late.node)
  const log = (): StartableLog => present(late.log)
  const logOfPlugins = (): ReplicatedLog => late.logOfPlugins ?? log()
  // Calls accept the option `token` only if a plugin has added it.
  const hasTokens = (): boolean => rules().pluginOptions.has('token')
  const states = new Map<string, PluginState>()
  // Returns the object through which a plugin uses its space and slice. It is created at the first use.
  const stateOf = (plugin: string): PluginState => {
    const cachedState = states.get(plugin)
    if (cachedState !== undefined) return cachedState
    const host = {
      dataDir: description.dataDir,
      isTransient: opening.config.definitions[plugin]?.isTransient,
      isServing: () => opening.host().isServing,
    }
    // With this origin, a call refuses the option `token`, which nothing would check.
    const ownRules = { ...rules(), origin: { caller: 'plugin', plugin } } as const
    const parts = { plugin, log: logOfPlugins, rules: ownRules, sliceVersion: sliceVersion(plugin), host }
    const state = PluginState.create(parts)
    states.set(plugin, state)
    return state
  }
  return {
    node: description,
    clock,
    store: (origin) => {
      let store: Kv | undefined
      return new PluginStore(
        (): Kv => (store ??= new Kv(running()[CONTROL].forPlugins[CONTEXT].withOrigin(origin))),
      )
    },
    applicationStore: new PluginStore((): Kv => running()[CONTROL].asApplication),
    space: stateOf,
    stateFor: (plugin, authority) => stateOf(plugin).onBehalfOf(authority),
    // Checks a token's permissions in the same way as for a call from a client.
    authorize: async (operation, access, token) => {
      const options = hasTokens() ? { token: token ?? '' } : {}
      const clients = running()[CONTROL].forClients[CONTEXT]
      const { request, whileAuthorized } = await authorizeAction(clients, operation, access, options)
      return { actor: request.actor, whileAuthorized }
    },
    // Starts tracing, and emits the events, for a call that does not go through the store, such as a request to a
    // plugin's HTTP route. `by` is the kind of caller to report.
    begin: (called, by) => {
      const { node } = late
      const stores = {
        application: node,
        client: node?.[CONTROL].forClients,
        plugin: node?.[CONTROL].forPlugins,
      }
      const store = stores[by]
      return store === undefined ? undefined : beginAction(store[CONTEXT], called)
    },
    contactMs: (options) => {
      if (late.log === undefined) return Infinity
      const contactMs = options?.withoutStalls === true ? late.log.silenceMs() : late.log.contactMs()
      const pauseMs = options?.withoutPause === true ? contactPauseMs(opening.config) : 0
      const backlogMs = options?.withBacklog === true ? (late.log.backlogMs?.() ?? 0) : 0
      return Math.max(contactMs - pauseMs, backlogMs)
    },
    figures: () => {
      const { callsUnderWay } = running()[CONTROL]
      const { reruns, waiting } = running()[KEY_LOCKS]
      return { ...log().figures(), calls: { underWay: callsUnderWay }, transactions: { reruns, waiting } }
    },
    membership: (plugin) =>
      plugin === opening.config.membershipPlugin ? membershipPortOf(opening, log) : undefined,
    changes: () => {
      // Throws if the node does not run yet.
      running()
      return present(late.changeLog)
    },
    lockDirectory: (dir) =>
      lockPluginDirectory(dir, {
        storage: present(late.storage),
        isRunning: late.node !== undefined,
        isSimulated: description.isSimulated === true,
      }),
    endpoint: endpointOf(opening),
    // Lets a plugin such as `backup` save and restore the whole state of the cluster.
    state: (plugin) =>
      new StateOfCluster(plugin, {
        clock,
        space: stateOf(plugin),
        log: logOfPlugins,
        // `logOfPlugins` waits until the first state is restored, so that restore itself must use the plain `log`.
        first: late.firstState && {
          state: late.firstState,
          space: PluginState.create({ plugin, log, rules: rules() }),
          log,
        },
        clusterName: opening.config.cluster?.name,
        plugins: opening.config.definitions,
        hooks: () => opening.host().hooks,
        nextId: () => entropy.id(),
        clusterId: () => late.storage?.identity.clusterId || undefined,
        admit: async (operation, token) => {
          const clients = running()[CONTROL].forClients[CONTEXT]
          return authorizeAction(clients, operation, ADMIN, hasTokens() ? { token } : {}, 'step')
        },
      }),
    indexes: (plugin) => pluginIndexes(plugin, logOfPlugins, () => opening.host().hooks, opening.writeHolds),
    sliceSettings: (plugin) => activeSlice(log().machine, plugin)?.settings?.value,
    confirmEveryMember: (plugin, { timeoutMs, signal }) =>
      log().confirmEveryMember(plugin, checkCall(rules(), {}, { timeoutMs, signal }, OPTIONS.call)),
    proposeSlice: (plugin, command, options) => stateOf(plugin).proposeSlice(command, options),
  }
}

/** Lets a plugin hand over clients' sockets to the node, and count their reads against the node's memory budget. */
function endpointOf({ late, reads }: OpeningNode): EndpointPort {
  return Object.freeze({
    get refusal() {
      return late.node?.[CONTROL].refusalOfClients ?? present(late.sessions).refusal
    },
    accept: (socket: Socket) => present(late.sessions).accept(socket, false),
    memoryFor: (client: string) => new ReadMemory(reads, client, true),
  })
}

/** Returns a component of the node, or throws `NOT_READY` if the component does not exist yet. */
export function present<T>(component: T | undefined): T {
  if (component === undefined) throw new ConcordError('NOT_READY', 'the node is still starting')
  return component
}
