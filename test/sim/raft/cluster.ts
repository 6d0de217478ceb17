/**
 * The simulated cluster: nodes, network, event queue and invariants in one record, and the loop that turns events
 * into steps. True time is `now`; nothing here uses a clock or randomness except that of the seed.
 */
import type {
  Input,
  Leadership,
  Message,
  NodeId,
  Persist,
  Raft,
  SnapshotMeta,
} from '../../../core/raft/index.ts'
import type { CheckedState } from '../../support/raft-invariants.ts'
import { EventQueue } from '../../../runtime/testing/event-queue.ts'
import type { Clocks } from '../../../runtime/testing/clocks.ts'
import { type Counters, createCounters } from './counters.ts'
import { createDisk, type Disk, type StoredSnapshot } from './disk.ts'
import { mix, mixText, mixTime } from './hash.ts'
import { chainOf, createInvariantState, type InvariantState, type ObservedNode } from './invariants.ts'
import type { Model } from './model.ts'
import { createNetwork, type Network } from './network.ts'
import type { FaultKind, Operation, Plan, Profile } from './plan.ts'
import { Stream } from '../../../runtime/testing/prng.ts'

/**
 * Messages between drivers beside those of the core: a follower asks the leader for the index of its read.
 */
export type Packet =
  | Message
  | { readonly type: 'readIndex'; readonly id: number; readonly lease: boolean }
  | { readonly type: 'readIndexResult'; readonly id: number; readonly index: number | null }

/** Work for the next turn of a node. */
export type Work =
  | { readonly type: 'packet'; readonly from: Node; readonly packet: Packet }
  | { readonly type: 'operation'; readonly operation: Operation }
  | { readonly type: 'input'; readonly input: Input }

export interface PendingWrite {
  readonly term: number
  readonly payload: number
  readonly floor: number
}

export interface PendingRead {
  readonly floor: number
  readonly kind: 'read' | 'lease-read' | 'forwarded read'
  /** The node that forwarded the read, and its number there. */
  readonly askedBy?: { readonly node: Node; readonly id: number } | undefined
}

export interface Node extends ObservedNode {
  readonly slot: number
  readonly clocks: Clocks
  readonly stream: Stream
  /** Undefined while the process is down. */
  raft: Raft | undefined
  /** The number of starts: events of an earlier one are void. */
  life: number
  /** The process has ended and is not started again. */
  retired: boolean
  checked: CheckedState | undefined
  leadership: Leadership
  /** The term in which it campaigned because its leader transferred leadership. */
  transferTerm: number
  /** A leadership transfer was requested, and has no result yet. */
  isHandingOver: boolean
  pausedUntil: number
  /** The longest lease that it has promised, as stored in its directory. */
  promisedMs: number
  /**
   * By how much the wall clock was set without a record on disk, and the part of it that is being written.
   */
  wallSetMs: number
  markingMs: number
  /** True time since when the monotonic clock has also been stopped; undefined while it runs. */
  suspendedAt: number | undefined
  mailbox: Work[]
  turnPending: boolean
  /** True time of the earliest pending timer event. */
  timerAt: number
  /** It has fired, and the next turn gives the core a tick. */
  timerIsDue: boolean
  persisting: Persist | undefined
  diskStalledUntil: number
  /** The space on its disk for the log, without term and vote; and until when that applies. */
  roomBytes: number
  fullUntil: number
  /** Before that time, its core assumes that there is space for everything. */
  seesRoomFrom: number
  /** The next write fails; the process ends, and restarts after this time. */
  failsForMs: number | undefined
  /** The core knows that a write has failed, and must send nothing more. */
  storageFailed: boolean
  /** It has lost power with relaxed fsync, and its core does not trust its last entries yet. */
  inDoubt: boolean
  /** It has ever lost entries: an earlier acknowledgement may still count. */
  hasLostTail: boolean
  snapshotting: boolean
  /** The snapshot that is being received, and the one that is being made durable. */
  receiving: { readonly meta: SnapshotMeta; readonly term: number; readonly bytes: number[] } | undefined
  committing: StoredSnapshot | undefined
  previousSnapshot: StoredSnapshot | undefined
  compacting: number
  readonly pendingWrites: Map<number, PendingWrite>
  /** Reads of its own core, those forwarded to another driver, and those that wait for the machine. */
  readonly coreReads: Map<number, PendingRead>
  readonly remoteReads: Map<number, PendingRead>
  waitingReads: { readonly index: number; readonly read: PendingRead }[]
}

