/**
 * The process around one core: it starts from a disk, processes turns, and ends in every way that a process
 * can.
 *
 * A turn is that of the real node (`engine/raft-driver/`): first the inputs of network and disk, then the timer,
 * then each `Ready` (carry-out.ts).
 */
import {
  commitRecord,
  createRaft,
  hasReady,
  type Input,
  nextDeadline,
  type Persist,
  quietMs,
  quietUntilMs,
  type Raft,
  type RaftConfig,
  setRoom,
  status,
  step,
  takeReady,
  type Time,
} from '../../../core/raft/index.ts'
import { checkInvariants } from '../../support/raft-invariants.ts'
import { carryOut } from './carry-out.ts'
import { dropPending, receivePacket, runOperation } from './clients.ts'
import { suspendMachine, readClocks, trueTimeOf } from '../../../runtime/testing/clocks.ts'
import { compactLog, termOnDisk } from './disk.ts'
import { mix } from './hash.ts'
import { checkCommitIndex, checkState } from './commit-invariants.ts'
import { chainEnd, chainOf, claim, Violation } from './invariants.ts'
import { modelFrom } from './model.ts'
import { linkOf, resetConnection } from './network.ts'
import { finishPersist, fits, resetForPersist, storeSnapshot } from './store.ts'
import { later, type Node, nodeEvent, traceLine, type Work, type SimulatedCluster } from './cluster.ts'

/** Disk space that is reserved for entries that other nodes have appended; new commands must not use it. */
const RESERVE_BYTES = 1000
/** One turn in so many stores the commit record. */
const RECORD_EVERY = 5

// ----------------------------------------------------------------------------------------------- start, end

export function start(cluster: SimulatedCluster, node: Node): void {
  if (node.raft || node.retired) return
  const { disk } = node
  const { meta } = disk.snapshot
  node.life++
  node.model = { applied: meta, hash: 0 }
  if (meta.index > 0) {
    node.model = modelFrom(disk.snapshot)!
    checkState(cluster.invariants, node.id, node.model)
    if (disk.base < meta.index && termOnDisk(disk, meta.index) !== meta.term) {
      cluster.counters.recoveriesBehindSnapshot++
    }
  }
  if (disk.entries.length === 0) disk.base = Math.max(disk.base, meta.index)
  node.chain = chainOf(cluster.invariants, disk)
  node.checked = undefined
  node.leadership = { term: disk.hardState.term, role: 'follower', leader: null, established: false }
  node.raft = createRaft(
    configOf(cluster, node),
    {
      hardState: disk.hardState,
      snapshot: meta,
      entries: disk.entries.slice(),
      tailInDoubt: node.inDoubt,
      committed: disk.committed,
    },
    timeOf(cluster, node),
  )
  if (node.life > 1) cluster.counters.restarts++
  traceLine(
    cluster,
    () =>
      `${node.id} starts: term ${disk.hardState.term}, vote ${disk.hardState.votedFor}, ` +
      `log ${disk.base + 1}..${chainEnd(node.chain)}, snapshot ${meta.index}`,
  )
  if (node.inDoubt) sayRegressed(cluster, node)
  later(cluster, 0, 'first turn', () => wake(cluster, node), node)
}

/**
 * New connections show the peers that earlier acknowledgements of this node are void, and old connections are
 * gone.
 */
function sayRegressed(cluster: SimulatedCluster, node: Node): void {
  for (const peer of cluster.slots) {
    if (!peer || peer === node) continue
    resetConnection(cluster.network, peer.slot, node.slot)
    processInput(cluster, peer, { type: 'peerRegressed', peer: node.id })
  }
}

function configOf(cluster: SimulatedCluster, node: Node): RaftConfig {
  const { profile } = cluster
  const { electionTimeoutMs, leaseMs } = timersOf(cluster, node)
  node.promisedMs = Math.max(node.promisedMs, leaseMs)
  return {
    id: node.id,
    electionTimeoutMs,
    heartbeatMs: profile.heartbeatMs,
    leaseMs,
    promisedMs: node.promisedMs,
    driftMs: profile.driftMs,
    quietMs: profile.quietMs && (profile.quietMs * electionTimeoutMs) / profile.electionTimeoutMs,
    maxMessageBytes: profile.maxMessageBytes,
    inflightBytes: profile.inflightBytes,
    maxPersistBytes: profile.maxReadyBytes,
    maxReadyBytes: profile.maxReadyBytes,
    retainBytes: profile.retainBytes,
    cacheBytes: profile.cacheBytes,
    seed: mix(mix(cluster.plan.options.seed, node.serial), node.life),
  }
}

type Timers = Pick<RaftConfig, 'electionTimeoutMs' | 'leaseMs'>

