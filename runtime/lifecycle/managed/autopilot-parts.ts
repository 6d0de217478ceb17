/**
 * Builds the extra components of a node in an autopilot cluster, where a plugin such as `autopilot` adds and removes the
 * members. Nodes of such a cluster come and go without an operator, and empty nodes can "found" (create) a new cluster
 * by themselves. Each component handles one consequence of that:
 * - `FirstState` makes a new cluster restore the newest backup before it serves calls, so that it does not start empty.
 * - `RemovalWatch` finds out whether this node has been removed from its cluster, and whether it may join again.
 * - `OtherClusterWatch` looks among the addresses in DNS for a second cluster with the same name. Empty nodes may have
 *   founded one while this cluster was stopped, and the two must not both accept writes.
 * - `saveLast` makes a last backup when the whole cluster shuts down. The closing nodes give up their votes until one
 *   voting member is left. That member makes the backup, and records that the cluster has "ended".
 * - `EndWatch` finds out whether the cluster has ended while this node was away. Otherwise the node could wait for ever
 *   for members that are gone.
 *
 * They are built in two steps. `autopilotPartsOf` creates `FirstState`, which is needed to set up the plugins. The
 * watches need the network, which is set up later, so `watchesOf` creates them then. `EndWatch` also needs the Raft node.
 */
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import { PluginState } from '../../../engine/plugin-host/state/space.ts'
import type { ReplicatedLog, StartableLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, Discovery, IdentityStore } from '../../../engine/ports.ts'
import type { ClusterBootstrap } from '../../../engine/raft-driver/cluster/bootstrap.ts'
import type { RaftNode } from '../../../engine/raft-driver/node.ts'
import type { Peering } from '../../../engine/raft-driver/peers/peering.ts'
import type { CallRules } from '../../../engine/calls/options/call-options.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { NO_LASTING_DESTINATION } from '../../config/validate/backup-checks.ts'
import { invalid } from '../../config/validate/problems.ts'
import { buffersOf } from '../memory-limits.ts'
import { leaveMsOf } from './departure.ts'
import { EndWatch, type EndWatchParts } from './end-watch.ts'
import { FirstStateLog } from './first-state-log.ts'
import { FirstState, awaitsState } from './first-state.ts'
import { FoundingClaim } from './founding-claim.ts'
import { saveLast } from './last-save.ts'
import { OtherClusterWatch } from './other-cluster-watch.ts'
import { FOUNDING_SPACE } from './progress-key.ts'
import { RemovalWatch } from './removal-watch.ts'

interface OpeningNode {
  readonly config: ResolvedConfig
  readonly clock: Clock
  /** The clock for the time limits of plugins. It is `clock`, except in a simulation. */
  readonly stepClock: Clock
  readonly logger: Log
  readonly rules: CallRules
  /** The node's durable record of its name, its cluster, and how that cluster was founded. */
  readonly identity: IdentityStore
  /** Deletes the old data that the node set aside when its previous cluster ended. */
  readonly deleteFormerData: () => Promise<void> | undefined
  /** Returns the replicated log. Throws `NOT_READY` while the log does not exist yet. */
  readonly log: () => StartableLog
}

interface OpeningPeers {
  /** Where others reach this node. */
  readonly address: string
  /** Supplies the addresses at which other nodes may be found. */
  readonly discovery: Discovery
  /** The discovery through DNS, which lists all running nodes. Undefined if the node does not use it. */
  readonly dns: Discovery | undefined
  /** Returns the connections to other nodes. It may be called once the watches have been started. */
  readonly peering: () => Peering
}

export interface Watches {
  /** Defined only if a plugin manages the members. */
  readonly removalWatch?: RemovalWatch | undefined
  /** Defined only if a plugin manages the members, and the node finds other nodes through DNS. */
  readonly otherClusters?: OtherClusterWatch | undefined
}