/** An old message, with its sender and receiver. */
export interface Delivery {
  readonly from: Node
  readonly to: Node
  readonly packet: Packet
}

export type Task = () => Input | undefined | void

export interface SimulationEvent {
  at: number
  sequence: number
  readonly kind: 'packet' | 'timer' | 'turn' | 'task'
  readonly node: Node | undefined
  readonly life: number
  readonly from: Node | undefined
  readonly connection: number
  readonly packet: Packet | undefined
  /** What it returns is an input for the node. */
  readonly run: Task | undefined
  readonly label: string
}

export interface SimulatedCluster {
  readonly plan: Plan
  readonly profile: Profile
  readonly counters: Counters
  readonly invariants: InvariantState
  readonly eventQueue: EventQueue<SimulationEvent>
  readonly network: Network<Delivery>
  readonly founding: StoredSnapshot
  /** The current incarnation of each slot. */
  readonly slots: (Node | undefined)[]
  readonly byId: Map<NodeId, Node>
  readonly chance: Stream
  /** Receives one line for each event; undefined without `--trace`. */
  readonly trace: ((line: string) => void) | undefined
  now: number
  events: number
  traceHash: number
  nextSerial: number
  nextReadId: number
  /** The plan ends no process, so every clock anchor survives. */
  readonly noRestarts: boolean
  /** By how much wall clocks were set forward while their nodes did not run, in total. */
  wallAheadMs: number
  /** Called when a node begins to make a received snapshot durable. */
  whenInstalling: ((node: Node) => void) | undefined
  /** The faults have ended, and what is repaired stays so. */
  calm: boolean
}

export const freeSlots = 2

const ending: ReadonlySet<FaultKind> = new Set<FaultKind>([
  'crash',
  'power-loss',
  'crash-installing',
  'stop',
  'fsync-failure',
  'tail-loss',
  'forgetful-voter',
  'blind-leader',
])

export function createCluster(plan: Plan, trace?: (line: string) => void): SimulatedCluster {
  const { profile } = plan
  const { seed } = plan.options
  const slots = profile.nodes + (profile.membershipChanges ? freeSlots : 0)
  const counters = createCounters()
  const founding = foundingSnapshot(profile.nodes)
  return {
    plan,
    profile,
    counters,
    invariants: createInvariantState(counters, { applied: founding.meta, hash: 0 }),
    eventQueue: new EventQueue(),
    network: createNetwork(profile, seed, slots),
    founding,
    slots: Array.from({ length: slots }, () => undefined),
    byId: new Map(),
    chance: new Stream(seed, 'world'),
    trace,
    now: 0,
    events: 0,
    traceHash: mix(1, seed),
    nextSerial: 1,
    nextReadId: 1,
    noRestarts: !plan.faults.some(
      (fault) => ending.has(fault.kind) || (fault.kind === 'membership' && fault.crashAfterMs > 0),
    ),
    wallAheadMs: 0,
    whenInstalling: undefined,
    calm: false,
  }
}

export function memberInfo(id: NodeId) {
  const [name, incarnation] = id.split('/') as [string, string]
  return { name, incarnation, address: `${name}:4100` }
}

function foundingSnapshot(nodes: number): StoredSnapshot {
  const voters = Array.from({ length: nodes }, (_, slot) => nodeId(slot, 0))
  const members = Object.fromEntries(voters.map((id) => [id, memberInfo(id)]))
  const membership = { voters, outgoing: [], learners: [], members, removed: [] }
  return { meta: { index: 0, term: 0, clusterTime: 0, wallTime: 0, membership }, data: new Uint8Array(8) }
}

