/**
 * The cluster of one run: computers with real nodes, the network between them, the history of the clients, and
 * what no node can know about the others.
 */
import { nextTick } from 'node:process'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import type { Clocks } from '../../../runtime/testing/clocks.ts'
import { Computer } from '../../../runtime/testing/computer.ts'
import type { Stream } from '../../../runtime/testing/prng.ts'
import { Simulation } from '../../../runtime/testing/simulation.ts'
import { mixText } from '../raft/hash.ts'
import { CoordinationChecker } from '../../support/coordination/checker.ts'
import { ScheduleChecker } from '../../support/coordination/schedule-checker.ts'
import type { ScheduleWorkload } from '../../support/coordination/schedule-workload.ts'
import type { CoordinationWorkload } from '../../support/coordination/workload.ts'
import type { WatchChecker } from '../../support/watches/watch-checker.ts'
import { CacheChecker } from './cache-checker.ts'
import { type Counters, createCounters } from './counters.ts'
import { DurableLog } from './durable-log.ts'
import { History } from './history.ts'
import { Messages } from './message-checker.ts'
import type { Plan, Profile } from './plan.ts'
import type { BusyLoop } from './slow/busy-loop.ts'
import { NarrowNetwork } from './slow/narrow-network.ts'
import type { SlowDisk } from './slow/slow-disk.ts'

export interface Member {
  readonly name: string
  readonly computer: Computer
  readonly log: DurableLog
  node: OpenNode | undefined
  /** The application in its process that uses locks and limits. */
  workload: CoordinationWorkload | undefined
  /** The application in its process that has a schedule. */
  scheduled: ScheduleWorkload | undefined
  /** It was removed from the cluster, and is never started again. */
  isGone: boolean
  /** Its disk was replaced, and the cluster has not accepted the new computer yet. */
  isReplaced: boolean
  /** The next command of the slice finds damage on this node. */
  hasBug: boolean
  /** It has run into the bug, and may stop. */
  isBroken: boolean
  /** Until when its disk is slow, in milliseconds. */
  stallUntil: number
  /** Undefined while the capacity of its disk has never been limited. */
  slowDisk: SlowDisk | undefined
  /** Undefined while its event loop has never been busy. */
  busyLoop: BusyLoop | undefined
  /** The position of the reader of its changes, over all restarts. */
  readTo: number
}

export interface SimulatedCluster {
  readonly plan: Plan
  readonly profile: Profile
  readonly simulation: Simulation
  readonly network: NarrowNetwork
  readonly members: Member[]
  readonly history: History
  /** Of the applications that watch keys, one each. */
  readonly watchers: WatchChecker[]
  /** Undefined if the plugin `coordination` is off in this run. */
  readonly coordination: CoordinationChecker | undefined
  readonly schedule: ScheduleChecker
  /** Undefined if no application publishes in this run. */
  readonly messages: Messages | undefined
  /** Undefined if the plugin `cache` is off in this run. */
  readonly cache: CacheChecker | undefined
  /**
   * Streams of these applications. Those of killed processes end with the run, because a pending stream is
   * kept until it ends.
   */
  readonly streams: Set<AsyncIterator<unknown>>
  readonly counters: Counters
  /** Hashes of the state, by the index of its last entry. */
  readonly states: Map<number, string>
  /** The newest revision that any client knows. */
  floor: number
  /** The newest revision up to which a client has compacted the history. */
  compacted: number
  /** When each value with a TTL was sent, and its TTL. */
  readonly lives: Map<string, { readonly fromMs: number; readonly ttlMs: number }>
  /** The data of a member is lost, and the cluster has not replaced it yet. */
  wounded: string | undefined
  leader: string
  /** The current or intended number of voters, according to the leader or to the next change. */
  voters: number
  /** Members that are being removed. */
  removals: number
  /** The newest revision when a client was told that no two keys have the same badge. */
  badgesFrom: number | undefined
  /** The faults have ended, also those of slow disks. */
  isHealed: boolean
  /** A process that starts now gets no schedule. */
  isScheduleOver: boolean
  failure: unknown
  traceHash: number
  readonly trace: ((line: string) => void) | undefined
  /** Pending calls: their node and its process. */
  readonly calls: Map<number, { readonly member: Member; readonly process: Computer['process'] }>
  /** Events since the last advance of time. */
  atOnce: number
  names: number
}