/** In some runs the configs of nodes differ, and change with each start: a rolling change of the timers. */
function timersOf({ profile, plan }: SimulatedCluster, node: Node): Timers {
  const { seed } = plan.options
  const { electionTimeoutMs, leaseMs, driftMs } = profile
  if (mix(seed, 0x1ea5e) % 4 !== 0) return { electionTimeoutMs, leaseMs }
  const choices: readonly Timers[] = [
    { electionTimeoutMs: electionTimeoutMs / 2, leaseMs: leaseMs / 3 },
    { electionTimeoutMs, leaseMs },
    { electionTimeoutMs, leaseMs: electionTimeoutMs - driftMs },
  ]
  return choices[mix(mix(seed, node.serial), node.life) % choices.length]!
}

/** Ends the process at once: memory is lost, and each write in flight is either complete or missing. */
export function crash(cluster: SimulatedCluster, node: Node): void {
  if (!node.raft) return
  traceLine(cluster, () => `${node.id} crashes`)
  const { persisting } = node
  if (persisting) {
    cluster.counters.crashesWhilePersisting++
    finishSomeOf(node, persisting)
  }
  if (node.committing) {
    cluster.counters.crashesWhileInstalling++
    if (node.stream.chance(0.5)) storeSnapshot(node, node.committing)
  }
  if (node.compacting > 0 && !persisting && node.stream.chance(0.5)) compactLog(node.disk, node.compacting)
  endProcess(cluster, node)
}

function finishSomeOf(node: Node, persist: Persist): void {
  const stage = node.stream.below(persist.reset ? 3 : 2)
  if (stage === 0) return
  if (stage === 1 && persist.reset) resetForPersist(node, persist.reset)
  else if (fits(node, persist)) finishPersist(node, persist)
}

/** Ends the process after its current writes are complete. */
export function stopCleanly(cluster: SimulatedCluster, node: Node): void {
  if (!node.raft) return
  traceLine(cluster, () => `${node.id} stops`)
  if (node.persisting && fits(node, node.persisting)) finishPersist(node, node.persisting)
  endProcess(cluster, node)
}

function endProcess(cluster: SimulatedCluster, node: Node): void {
  cluster.wallAheadMs += Math.max(0, node.wallSetMs)
  node.wallSetMs = 0
  node.raft = undefined
  node.life++
  node.mailbox = []
  node.turnPending = false
  node.timerAt = Infinity
  node.timerIsDue = false
  node.persisting = undefined
  node.snapshotting = false
  node.receiving = undefined
  node.committing = undefined
  node.compacting = 0
  node.isHandingOver = false
  node.pausedUntil = 0
  runClock(cluster, node)
  node.failsForMs = undefined
  node.storageFailed = false
  dropPending(cluster, node)
  if (cluster.profile.hints) hintPeers(cluster, node)
}

/** What a reset connection and a refused reconnect show the peers. */
function hintPeers(cluster: SimulatedCluster, node: Node): void {
  for (const peer of cluster.slots) {
    if (!peer?.raft || peer === node || linkOf(cluster.network, peer.slot, node.slot).cuts > 0) continue
    const hint = () => {
      if (node.raft) cluster.counters.hintsTooLate++
      else processInput(cluster, peer, { type: 'peerLost', peer: node.id })
    }
    later(cluster, 1 + cluster.chance.float(), 'peer lost', hint, peer)
  }
}

// ----------------------------------------------------------------------------------------------------- turns

export function processInput(cluster: SimulatedCluster, node: Node, input: Input): void {
  hand(cluster, node, { type: 'input', input })
  if (input.type === 'storageFailed') endAfterFailure(cluster, node)
}

/**
 * The core knows that its disk has failed, runs a moment longer, and must send nothing; then the process
 * ends.
 */
function endAfterFailure(cluster: SimulatedCluster, node: Node): void {
  const downMs = node.failsForMs ?? 0
  const end = () => {
    crash(cluster, node)
    later(cluster, downMs, 'restart', () => start(cluster, node))
  }
  later(cluster, node.stream.exponential(20), 'end after a failed write', end, node)
}

/** Gives work to the node: at once, in its next turn, or when its pause has ended. */
export function hand(cluster: SimulatedCluster, node: Node, work: Work): void {
  if (!node.raft) return
  node.mailbox.push(work)
  if (node.pausedUntil > cluster.now || node.turnPending) return
  if (cluster.profile.turnMs === 0) {
    wake(cluster, node)
    return
  }
  node.turnPending = true
  nodeEvent(cluster, cluster.now + node.stream.float() * cluster.profile.turnMs, 'turn', node)
}

export function timeOf(cluster: SimulatedCluster, node: Node): Time {
  return readClocks(node.clocks, cluster.now)
}

/** One turn. A paused node has none, and processes everything that has arrived when it continues. */
export function wake(cluster: SimulatedCluster, node: Node): void {
  const { raft } = node
  if (!raft || node.pausedUntil > cluster.now) return
  node.turnPending = false
  const works = node.mailbox
  node.mailbox = []
  const roomBytes = node.seesRoomFrom > cluster.now ? Infinity : node.roomBytes
  setRoom(raft, { commandBytes: roomBytes - RESERVE_BYTES, entryBytes: roomBytes })
  for (const work of works) perform(cluster, node, work)
  if (node.timerIsDue) {
    node.timerIsDue = false
    tick(cluster, node, raft)
  }
  drain(cluster, node, raft)
}

