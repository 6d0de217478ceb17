/**
 * What one seed will do to a cluster of whole nodes, as data that exists before the run, so that a failure
 * can be minimized by removing items. As in the simulator of the core, each seed has its own classes of fault
 * and rates.
 */
import { Stream } from '../../../runtime/testing/prng.ts'
import type { PlanOptions } from '../raft/simulator.ts'
import { drawWatchPlan, type WatchPlan } from '../../support/watches/watch-plan.ts'
import { drawFaults, type Fault } from './draw-faults.ts'

/** The rates of one seed. */
export interface Profile {
  readonly nodes: number
  readonly electionTimeoutMs: number
  readonly lossRate: number
  readonly delayMs: number
  readonly diskMs: number
  /** The rate of every clock is within 1 +- this. */
  readonly drift: number
  /** The range of the wall clocks. */
  readonly wallSpreadMs: number
  /** The bytes of log after which the next snapshot is taken. */
  readonly snapshotLogBytes: number
  /** Bytes of the log that are kept behind a snapshot, for slow followers. */
  readonly keepBytes: number
  readonly segmentBytes: number
  readonly entryBytes: number
  /** The limit of the writes that wait for the log. Undefined: the default. */
  readonly queueBytes?: number
  readonly valueBytes: number
  /** The limit of the change log. */
  readonly retainBytes: number
  /** Applications use locks, limits and mirrors, in place of most other operations. */
  readonly hasCoordination: boolean
  /** Every process publishes and subscribes. */
  readonly hasMessages: boolean
  /** The budget of the caches that every process uses, in place of most other operations. Undefined: the plugin is off. */
  readonly cacheBytes: number | undefined
  /** The run ends with lock-failover.ts, which takes as many events again. */
  readonly hasLockFailover: boolean
  /** The operation of history-changes.ts that replaces half of the commands of the slice. */
  readonly historyChange: 'restore' | 'compactHistory' | undefined
}

/** With `--directed`, every seed has `hasCoordination`, or also `hasLockFailover`, or this `historyChange`, or `hasMessages`, or `cacheBytes`. */
export const DIRECTIONS = [
  'coordination',
  'lock-failover',
  'restore',
  'compactHistory',
  'messages',
  'cache',
] as const

/** The small ones are less than a config allows, so that a short run evicts. */
const CACHE_BUDGETS = [1 << 13, 1 << 15, 1 << 20]

export type OperationKind = (typeof OPERATIONS)[number]

const OPERATIONS = [
  'put',
  'putSeries',
  'get',
  'get',
  'getMany',
  'entries',
  'delete',
  'putMany',
  'cas',
  'increment',
  'increment',
  'txn',
  'putTtl',
  'getTtl',
  'putTouched',
  'touch',
  'touchMany',
  'deleteMany',
  'deleteIf',
  'txnData',
  'putIndexed',
  'putIndexed',
  'putIndexed',
  'swapIndexed',
  'deleteIndexed',
  'createIndex',
  'dropIndex',
  'lookUp',
  'slice',
] as const

export interface Operation {
  readonly at: number
  readonly kind: OperationKind
  /** Chooses the node and the keys. */
  readonly pick: number
  readonly consistency: 'leader' | 'strong' | 'eventual'
}

export interface Plan {
  readonly options: PlanOptions
  readonly profile: Profile
  readonly faults: readonly Fault[]
  readonly operations: readonly Operation[]
  /** The ranges of applications that watch keys, one each. */
  readonly watches: readonly WatchPlan[]
  /** The end of the phase with faults, if it has enough events; counted from the first leader on. */
  readonly horizonMs: number
}

export function drawPlan(options: PlanOptions): Plan {
  const swarm = new Stream(options.seed, 'swarm')
  const profile = drawProfile(options, swarm)
  const horizonMs = swarm.between(4000, 20_000) * (options.events / 5000)
  return {
    options,
    profile,
    faults: drawFaults(options.seed, swarm, profile, horizonMs),
    operations: drawOperations(
      options.seed,
      swarm,
      horizonMs,
      profile.hasCoordination || profile.cacheBytes !== undefined ? 0.1 : 1,
    ),
    watches: drawWatches(new Stream(options.seed, 'watches')),
    horizonMs,
  }
}

