/** The processes of the simulated computers: how a node starts, ends and is replaced, and its config. */
import { pino, type Logger } from 'pino'
import { type ResolvedConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { cache } from '../../../plugins/cache/index.ts'
import { coordination } from '../../../plugins/coordination/index.ts'
import { eventStream } from '../../../plugins/event-stream/index.ts'
import { query } from '../../../plugins/query/index.ts'
import { DIRECTORY } from '../../../runtime/testing/computer.ts'
import { Violation } from '../raft/invariants.ts'
import { startCache } from './cache.ts'
import { startWorkload } from './coordination.ts'
import { LostTail } from './durable-log.ts'
import { startMessages } from './messages.ts'
import { observerOf } from './observer.ts'
import { addressOf, fail, type Member, log, type SimulatedCluster } from './cluster.ts'
import { withSnapshotOptions } from '../../support/snapshot-options.ts'

/** Starts a process with a node in it, and checks how it ends. */
export function start(cluster: SimulatedCluster, member: Member): void {
  const { computer, name } = member
  if (member.isGone || computer.process !== undefined) return
  log(cluster, `${name} starts`)
  const opened = computer.start(configOf(cluster, member), (storage) => member.log.over(storage))
  const { process } = computer
  opened.then(
    (node) => {
      member.node = node
      // The changed byte was unused, or in truncated data that was never reported as durable.
      if (cluster.wounded === name && !member.isReplaced) cluster.wounded = undefined
      cluster.counters.restarts++
      startWorkload(cluster, member, node)
      startMessages(cluster, member, node)
      startCache(cluster, member, node)
      void node.closed.then(({ error }) => ended(cluster, member, error))
    },
    (error: unknown) => {
      if (computer.process === process) ended(cluster, member, error as Error)
    },
  )
}

/** A node has stopped by itself, or failed to start. */
function ended(cluster: SimulatedCluster, member: Member, error: Error | undefined): void {
  const code = ConcordError.is(error) ? error.code : undefined
  log(cluster, `${member.name} has ended: ${error?.message ?? 'closed'}`)
  kill(cluster, member)
  if (error === undefined) return
  cluster.counters.nodesFailed++
  if (code === 'NODE_REMOVED') {
    cluster.counters.nodesRemoved++
    member.isGone = true
  } else if (error instanceof LostTail || (code === 'CORRUPTED' && member.log.isRotten)) {
    cluster.counters.recoveriesRefused++
    replace(cluster, member)
  } else if (code === 'STORAGE_FAILED' || code === 'STORAGE_FULL') {
    cluster.simulation.after(cluster.profile.electionTimeoutMs, () => start(cluster, member))
  } else if (member.isBroken) {
    member.isBroken = false
    cluster.counters.bugsMet++
    cluster.simulation.after(cluster.profile.electionTimeoutMs, () => start(cluster, member))
  } else if (error instanceof Violation) {
    fail(cluster, error)
  } else {
    fail(
      cluster,
      new Violation('a node ends for a reason', `${member.name}: ${error.stack ?? error.message}`),
    )
  }
}

export function kill(cluster: SimulatedCluster, member: Member, power = false): void {
  if (member.computer.process === undefined) return
  log(cluster, `${member.name} ${power ? 'loses power' : 'is killed'}`)
  member.node = undefined
  member.workload = undefined
  member.scheduled = undefined
  if (power) member.computer.cutPower()
  else member.computer.kill()
}

/** A new computer with the same name and an empty disk. */
export function replace(cluster: SimulatedCluster, member: Member): void {
  kill(cluster, member)
  log(cluster, `${member.name} has an empty disk`)
  cluster.wounded = member.name
  member.isReplaced = true
  member.computer.replaceDisk()
  member.log.forget()
  start(cluster, member)
}

// ---------------------------------------------------------------------------------------------- the config

/**
 * Only older-copy.ts replaces a directory by an older copy, so here a member that is refused for that reason is
 * refused wrongly.
 */
function loggerOf(cluster: SimulatedCluster): Logger {
  const write = (line: string): void => {
    if (!line.includes('"reason":"REGRESSED"')) return
    fail(cluster, new Violation('no member is taken for an older copy', line.trim()))
  }
  return pino({ level: 'warn' }, { write })
}

/** Validated once; the differences between nodes are added afterwards. */
const templates = new Map<string, Promise<ResolvedConfig>>()

export async function prepareConfigs(names: number, founders: number): Promise<void> {
  for (let at = 1; at <= names; at++) {
    const key = `n${at} of ${founders}`
    if (!templates.has(key)) templates.set(key, templateOf(`n${at}`, founders))
    resolved.set(key, await templates.get(key)!)
  }
}

const resolved = new Map<string, ResolvedConfig>()

function templateOf(name: string, founders: number): Promise<ResolvedConfig> {
  const names = new Set([...Array.from({ length: founders }, (_, at) => `n${at + 1}`), name])
  const members = Object.fromEntries([...names].map((each) => [each, addressOf(each)]))
  return resolveConfig({
    log: { level: 'silent' },
    node: { id: name },
    storage: { dir: DIRECTORY },
    cluster: { name: 'sim', members, voters: founders, listen: addressOf(name), insecure: true },
  })
}

export function configOf(cluster: SimulatedCluster, member: Member): ResolvedConfig {
  const { nodes, electionTimeoutMs, snapshotLogBytes, keepBytes, entryBytes, retainBytes } = cluster.profile
  const config = resolved.get(`${member.name} of ${nodes}`)!
  const { queueBytes = config.limits.queueBytes } = cluster.profile
  return {
    ...config,
    log: { ...config.log, level: 'warn' },
    logger: loggerOf(cluster),
    raft: { ...config.raft, electionTimeoutMs },
    limits: { ...config.limits, entryBytes, queueBytes },
    ...withSnapshotOptions(config, { logBytes: snapshotLogBytes, keepBytes }),
    plugins: {
      ...config.plugins,
      observer: {},
      'event-stream': { retainBytes, retainMs: 0, keep: { prefixes: [], versions: 20 } },
      query: { indexes: [] },
      ...(cluster.coordination && { coordination: {} }),
      ...(cluster.cache && { cache: { maxBytes: cluster.profile.cacheBytes } }),
    },
    definitions: {
      ...config.definitions,
      observer: observerOf(cluster, member),
      'event-stream': eventStream as unknown as AnyDefinition,
      query: query as unknown as AnyDefinition,
      ...(cluster.coordination && { coordination: coordination as unknown as AnyDefinition }),
      ...(cluster.cache && { cache: cache as unknown as AnyDefinition }),
    },
  }
}