/** Checks that a leader whose peers have all responded during its rest still leads for an election timeout after it. */
function tick(cluster: SimulatedCluster, node: Node, raft: Raft): void {
  const time = timeOf(cluster, node)
  const restEndMs = quietUntilMs(raft)
  const peers = restEndMs === -Infinity ? [] : status(raft).peers
  step(raft, time, { type: 'tick' })
  if (peers.length === 0) return
  cluster.counters.rests++
  const { electionTimeoutMs } = timersOf(cluster, node)
  const heardAtMs = Math.min(...peers.map((peer) => peer.heardAtMs))
  const lateMs = time.monotonicMs - restEndMs
  if (heardAtMs < restEndMs - quietMs(raft)! || lateMs >= electionTimeoutMs) return
  if (time.monotonicMs - heardAtMs >= electionTimeoutMs) cluster.counters.restsWithStall++
  claim(
    status(raft).role === 'leader',
    'a rest does not count as silence of the followers',
    () => `${node.id} steps down ${lateMs.toFixed(1)} ms after its rest`,
  )
}

function perform(cluster: SimulatedCluster, node: Node, work: Work): void {
  switch (work.type) {
    case 'packet':
      receivePacket(cluster, node, work.from, work.packet)
      break
    case 'operation':
      runOperation(cluster, node, work.operation)
      break
    case 'input':
      if (work.input.type === 'storageFailed') node.storageFailed = true
      if (work.input.type === 'transfer') node.isHandingOver = true
      step(node.raft!, timeOf(cluster, node), work.input)
      break
  }
}

function drain(cluster: SimulatedCluster, node: Node, raft: Raft): void {
  for (let rounds = 0; hasReady(raft); rounds++) {
    if (rounds > 10_000) throw new Violation('the core comes to rest', `${node.id} is always ready`)
    carryOut(cluster, node, takeReady(raft))
  }
  if (node.retired) return stopCleanly(cluster, node)
  if (node.inDoubt) node.inDoubt = status(raft).tailInDoubt
  if (cluster.events % RECORD_EVERY === 0) node.disk.committed = commitRecord(raft) ?? node.disk.committed
  const before = node.checked
  node.checked = checkInvariants(raft, before)
  cluster.invariants.commitIndex = Math.max(cluster.invariants.commitIndex, node.checked.commitIndex)
  if (before && node.checked.commitIndex > before.commitIndex) {
    checkCommitIndex(node, before.term, node.checked.commitIndex, node.leadership)
  }
  setTimer(cluster, node, raft)
}

function setTimer(cluster: SimulatedCluster, node: Node, raft: Raft): void {
  const deadline = Math.max(nextDeadline(raft), quietUntilMs(raft))
  if (deadline === Infinity) return
  const at = Math.max(cluster.now, trueTimeOf(node.clocks, deadline)) + 0.001
  if (at >= node.timerAt) return
  const lateMs = cluster.calm ? 0 : cluster.profile.timerLateMs
  const late = lateMs > 0 && node.stream.chance(0.3) ? node.stream.exponential(lateMs) : 0
  if (late > cluster.profile.heartbeatMs) cluster.counters.lateTimers++
  node.timerAt = at + late
  nodeEvent(cluster, node.timerAt, 'timer', node)
}

/** A timer event; it is void when an earlier one has replaced it. */
export function timerFires(cluster: SimulatedCluster, node: Node): void {
  if (cluster.now < node.timerAt) return
  node.timerAt = Infinity
  node.timerIsDue = true
  if (!node.turnPending) wake(cluster, node)
}

// ---------------------------------------------------------------------------------------------------- pauses

/** Pauses the process: everything is late, and then arrives in a burst. */
export function pause(cluster: SimulatedCluster, node: Node, forMs: number, suspend: boolean): void {
  if (!node.raft || node.pausedUntil > cluster.now) return
  traceLine(cluster, () => `${node.id} ${suspend ? 'is suspended' : 'pauses'} for ${forMs.toFixed(1)}`)
  const { life } = node
  const until = cluster.now + forMs
  node.pausedUntil = until
  if (suspend) node.suspendedAt = cluster.now
  later(cluster, forMs, 'resume', () => {
    if (node.life === life && node.pausedUntil === until) resume(cluster, node)
  })
}

/** Ends a pause, when it is due or earlier. */
export function resume(cluster: SimulatedCluster, node: Node): void {
  traceLine(cluster, () => `${node.id} resumes`)
  runClock(cluster, node)
  node.pausedUntil = 0
  node.timerAt = Infinity
  node.timerIsDue = true
  wake(cluster, node)
}

function runClock(cluster: SimulatedCluster, node: Node): void {
  if (node.suspendedAt === undefined) return
  const setMs = suspendMachine(node.clocks, cluster.now - node.suspendedAt)
  if (node.raft) node.wallSetMs += setMs
  else cluster.wallAheadMs += setMs
  node.suspendedAt = undefined
}