function nodeId(slot: number, incarnation: number): NodeId {
  return `n${slot + 1}/${String.fromCharCode(97 + incarnation)}`
}

/** A new incarnation in a slot, with an empty disk; not started. */
export function addNode(cluster: SimulatedCluster, slot: number): Node {
  const previous = cluster.slots[slot]
  const incarnation = previous ? previous.id.charCodeAt(3) - 96 : 0
  const id = nodeId(slot, incarnation)
  const { seed } = cluster.plan.options
  const disk = createDisk(cluster.founding)
  const stream = new Stream(seed, `node:${id}`)
  const model: Model = { applied: cluster.founding.meta, hash: 0 }
  const node: Node = {
    id,
    slot,
    serial: cluster.nextSerial++,
    disk,
    chain: chainOf(cluster.invariants, disk),
    model,
    stream,
    clocks: drawClocks(cluster, stream),
    raft: undefined,
    life: 0,
    retired: false,
    checked: undefined,
    leadership: { term: 0, role: 'follower', leader: null, established: false },
    transferTerm: 0,
    isHandingOver: false,
    pausedUntil: 0,
    promisedMs: 0,
    wallSetMs: 0,
    markingMs: 0,
    suspendedAt: undefined,
    mailbox: [],
    turnPending: false,
    timerAt: Infinity,
    timerIsDue: false,
    persisting: undefined,
    diskStalledUntil: 0,
    roomBytes: Infinity,
    fullUntil: 0,
    seesRoomFrom: 0,
    failsForMs: undefined,
    storageFailed: false,
    inDoubt: false,
    hasLostTail: false,
    snapshotting: false,
    receiving: undefined,
    committing: undefined,
    previousSnapshot: undefined,
    compacting: 0,
    pendingWrites: new Map(),
    coreReads: new Map(),
    remoteReads: new Map(),
    waitingReads: [],
  }
  if (previous) {
    previous.retired = true
    cluster.counters.incarnations++
  }
  cluster.slots[slot] = node
  cluster.byId.set(id, node)
  return node
}

const DAY_MS = 86_400_000

/** Monotonic clocks drift within limits; wall clocks differ by days. */
function drawClocks(cluster: SimulatedCluster, stream: Stream): Clocks {
  const { drift } = cluster.profile
  return {
    rate: 1 + drift * stream.pick([-1, 1, 2 * stream.float() - 1]),
    origin: stream.between(0, 1e6),
    wallOffset: 1.7e12 + stream.between(-DAY_MS, DAY_MS),
    suspendedMs: 0,
  }
}

export function diskOf(cluster: SimulatedCluster, id: NodeId): Disk | undefined {
  return cluster.byId.get(id)?.disk
}

// -------------------------------------------------------------------------------------------------- events

/** Schedules an event of the cluster or, with a node, one that is void after the node has ended. */
export function later(
  cluster: SimulatedCluster,
  delayMs: number,
  label: string,
  run: Task,
  node?: Node,
): void {
  cluster.eventQueue.add({
    at: cluster.now + delayMs,
    sequence: 0,
    kind: 'task',
    node,
    life: node?.life ?? 0,
    from: undefined,
    connection: 0,
    packet: undefined,
    run,
    label,
  })
}

export function nodeEvent(cluster: SimulatedCluster, at: number, kind: 'timer' | 'turn', node: Node): void {
  cluster.eventQueue.add({
    at,
    sequence: 0,
    kind,
    node,
    life: node.life,
    from: undefined,
    connection: 0,
    packet: undefined,
    run: undefined,
    label: kind,
  })
}

export function noteTrace(cluster: SimulatedCluster, label: string, slot: number): void {
  cluster.traceHash = mixText(mix(mixTime(cluster.traceHash, cluster.now), slot), label)
}

export function traceLine(cluster: SimulatedCluster, text: () => string): void {
  cluster.trace?.(`${cluster.now.toFixed(2).padStart(10)}  ${text()}`)
}