export function createCluster(plan: Plan, trace?: (line: string) => void): SimulatedCluster {
  const { profile, options } = plan
  // Ticks run when no microtask is left. Nothing here waits for the event loop of the real process, which
  // would be far slower.
  const simulation = new Simulation(options.seed, (done) => nextTick(done))
  const chance = simulation.stream('network')
  const counters = createCounters()
  const cluster: SimulatedCluster = {
    plan,
    profile,
    simulation,
    network: new NarrowNetwork(simulation.clock, {
      delayMs: () => profile.delayMs * (0.3 + chance.exponential(0.7)),
      nodeOf: nameOf,
      receive: (to, arrive) => {
        const process = cluster.members.find(({ name }) => name === nameOf(to))?.computer.process
        if (process === undefined) arrive()
        else process.reach(arrive)
      },
    }),
    members: [],
    history: new History(),
    watchers: [],
    coordination: profile.hasCoordination ? new CoordinationChecker() : undefined,
    schedule: new ScheduleChecker(),
    messages: profile.hasMessages ? new Messages() : undefined,
    cache: profile.cacheBytes === undefined ? undefined : new CacheChecker(),
    streams: new Set(),
    counters,
    states: new Map(),
    lives: new Map(),
    floor: 0,
    compacted: 0,
    wounded: undefined,
    leader: '',
    voters: 0,
    removals: 0,
    badgesFrom: undefined,
    isHealed: false,
    isScheduleOver: false,
    failure: undefined,
    traceHash: 0,
    trace,
    calls: new Map(),
    atOnce: 0,
    names: 0,
  }
  cluster.network.loses = (from, to, what) => {
    if (!chance.chance(profile.lossRate)) return false
    counters.lost++
    log(cluster, `lost ${what} ${from} > ${to}`)
    return true
  }
  for (let at = 0; at < profile.nodes; at++) addMember(cluster)
  return cluster
}

/** The name in an id (name and incarnation) or in an address (name and port). */
const nameOf = (to: string): string => to.split(/[/:]/, 1)[0]!

export const addressOf = (name: string): string => `${name}:4100`

export function addMember(cluster: SimulatedCluster): Member {
  const { simulation, network, profile } = cluster
  const name = `n${++cluster.names}`
  const chance = simulation.stream(`disk:${name}`)
  const computer: Computer = new Computer(name, addressOf(name), clocksOf(cluster, name), {
    simulation,
    network,
    segmentBytes: profile.segmentBytes,
    diskMs: () => Math.max(0, member.stallUntil - simulation.now) + profile.diskMs * chance.exponential(1),
    queueAtDisk: (run, work, bytes) => (member.slowDisk ? member.slowDisk.add(run, work, bytes) : run()),
  })
  const member: Member = {
    name,
    computer,
    log: new DurableLog(name, cluster.counters, (membership) => {
      cluster.voters = Math.min(cluster.voters, membership.voters.length)
    }),
    node: undefined,
    workload: undefined,
    scheduled: undefined,
    isGone: false,
    isReplaced: false,
    hasBug: false,
    isBroken: false,
    stallUntil: 0,
    slowDisk: undefined,
    busyLoop: undefined,
    readTo: 0,
  }
  cluster.members.push(member)
  return member
}

function clocksOf({ simulation, profile }: SimulatedCluster, name: string): Clocks {
  const chance = simulation.stream(`clocks:${name}`)
  return {
    rate: 1 + profile.drift * chance.between(-1, 1),
    origin: chance.between(0, 1e6),
    wallOffset: 1_767_225_600_000 + profile.wallSpreadMs * chance.between(-1, 1),
    suspendedMs: 0,
  }
}

// ------------------------------------------------------------------------------------------------- checking

export function attempt(cluster: SimulatedCluster, check: () => void): void {
  try {
    check()
  } catch (error) {
    fail(cluster, error)
  }
}

/** The first violation ends the run. */
export function fail(cluster: SimulatedCluster, failure: unknown): void {
  cluster.failure ??= failure
}

export function log(cluster: SimulatedCluster, line: string): void {
  cluster.traceHash = mixText(cluster.traceHash, line)
  cluster.trace?.(`${cluster.simulation.now.toFixed(3).padStart(10)}  ${line}`)
}

/** The member that considers itself leader in the highest term. */
export function leaderOf(cluster: SimulatedCluster): Member | undefined {
  const [name] = cluster.leader.split(' ')
  return cluster.members.find((member) => member.name === name && member.node !== undefined)
}

export const running = (cluster: SimulatedCluster): Member[] =>
  cluster.members.filter(({ node }) => node !== undefined)

export const streamOf = (cluster: SimulatedCluster, purpose: string): Stream =>
  cluster.simulation.stream(purpose)
