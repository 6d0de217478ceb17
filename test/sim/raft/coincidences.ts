/**
 * Coincidences that reveal the rarest bugs: a leader that lives on old responses while others elect, a voter
 * that forgets its promise, a false alarm, and a leader that knows no commit and dies. Random faults would
 * meet them once in ten thousand seeds.
 */
import { clog, deafen, keepAsking, partition, separate } from './network-faults.ts'
import { resetConnection } from './network.ts'
import type { Fault } from './plan.ts'
import { crashFor, losePower } from './process-faults.ts'
import { processInput } from './process.ts'
import { leaderOf } from './targets.ts'
import { later, type Node, type SimulatedCluster } from './cluster.ts'

type Of<Kind extends Fault['kind']> = Extract<Fault, { kind: Kind }>

/**
 * H26: messages to the leader arrive later and later, so it always receives some; then no node receives its
 * messages. It lives on old responses while the others elect.
 */
export function usurp(cluster: SimulatedCluster, { extraMs, afterMs, forMs }: Of<'usurp'>): void {
  const leader = leaderOf(cluster)
  if (!leader) return
  const { electionTimeoutMs } = cluster.profile
  cluster.counters.usurp++
  const steps = Math.ceil(extraMs / (0.6 * electionTimeoutMs))
  const muteMs = (steps * electionTimeoutMs) / 2 + afterMs
  for (let step = 0; step < steps; step++) {
    const startsMs = (step * electionTimeoutMs) / 2
    later(cluster, startsMs, 'later still', () => {
      if (cluster.calm) return
      for (let from = 0; from < cluster.slots.length; from++) {
        clog(cluster, from, leader.slot, extraMs / steps, muteMs - startsMs + forMs)
      }
    })
  }
  later(cluster, muteMs, 'mute', () => {
    if (cluster.calm) return
    partition(cluster, 'mute', leader.slot, 0, forMs)
    keepAsking(cluster, leader, 'read', forMs)
  })
}

export function transfer(cluster: SimulatedCluster, slot: number, deafMs: number): void {
  const leader = leaderOf(cluster)
  const to = cluster.slots[slot]
  if (!leader || !to || leader === to) return
  cluster.counters.transfers++
  processInput(cluster, leader, { type: 'transfer', to: to.id })
  if (deafMs > 0) deafen(cluster, leader, deafMs)
}

/** The leader, a node that helps it, and a rival. */
interface Trio {
  readonly leader: Node
  readonly helper: Node
  readonly rival: Node
}

function trioOf(cluster: SimulatedCluster, pick: number): Trio | undefined {
  const leader = leaderOf(cluster)
  const others = cluster.slots.filter((node): node is Node => node?.raft !== undefined && node !== leader)
  if (!leader || others.length < 2) return undefined
  const at = pick % others.length
  return { leader, helper: others[at]!, rival: others[(at + 1) % others.length]! }
}

/** H28, 6.4.1: the rival requests a vote from the helper just after its restart, within the lease. */
export function forgetfulVoter(cluster: SimulatedCluster, { pick, afterMs }: Of<'forgetful-voter'>): void {
  const trio = trioOf(cluster, pick)
  if (!trio) return
  const { leader, helper, rival } = trio
  const { electionTimeoutMs, leaseMs } = cluster.profile
  cluster.counters['forgetful-voter']++
  separate(cluster, leader, rival, afterMs + 2 * electionTimeoutMs)
  later(cluster, afterMs, 'a voter forgets', () => {
    if (cluster.calm) return
    separate(cluster, leader, helper, 2 * electionTimeoutMs)
    crashFor(cluster, helper, 0.1)
    keepAsking(cluster, leader, 'lease-read', leaseMs)
    keepAsking(cluster, rival, 'write', leaseMs)
  })
}

/** H28: the rival has lost its connection to the leader, but the leader lives, and so does its lease. */
export function falseAlarm(cluster: SimulatedCluster, { pick, afterMs }: Of<'false-alarm'>): void {
  const trio = trioOf(cluster, pick)
  if (!trio) return
  const { leader, rival } = trio
  const { electionTimeoutMs, leaseMs } = cluster.profile
  cluster.counters['false-alarm']++
  separate(cluster, leader, rival, 4 * electionTimeoutMs)
  later(cluster, afterMs, 'a false alarm', () => {
    if (cluster.calm) return
    processInput(cluster, rival, { type: 'peerLost', peer: leader.id })
    deafen(cluster, leader, electionTimeoutMs)
    keepAsking(cluster, leader, 'lease-read', leaseMs)
    keepAsking(cluster, rival, 'write', leaseMs)
  })
}

/**
 * The helper has lost entries that it had acknowledged, and only the leader has them; the rival never had
 * them.
 */
export function blindLeader(cluster: SimulatedCluster, { pick, cutMs, liveMs }: Of<'blind-leader'>): void {
  const trio = trioOf(cluster, pick)
  if (!trio || cluster.slots.some((node) => node?.inDoubt)) return
  const { leader, helper, rival } = trio
  cluster.counters['blind-leader']++
  separate(cluster, leader, rival, cutMs)
  separate(cluster, helper, rival, cutMs)
  keepAsking(cluster, leader, 'write', cutMs)
  later(cluster, cutMs, 'tails are lost', () => {
    if (cluster.calm) return
    losePower(cluster, helper, 1)
    crashFor(cluster, leader, 1)
    later(cluster, 2, 'wait for the blind leader', () => awaitDeath(cluster, leader, liveMs))
  })
}

function awaitDeath(cluster: SimulatedCluster, leader: Node, liveMs: number): void {
  if (cluster.calm) return
  if (!leader.raft || leader.leadership.role !== 'leader') {
    later(cluster, 1, 'wait for the blind leader', () => awaitDeath(cluster, leader, liveMs), leader)
    return
  }
  later(cluster, liveMs, 'the blind leader dies', () => {
    if (cluster.calm) return
    for (const { slot } of cluster.slots as Node[]) {
      if (slot !== leader.slot) resetConnection(cluster.network, leader.slot, slot)
    }
    crashFor(cluster, leader, 8 * cluster.profile.electionTimeoutMs)
  })
}