function drawProfile(options: PlanOptions, swarm: Stream): Profile {
  const drawnNodes = swarm.pick([1, 3, 3, 3, 3, 3, 3, 4, 5])
  const calm = swarm.chance(0.1)
  const history = new Stream(options.seed, 'history')
  const coordination = new Stream(options.seed, 'coordination').float()
  const { directed } = options
  const isOfHistory = directed === 'restore' || directed === 'compactHistory'
  const changes = new Stream(options.seed, 'history changes')
  const drawnChange = changes.chance(0.15) ? changes.pick(['restore', 'compactHistory'] as const) : undefined
  const noisy = (probability = 0.5) => swarm.chance(probability) && !calm
  const profile: Profile = {
    nodes: options.nodes || drawnNodes,
    electionTimeoutMs: Math.floor(swarm.between(300, 1000)),
    lossRate: noisy() ? swarm.scaled(0.002, 0.1) : 0,
    delayMs: noisy() ? swarm.scaled(0.5, 20) : swarm.scaled(0.1, 2),
    diskMs: noisy() ? swarm.scaled(0.5, 30) : swarm.scaled(0.1, 1),
    drift: noisy() ? swarm.scaled(0.0001, 0.01) : 0,
    wallSpreadMs: noisy() ? swarm.scaled(100, 3_600_000) : 0,
    snapshotLogBytes: swarm.chance(0.7) ? Math.floor(swarm.scaled(1000, 30_000)) : 1 << 20,
    keepBytes: swarm.chance(0.5) ? 0 : Math.floor(swarm.scaled(500, 20_000)),
    segmentBytes: Math.floor(swarm.scaled(8192, 65_536)),
    entryBytes: swarm.chance(0.5) ? 1 << 20 : Math.floor(swarm.scaled(1024, 8192)),
    valueBytes: swarm.chance(0.7) ? 8 : Math.floor(swarm.scaled(8, 2000)),
    retainBytes: history.chance(0.5) ? 1 << 26 : Math.floor(history.scaled(4096, 65_536)),
    hasCoordination:
      (directed !== undefined && !isOfHistory && directed !== 'messages' && directed !== 'cache') ||
      coordination < 0.2,
    hasMessages: directed === 'messages' || new Stream(options.seed, 'messages').chance(0.2),
    cacheBytes: directed === 'cache' ? new Stream(options.seed, 'cache').pick(CACHE_BUDGETS) : undefined,
    hasLockFailover: directed === 'lock-failover' || coordination < 0.04,
    historyChange: isOfHistory ? directed : drawnChange,
  }
  // Less than a config allows: the size of slabs and the entries that Raft keeps in memory follow from it.
  const slabs = new Stream(options.seed, 'slabs')
  return slabs.chance(0.4) ? { ...profile, entryBytes: Math.floor(slabs.scaled(64, 256)) } : profile
}

export function drawOperations(
  seed: number,
  swarm: Stream,
  horizonMs: number,
  share: number,
): readonly Operation[] {
  const perSecond = swarm.scaled(10, 150) * share
  const levels = swarm.pick([['leader'], ['strong'], ['leader', 'strong'], ['leader', 'strong', 'eventual']])
  const stream = new Stream(seed, 'operations')
  const operations: Operation[] = []
  for (let at = 0; at < horizonMs; at += stream.exponential(1000 / perSecond)) {
    operations.push({
      at,
      kind: stream.pick(OPERATIONS),
      pick: stream.uint32(),
      consistency: stream.pick(levels) as Operation['consistency'],
    })
  }
  return operations
}

const KEYS_TO_WATCH = {
  prefixes: ['', 'k', 'm', 't', 'u', 'c', 'x', 'k1'],
  patterns: ['*1', 'k*', '*', 'm1', '*k*', 'u*0'],
  requests: ['request-1', 'request-'],
}

export const drawWatches = (stream: Stream): readonly WatchPlan[] =>
  Array.from({ length: 2 + stream.below(4) }, () => drawWatchPlan(stream, KEYS_TO_WATCH))