export interface AutopilotParts {
  /**
   * Defined in two cases:
   * - A plugin manages the members.
   * - No plugin does so now, but the cluster was founded on the condition that it first restores a backup. It may still
   *   be waiting for that restore.
   */
  readonly firstState: FirstState | undefined
  /** The second step: creates the watches. Creates none unless a plugin manages the members. */
  watchesOf(peers: OpeningPeers): Watches
  /**
   * Adds the conditions for founding a cluster. Call it before the node listens for peers.
   *
   * @throws `CONFIG_INVALID` - `autopilot` is on, and no plugin says which data a new cluster starts with.
   */
  restrictFounding(bootstrap: ClusterBootstrap): void
  /** Returns undefined unless `watchesOf` has created watches. */
  readonly createEndWatch: (raftNode: RaftNode) => EndWatch | undefined
  /** Wraps the log, so that calls wait for the first state and the revision floor. Undefined without `firstState`. */
  firstStateLogOf(log: ReplicatedLog, refusal?: () => Error | undefined): FirstStateLog | undefined
  /** Called when the node begins to stop. */
  stop(): void
  /**
   * Makes the last backup. Resolves with the error if the last voting member could not save the state.
   *
   * @param spentMs how long `close()` has taken so far. The backup may use what is left of the time limit for closing,
   *   and always gets at least `pluginTimeoutMs`.
   */
  saveLast(spentMs: number): Promise<Error | undefined>
}

export function autopilotPartsOf(node: OpeningNode): AutopilotParts {
  const { config, identity, log, rules } = node
  const hasAutopilot = config.membershipPlugin !== undefined
  // The time limit for closing is the sum of three waits: for calls to finish, for another member to take over this
  // node's vote, and for a plugin to do its work.
  const closeMs = config.shutdownMs + leaveMsOf(config) + config.pluginTimeoutMs
  const firstState =
    hasAutopilot || awaitsState(identity.founding)
      ? new FirstState({
          ...node,
          hasAutopilot,
          closeMs,
          space: PluginState.create({ plugin: FOUNDING_SPACE, log, rules }),
        })
      : undefined
  const stopping = new AbortController()
  let endParts: EndWatchParts | undefined
  let endWatch: EndWatch | undefined
  const awaitedRevision = (): number => endWatch?.floor.awaitedRevision ?? 0
  return {
    firstState,
    watchesOf(peers) {
      if (!hasAutopilot || firstState === undefined) return {}
      const watches = watchesOf(node, peers)
      endParts = { ...node, ...watches, ...reachOf(node, peers), firstState, signal: stopping.signal }
      return watches
    },
    restrictFounding(bootstrap) {
      if (firstState?.hasKeepingPlugin === true)
        bootstrap.acceptor.restrict({ obstacle: () => undefined, awaitsState: true })
      else if (config.membershipPlugin === 'autopilot')
        throw invalid(config.file ?? 'config', [NO_LASTING_DESTINATION])
      if (endParts !== undefined) requireFoundingClaim(endParts, bootstrap)
    },
    createEndWatch(raftNode) {
      endWatch = endParts && new EndWatch(endParts, raftNode)
      return endWatch
    },
    firstStateLogOf: (inner, refusal) =>
      firstState &&
      new FirstStateLog(firstState, awaitedRevision, inner, buffersOf(config).queueBytes, refusal),
    stop() {
      firstState?.stop()
      stopping.abort()
    },
    saveLast: async (spentMs) =>
      firstState && saveLast(node, firstState, Math.max(closeMs - spentMs, config.pluginTimeoutMs)),
  }
}

/**
 * Makes nodes that find each other through DNS try to tell the keeper before they found a cluster, since the last voter
 * may just have resumed (see `FoundingClaim`).
 */
function requireFoundingClaim(parts: EndWatchParts, bootstrap: ClusterBootstrap): void {
  const { clock, firstState, otherClusters, founders, signal } = parts
  const keeper = firstState.keeper?.end
  if (keeper === undefined || otherClusters === undefined) return
  const claim = new FoundingClaim(clock, keeper, signal)
  bootstrap.acceptor.restrict({
    obstacle: () => (bootstrap.lastSearch.answered.length + 1 < founders ? undefined : claim.obstacle()),
  })
}

/** How `EndWatch` reaches the other instances, and how many it needs. */
function reachOf(
  { config }: OpeningNode,
  { address, discovery, dns, peering }: OpeningPeers,
): Pick<EndWatchParts, 'founders' | 'candidates' | 'call'> {
  const { members, expect = 1 } = config.cluster!
  return {
    // How many nodes it takes to found a cluster.
    founders: members === undefined ? expect : Object.keys(members).length,
    candidates: async () => {
      // Ask for the whole list. A truncated DNS answer may have fewer addresses than it takes to found a cluster.
      const listed = (await dns?.lookUp?.({ whole: true }).catch(() => undefined)) ?? []
      return [...new Set([...listed, ...discovery.candidates()])].filter((at) => at !== address)
    },
    call: (at, request, deadline) => peering().call({ address: at }, request, deadline),
  }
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
