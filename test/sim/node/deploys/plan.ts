/** What one seed will do to a cluster with the plugin `autopilot`: a list of steps, which shrinking can shorten. */
import { Stream } from '../../../../runtime/testing/prng.ts'
import type { PlanOptions } from '../../raft/simulator.ts'

/**
 * The words for `--directed`. With `founding`, every seed has a fault during the founding, and no steps. With `stops`, every seed
 * has a bucket, and in each step all instances stop. With `releases`, each step is one of releases.ts, or an isolation. With
 * `forks`, every seed has a bucket, and each step is one of forks.ts.
 */
export const DEPLOY_DIRECTIONS = ['deploys', 'founding', 'stops', 'releases', 'forks'] as const

export const MOST_INSTANCES = 9

/** The rates and settings of one seed. */
export interface Profile {
  /** Instances that start together. */
  readonly nodes: number
  /** They start within this time. */
  readonly startSpreadMs: number
  readonly dnsLagMs: number
  /** Caches keep a list for so long. */
  readonly dnsCacheMs: number
  /** Each answer of DNS has at most so many random records of the list; 0: all. */
  readonly dnsRecords: number
  /** 0: instances have no zone. */
  readonly zones: number
  /** The share of new instances that get the address of one that is gone. */
  readonly reuseRate: number
  readonly delayMs: number
  readonly diskMs: number
  readonly heartbeatMs: number
  readonly snapshotLogBytes: number
  readonly callsPerSecond: number
  readonly promoteAfterMs: number
  /** The instances have the plugin `backup`, with a place that outlives them. */
  readonly hasBucket: boolean
  /** The longest way of a request to the bucket, and of its answer. */
  readonly bucketMs: number
  /** Added to the write of a backup; up to 2 s of it to that of another file. */
  readonly uploadMs: number
  /** What happens to some of the first instances while they found the cluster. */
  readonly foundingFault: FaultKind | undefined
}

const FAULTS = ['kill', 'kill', 'pause', 'partition'] as const
/** `isolation`: new instances start while they can reach none of the others. */
export type FaultKind = (typeof FAULTS)[number] | 'isolation'

const CHANGES = ['surge', 'unavailable', 'blueGreen', 'scale', 'scale', 'demote', 'promote'] as const
export type ChangeKind = (typeof CHANGES)[number]

const TOTAL_STOPS = [
  'restartAll',
  'stopAll',
  'stopAll',
  'stopAll',
  'takeTurns',
  'takeTurns',
  'returnUnlisted',
  'crashAll',
  'loseAll',
] as const
const RELEASES = [
  'failedRelease',
  'failedRelease',
  'failedRelease',
  'switchBack',
  'switchBack',
  'evict',
  'addPlugin',
] as const
const FORKS = ['outage', 'expiry', 'drill', 'fork'] as const
export type EpisodeKind = (typeof TOTAL_STOPS | typeof RELEASES | typeof FORKS)[number]

/** A change by the platform or an operator, a fault, or both at once; or else an episode, which has its own faults. */
export interface Step {
  readonly episode?: EpisodeKind
  readonly change: ChangeKind | undefined
  readonly fault: FaultKind | undefined
  /** Quiet time follows, after which the membership is checked. */
  readonly settles: boolean
  /** Seeds the choices of the step, which depend on the instances of that moment. */
  readonly pick: number
}

export interface Plan {
  readonly options: PlanOptions
  readonly profile: Profile
  /** The steps, under the name by which the command line narrows them. */
  readonly faults: readonly Step[]
  /** Calls are not planned: they arrive at `callsPerSecond`. */
  readonly operations: readonly never[]
}

export function drawPlan(options: PlanOptions): Plan {
  const swarm = new Stream(options.seed, 'deploys')
  const hasFaults = swarm.chance(0.7)
  const nodes = swarm.pick([3, 3, 3, 4, 4, 5, 5, 6, 6, 7, 9])
  const profile: Profile = {
    nodes: options.nodes || nodes,
    startSpreadMs: swarm.pick([0, 20, 300, 2000]),
    dnsLagMs: swarm.chance(0.6) ? swarm.scaled(50, 4000) : 0,
    zones: swarm.pick([0, 0, 2, 3, 3]),
    reuseRate: swarm.pick([0, 0, 0.5, 1]),
    delayMs: swarm.scaled(0.1, 5),
    diskMs: swarm.scaled(0.1, 10),
    // Heartbeats are most of the cost of a run, so only some seeds have the default.
    heartbeatMs: swarm.chance(0.1) ? 50 : 200,
    snapshotLogBytes: swarm.chance(0.4) ? Math.floor(swarm.scaled(1000, 10_000)) : 1 << 20,
    callsPerSecond: swarm.scaled(3, 20),
    foundingFault: hasFaults && swarm.chance(0.3) ? swarm.pick(FAULTS) : undefined,
    promoteAfterMs: swarm.chance(0.2) ? 10_000 : 3000,
    hasBucket: swarm.chance(0.6) || options.directed === 'stops' || options.directed === 'forks',
    bucketMs: swarm.scaled(1, 200),
    uploadMs: swarm.pick([0, 0, 500, 12_000]),
    dnsCacheMs: swarm.pick([0, 0, 0, 2000, 5000, 15_000]),
    dnsRecords: swarm.chance(0.3) ? swarm.pick([1, 3]) : 0,
  }
  if (options.directed === 'founding') {
    const foundingFault = swarm.pick([...FAULTS, 'isolation'] as const)
    return { options, profile: { ...profile, foundingFault }, faults: [], operations: [] }
  }
  const count = Math.ceil((1 + swarm.below(4)) * (options.events / 5000))
  const faults = Array.from({ length: count }, () => drawStep(swarm, hasFaults, options.directed))
  return { options, profile, faults, operations: [] }
}

function drawStep(swarm: Stream, hasFaults: boolean, directed: PlanOptions['directed']): Step {
  const rest = { settles: swarm.chance(0.4), pick: swarm.uint32() }
  const alone = { change: undefined, fault: undefined, ...rest }
  if (directed === 'forks') return { episode: swarm.pick(FORKS), ...alone }
  if (directed === 'releases' && swarm.chance(0.2)) return { ...alone, fault: 'isolation' }
  if (directed === 'releases') return { episode: swarm.pick(RELEASES), ...alone }
  if (directed === 'stops' || swarm.chance(0.2)) return { episode: swarm.pick(TOTAL_STOPS), ...alone }
  if (swarm.chance(0.2)) return { episode: swarm.pick(RELEASES), ...alone }
  if (hasFaults && swarm.chance(0.05)) return { change: undefined, fault: 'isolation', ...rest }
  const fault = hasFaults && swarm.chance(0.65) ? swarm.pick(FAULTS) : undefined
  const change = fault === undefined || swarm.chance(0.5) ? swarm.pick(CHANGES) : undefined
  return { change, fault, ...rest }
}
