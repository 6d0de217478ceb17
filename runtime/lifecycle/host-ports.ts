/**
 * What a node provides to its plugins. They are set up before the node runs: until then all that needs a running node throws
 * `NOT_READY`, or rejects with it.
 */
import type { Socket } from 'node:net'
import type { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import type { Hooks } from '../../core/hooks/hooks.ts'
import { ConcordError } from '../../core/errors.ts'
import type { HostPorts } from '../../engine/plugin-host/context.ts'
import { PluginStore } from '../../engine/plugin-host/plugin-store.ts'
import { pluginIndexes } from '../../engine/plugin-host/state/plugin-indexes.ts'
import type { ScanCheck } from '../../engine/plugin-host/state/scan-options.ts'
import { PluginState } from '../../engine/plugin-host/state/space.ts'
import type { TransientFlags } from '../../engine/plugin-host/state/transient-spaces.ts'
import { StateOfCluster } from '../../engine/plugin-host/restore/whole-state.ts'
import type { FirstState } from './managed/first-state.ts'
import { activeSlice } from '../../core/machine/index.ts'
import type { ManagedLog, ReplicatedLog } from '../../engine/node/replicated-log.ts'
import type { EndpointPort, NodeOfPlugins } from '../../engine/plugin.ts'
import type { Clock, Entropy } from '../../engine/ports.ts'
import { type CallRules, OPTIONS, checkCall } from '../../engine/calls/call-options.ts'
import type { Kv } from '../../engine/calls/kv.ts'
import type { Sessions } from '../server/sessions.ts'
import type { ReadBudget } from '../../engine/calls/read-budget.ts'
import { ReadMemory } from '../../engine/calls/read-memory.ts'
import { AUTHORIZE_CALL, BEGIN_OTHER, CONTROL, KEY_LOCKS } from '../../engine/calls/internal.ts'
import type { OpenNode } from './embedded-node.ts'
import { membershipPortOf } from './managed/membership-port.ts'
import type { NodeStorage } from './node-storage.ts'
import { lockPluginDirectory } from './plugin-directories.ts'

/** A node that is being opened. Components that do not exist yet are undefined. */
export interface OpeningNode {
  readonly clock: Clock
  readonly config: {
    readonly membershipPlugin: string | undefined
    readonly definitions: TransientFlags
    readonly cluster?: { readonly name: string } | undefined
  }
  readonly rules: CallRules
  readonly host: {
    readonly hooks: Hooks
    readonly isServing: boolean
    scanCheckOf(plugin: string): ScanCheck
  }
  readonly reads: ReadBudget
  readonly storage: NodeStorage | undefined
  readonly log: ManagedLog | undefined
  /** Undefined, once the plugins are set up, unless the cluster may await its first state. */
  readonly firstState: FirstState | undefined
  /** `log`, whose reads and writes wait for that state. */
  readonly logOfPlugins: ReplicatedLog | undefined
  readonly node: OpenNode | undefined
  readonly sessions: Sessions | undefined
  readonly changeLog: NodeChangeLog | undefined
}

const ADMIN = [{ permission: 'admin' }] as const

/** @param sliceVersion the base version of a plugin's slice; undefined if it has none. */
export function hostPortsOf(
  opening: OpeningNode,
  description: NodeOfPlugins,
  entropy: Entropy,
  sliceVersion: (plugin: string) => number | undefined,
): HostPorts {
  const { clock, rules } = opening
  const running = (): OpenNode => present(opening.node)
  const log = (): ManagedLog => present(opening.log)
  const logOfPlugins = (): ReplicatedLog => opening.logOfPlugins ?? log()
  const hasTokens = (): boolean => rules.pluginOptions.has('token')
  const states = new Map<string, PluginState>()
  const stateOf = (plugin: string): PluginState => {
    const known = states.get(plugin)
    if (known !== undefined) return known
    const state = new PluginState(plugin, logOfPlugins, rules, sliceVersion(plugin), {
      dataDir: description.dataDir,
      isTransient: opening.config.definitions[plugin]?.isTransient,
      isServing: () => opening.host.isServing,
      checkScan: opening.host.scanCheckOf(plugin),
    })
    states.set(plugin, state)
    return state
  }
  return {
    node: description,
    clock,
    store: () => new PluginStore((): Kv => running()[CONTROL].forPlugins),
    applicationStore: new PluginStore((): Kv => running()[CONTROL].asApplication),
    space: stateOf,
    stateFor: (plugin, authority) => stateOf(plugin).onBehalfOf(authority),
    authorize: async (operation, access, token) => {
      const options = hasTokens() ? { token: token ?? '' } : {}
      const { request, whileAuthorized } = await running()[CONTROL].forClients[AUTHORIZE_CALL](
        operation,
        access,
        options,
      )
      return { actor: request.actor, whileAuthorized }
    },
    begin: (called, by) => {
      const { node } = opening
      const stores = {
        application: node,
        client: node?.[CONTROL].forClients,
        plugin: node?.[CONTROL].forPlugins,
      }
      return stores[by]?.[BEGIN_OTHER](called)
    },
    contactMs: (options) =>
      (options?.withoutStalls === true ? opening.log?.silenceMs() : opening.log?.contactMs()) ?? Infinity,
    figures: () => {
      const { callsUnderWay } = running()[CONTROL]
      const { reruns, waiting } = running()[KEY_LOCKS]
      return { ...log().figures(), calls: { underWay: callsUnderWay }, transactions: { reruns, waiting } }
    },
    membership: (plugin) =>
      plugin === opening.config.membershipPlugin ? membershipPortOf(opening, log) : undefined,
    changes: () => {
      running()
      return present(opening.changeLog)
    },
    lockDirectory: (dir, pluginLog) =>
      lockPluginDirectory(dir, {
        storage: present(opening.storage),
        log: pluginLog,
        isRunning: opening.node !== undefined,
        isSimulated: description.isSimulated === true,
      }),
    endpoint: endpointOf(opening),
    state: (plugin) =>
      new StateOfCluster(plugin, {
        clock,
        space: stateOf(plugin),
        log: logOfPlugins,
        first: opening.firstState && {
          state: opening.firstState,
          space: new PluginState(plugin, log, rules, undefined),
          log,
        },
        clusterName: opening.config.cluster?.name,
        plugins: opening.config.definitions,
        hooks: () => opening.host.hooks,
        nextId: () => entropy.id(),
        clusterId: () => opening.storage?.identity.clusterId || undefined,
        admit: async (operation, token) =>
          running()[CONTROL].forClients[AUTHORIZE_CALL](operation, ADMIN, hasTokens() ? { token } : {}, true),
      }),
    indexes: (plugin) => pluginIndexes(plugin, logOfPlugins, () => opening.host.hooks),
    sliceSettings: (plugin) => activeSlice(log().machine, plugin)?.settings?.value,
    confirmEveryMember: (plugin, { timeoutMs, signal }) =>
      log().confirmEveryMember(plugin, checkCall(rules, {}, { timeoutMs, signal }, OPTIONS.call)),
    proposeSlice: (plugin, command, options) => stateOf(plugin).proposeSlice(command, options),
  }
}

function endpointOf(opening: OpeningNode): EndpointPort {
  return Object.freeze({
    get refusal() {
      return opening.node?.[CONTROL].refusalOfClients ?? present(opening.sessions).refusal
    },
    accept: (socket: Socket) => present(opening.sessions).accept(socket, false),
    memoryFor: (client: string) => new ReadMemory(opening.reads, client, true),
  })
}

export function present<T>(component: T | undefined): T {
  if (component === undefined) throw new ConcordError('NOT_READY', 'the node is still starting')
  return component
}
