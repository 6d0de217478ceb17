/**
 * What one seed will do, as data that exists before the run, so that a failure can be minimized by removing
 * items.
 *
 * Swarm testing: each seed turns each class of fault on or off and chooses its rates. With all faults at
 * once, no run would reach the deeper states.
 */
import { UNUSED_MS } from '../../../core/raft/index.ts'
import { type Direction, direct } from './directed.ts'
import { drawFaults } from './draw-faults.ts'
import { Stream } from '../../../runtime/testing/prng.ts'

export interface Options {
  readonly seed: number
  /** Members at the founding; with 0 the seed decides. */
  readonly nodes: number
  /** The number of events in the phase with faults. */
  readonly events: number
  /** One repeated coincidence instead of random faults. */
  readonly directed?: Direction | undefined
}

/** The rates of one seed. Milliseconds are true time. */
export interface Profile {
  readonly nodes: number
  readonly electionTimeoutMs: number
  readonly heartbeatMs: number
  readonly leaseMs: number
  readonly driftMs: number
  /** How long an unused leader rests between heartbeats. Without it, no leader rests and the clients take no breaks. */
  readonly quietMs?: number
  readonly lossRate: number
  readonly duplicateRate: number
  readonly delayMs: number
  /** The share of messages that take twenty times as long: on an unordered link, others overtake them. */
  readonly tailRate: number
  /** Links keep the order of messages, like one TCP connection. */
  readonly ordered: boolean
  /** The rate of every clock is within 1 +- this. */
  readonly drift: number
  readonly diskMs: number
  readonly diskTailRate: number
  /** How late a timer may fire. */
  readonly timerLateMs: number
  /** How long a node collects inputs before it processes what the core has ready; 0 for no delay. */
  readonly turnMs: number
  /** The number of applied entries before a snapshot; 0: only when a fault requests one. */
  readonly snapshotEvery: number
  readonly snapshotBytes: number
  readonly chunkBytes: number
  /** Bytes of entries that the log keeps behind a snapshot, for slow followers. */
  readonly retainBytes: number
  /** Infinity: no entry is read back from the disk. */
  readonly cacheBytes: number
  readonly payloadBytes: number
  readonly maxMessageBytes: number
  readonly inflightBytes: number
  readonly maxReadyBytes: number
  /** Messages and their entries are frozen, so that a write through an alias throws. */
  readonly frozen: boolean
  /** Peers are notified when the process of a node ends, or its connection is reset. */
  readonly hints: boolean
  readonly membershipChanges: boolean
  /** The interval at which entries with commands are fsynced (`storage.fsync: 'interval'`); 0 for always. */
  readonly fsyncEveryMs: number
}

/** A node by number, or the leader in the highest term when the fault is due. */
export type Target = number | 'leader'

export type PartitionShape = 'halves' | 'isolate' | 'bridge' | 'one-way' | 'deaf' | 'mute'

