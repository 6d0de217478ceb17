/** Builds the parts that only a node has whose members a plugin manages. */
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import { PluginState } from '../../../engine/plugin-host/state/space.ts'
import type { ManagedLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, Discovery, IdentityStore } from '../../../engine/ports.ts'
import type { Peering } from '../../../engine/raft-driver/peers/peering.ts'
import type { CallRules } from '../../../engine/calls/call-options.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { leaveMsOf } from './departure.ts'
import { EndWatch } from './end-watch.ts'
import { FOUNDING_SPACE, FirstState, awaitsState } from './first-state.ts'
import { saveLast } from './last-save.ts'
import { OtherClusterWatch } from './other-cluster-watch.ts'
import { RemovalWatch } from './removal-watch.ts'

interface OpeningNode {
  readonly config: ResolvedConfig
  readonly clock: Clock
  /** See `OpenPorts.stepClock`. */
  readonly stepClock: Clock
  readonly logger: Log
  readonly rules: CallRules
  readonly identity: IdentityStore
  readonly deleteFormerData: () => Promise<void> | undefined
  /** Throws before the node runs. */
  readonly log: () => ManagedLog
}

interface OpeningPeers {
  /** Where others reach this node. */
  readonly address: string
  readonly discovery: Discovery
  /** The discovery that lists all instances, if there is one. */
  readonly dns: Discovery | undefined
  /** Usable once the watches are started. */
  readonly peering: () => Peering
}

export interface Watches {
  /** Only if a plugin manages the members. */
  readonly removalWatch?: RemovalWatch | undefined
  /** Only if a plugin manages the members, and DNS lists them. */
  readonly otherClusters?: OtherClusterWatch | undefined
}

export interface ManagedParts {
  /** Also without the plugin, if the cluster was founded with it: it may still await its state. */
  readonly firstState: FirstState | undefined
  /** A second step, because the plugins are set up with `firstState`, and before the node has peers. */
  watchesOf(peers: OpeningPeers): Watches
  /** After `watchesOf`, if a plugin manages the members. */
  readonly endWatch: EndWatch | undefined
  /** The node begins to stop. */
  stop(): void
  /** See last-save.ts. @param spentMs how long `close()` has taken so far. */
  saveLast(spentMs: number): Promise<Error | undefined>
}

export function managedPartsOf(node: OpeningNode): ManagedParts {
  const { config, identity, log, rules } = node
  const isManaged = config.membershipPlugin !== undefined
  const closeMs = config.shutdownMs + leaveMsOf(config) + config.pluginTimeoutMs
  const firstState =
    isManaged || awaitsState(identity.founding)
      ? new FirstState({
          ...node,
          isManaged,
          closeMs,
          space: new PluginState(FOUNDING_SPACE, log, rules, undefined),
        })
      : undefined
  let endWatch: EndWatch | undefined
  return {
    firstState,
    get endWatch() {
      return endWatch
    },
    watchesOf(peers) {
      if (!isManaged) return {}
      const watches = watchesOf(node, peers)
      endWatch = endWatchOf(node, peers, firstState!, watches)
      return watches
    },
    stop() {
      firstState?.stop()
      endWatch?.stop()
    },
    saveLast: async (spentMs) =>
      firstState && saveLast(node, firstState, Math.max(closeMs - spentMs, config.pluginTimeoutMs)),
  }
}

function endWatchOf(
  node: OpeningNode,
  { address, discovery, dns, peering }: OpeningPeers,
  firstState: FirstState,
  { otherClusters }: Watches,
): EndWatch {
  const { members, expect = 1 } = node.config.cluster!
  return new EndWatch({
    ...node,
    firstState,
    otherClusters,
    founders: members === undefined ? expect : Object.keys(members).length,
    candidates: async () => {
      // Ask for the whole list: a cut answer may have fewer addresses than a founding needs.
      const listed = (await dns?.lookUp?.({ whole: true }).catch(() => undefined)) ?? []
      return [...new Set([...listed, ...discovery.candidates()])].filter((at) => at !== address)
    },
    call: (at, request, deadline) => peering().call({ address: at }, request, deadline),
  })
}

function watchesOf(
  { clock, identity, logger }: OpeningNode,
  { address, discovery, dns, peering }: OpeningPeers,
): Watches {
  const removalWatch = new RemovalWatch({
    clock,
    identity,
    candidates: () => discovery.candidates().filter((at) => at !== address),
    call: (to, request, deadline) => peering().call(to, request, deadline),
  })
  if (dns?.lookUp === undefined) return { removalWatch }
  const otherClusters = new OtherClusterWatch({
    clock,
    address,
    clusterId: () => identity.clusterId,
    lookUp: dns.lookUp,
    listed: () => dns.candidates(),
    reached: () => peering().addresses.reached,
    call: (at, request, deadline) => peering().call({ address: at }, request, deadline),
    report: (problem) =>
      problem === undefined ? logger.info('DNS lists no other cluster any more') : logger.error(problem),
  })
  return { removalWatch, otherClusters }
}