export type Fault =
  | { at: number; kind: 'partition'; shape: PartitionShape; target: Target; bits: number; forMs: number }
  /**
   * With the hint that the peer is lost. The first node may receive nothing for a while, and so remain
   * leader.
   */
  | { at: number; kind: 'reset'; a: Target; b: number; deafMs: number }
  | { at: number; kind: 'clog'; from: number; to: number; extraMs: number; forMs: number }
  | { at: number; kind: 'replay'; picks: readonly number[] }
  | { at: number; kind: 'crash'; target: Target; downMs: number }
  | { at: number; kind: 'power-loss'; downMs: readonly number[] }
  /** One machine loses power with relaxed fsync: what its process had written may be lost. */
  | { at: number; kind: 'tail-loss'; target: Target; downMs: number }
  /** The next node that makes a received snapshot durable crashes during that. */
  | { at: number; kind: 'crash-installing'; downMs: number }
  | { at: number; kind: 'stop'; target: Target; downMs: number }
  | { at: number; kind: 'pause'; target: Target; forMs: number }
  | { at: number; kind: 'suspend'; target: Target; forMs: number }
  | { at: number; kind: 'wall-step'; target: Target; byMs: number }
  | { at: number; kind: 'disk-stall'; target: Target; forMs: number }
  /**
   * The volume has this much space for the log, and then refuses writes. The node learns it late, or by a
   * refusal. With `all`, on every machine at once.
   */
  | {
      at: number
      kind: 'disk-full'
      target: Target
      all: boolean
      roomBytes: number
      blindMs: number
      forMs: number
    }
  | { at: number; kind: 'fsync-failure'; target: Target; downMs: number }
  | { at: number; kind: 'snapshot'; target: Target }
  /**
   * Messages to the leader are delayed, then its own are lost: it lives on old responses while others elect.
   */
  | { at: number; kind: 'usurp'; extraMs: number; afterMs: number; forMs: number }
  /** A voter that has confirmed a lease restarts, while another node, long cut off, requests its vote. */
  | { at: number; kind: 'forgetful-voter'; pick: number; afterMs: number }
  /** A node without a connection to the leader considers it dead, while the lease still holds. */
  | { at: number; kind: 'false-alarm'; pick: number; afterMs: number }
  /**
   * Relaxed fsync: a node loses acknowledged entries, and the leader that has them restarts. It leads again,
   * does not know how far the log is committed, and dies soon after.
   */
  | { at: number; kind: 'blind-leader'; pick: number; cutMs: number; liveMs: number }
  /** Leadership is transferred, and the old leader receives nothing for a while. */
  | { at: number; kind: 'transfer'; to: number; deafMs: number }
  /**
   * A change that `bits` determines. The leader that accepted it crashes after `crashAfterMs`, or not at all
   * with 0.
   */
  | { at: number; kind: 'membership'; bits: number; crashAfterMs: number; downMs: number }

export type FaultKind = Fault['kind']

export type OperationKind = 'write' | 'read' | 'lease-read'

export interface Operation {
  readonly at: number
  readonly kind: OperationKind
  /** Chooses the node: one that considers itself leader, or any node with `anywhere`. */
  readonly pick: number
  readonly anywhere: boolean
  /** Entries in one proposal. */
  readonly count: number
}

export interface Plan {
  readonly options: Options
  readonly profile: Profile
  readonly faults: readonly Fault[]
  readonly operations: readonly Operation[]
  /** The end of the phase with faults, if it has enough events. */
  readonly horizonMs: number
}

export function drawPlan(options: Options): Plan {
  const swarm = new Stream(options.seed, 'swarm')
  const profile = drawProfile(options, swarm)
  const horizonMs = swarm.between(3000, 22_000) * (options.events / 5000)
  const plan: Plan = {
    options,
    profile,
    faults: drawFaults(options.seed, swarm, profile, horizonMs),
    operations: drawOperations(options.seed, swarm, horizonMs),
    horizonMs,
  }
  return options.directed === undefined ? withRests(plan) : direct(plan, options.directed)
}

/** In one seed of four, the clients take breaks in which the leader becomes quiet. The longest rest outlasts a lease. */
function withRests(plan: Plan): Plan {
  const stream = new Stream(plan.options.seed, 'rests')
  if (!stream.chance(0.25)) return plan
  const workMs = stream.between(200, 1500)
  const periodMs = workMs + UNUSED_MS + stream.between(800, 2500)
  const { electionTimeoutMs } = plan.profile
  const faults = [...plan.faults]
  // Random faults seldom meet a resting leader, so towards the end of each break it stalls or is cut off.
  for (let endMs = periodMs; endMs < plan.horizonMs; endMs += periodMs) {
    const at = endMs - electionTimeoutMs * stream.between(1, 2)
    faults.push(
      stream.chance(0.7)
        ? { at, kind: 'pause', target: 'leader', forMs: electionTimeoutMs * stream.between(0.6, 1) }
        : {
            at,
            kind: 'partition',
            shape: 'isolate',
            target: 'leader',
            bits: 0,
            forMs: 3 * electionTimeoutMs,
          },
    )
  }
  return {
    ...plan,
    faults: faults.toSorted((a, b) => a.at - b.at),
    profile: { ...plan.profile, quietMs: stream.pick([75, 120, 200]) },
    operations: plan.operations.filter(({ at }) => at % periodMs < workMs),
  }
}

function drawProfile(options: Options, swarm: Stream): Profile {
  const drawnNodes = swarm.pick([1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5])
  const on = (probability = 0.5) => swarm.chance(probability)
  const calm = on(0.1)
  const noisy = (probability = 0.5) => on(probability) && !calm
  const nodes = options.nodes || drawnNodes
  const membershipChanges = on(0.4)
  const isRelaxed = on(0.25) && nodes > 2 && !membershipChanges
  return {
    nodes,
    electionTimeoutMs: 300,
    heartbeatMs: 50,
    leaseMs: 150,
    driftMs: 10,
    lossRate: noisy() ? swarm.scaled(0.002, 0.3) : 0,
    duplicateRate: noisy() ? swarm.scaled(0.002, 0.2) : 0,
    delayMs: noisy() ? swarm.scaled(0.5, 40) : swarm.scaled(0.1, 2),
    tailRate: noisy() ? swarm.scaled(0.002, 0.1) : 0,
    ordered: on(0.4),
    drift: noisy() ? swarm.scaled(0.0001, 0.03) : 0,
    diskMs: noisy() ? swarm.scaled(0.5, 60) : swarm.scaled(0.05, 1),
    diskTailRate: noisy(0.3) ? swarm.scaled(0.002, 0.1) : 0,
    timerLateMs: noisy() ? swarm.scaled(1, 60) : 0,
    turnMs: on() ? swarm.scaled(0.2, 10) : 0,
    snapshotEvery: on() ? Math.floor(swarm.scaled(3, 100)) : 0,
    snapshotBytes: Math.floor(swarm.scaled(48, 2000)),
    chunkBytes: Math.floor(swarm.scaled(40, 1000)),
    retainBytes: on() ? 1 : Math.floor(swarm.scaled(100, 20_000)),
    cacheBytes: new Stream(options.seed, 'cache').pick([0, 300, 3000, Infinity]),
    payloadBytes: on(0.7) ? 8 : Math.floor(swarm.scaled(8, 400)),
    maxMessageBytes: on() ? 65_536 : Math.floor(swarm.scaled(100, 4000)),
    inflightBytes: on() ? 1 << 20 : Math.floor(swarm.scaled(200, 8000)),
    maxReadyBytes: on() ? 1 << 20 : Math.floor(swarm.scaled(100, 4000)),
    frozen: on(0.05),
    hints: on(),
    membershipChanges,
    fsyncEveryMs: isRelaxed ? swarm.scaled(10, 2000) : 0,
  }
}

// -------------------------------------------------------------------------------------------- operations

function drawOperations(seed: number, swarm: Stream, horizonMs: number): readonly Operation[] {
  const perSecond = swarm.scaled(5, 300)
  const readShare = swarm.pick([0, 0.2, 0.5, 0.8])
  const leaseShare = swarm.pick([0, 0.5, 1])
  const anywhere = swarm.pick([0, 0.1, 0.5])
  const burst = swarm.pick([1, 1, 4])
  const stream = new Stream(seed, 'operations')
  const operations: Operation[] = []
  for (let at = 0; at < horizonMs; at += stream.exponential(1000 / perSecond)) {
    const read = stream.chance(readShare)
    const lease = stream.chance(leaseShare)
    operations.push({
      at,
      kind: read ? (lease ? 'lease-read' : 'read') : 'write',
      pick: stream.uint32(),
      anywhere: stream.chance(anywhere),
      count: 1 + stream.below(burst),
    })
  }
  return operations
}
