/**
 * After the faults: a majority is repaired permanently, the other nodes stay faulty, and the cluster must
 * commit within twenty election timeouts. Then all nodes are repaired, and all must catch up.
 */
import { propose, status } from '../../../core/raft/index.ts'
import { Violation } from './invariants.ts'
import { cut } from './network.ts'
import { crash, resume, start, timeOf, wake } from './process.ts'
import { leaderOf } from './targets.ts'
import { type Node, traceLine, type SimulatedCluster } from './cluster.ts'

type Advance = (cluster: SimulatedCluster) => boolean

const patience = 20

export function requireProgress(cluster: SimulatedCluster, advance: Advance): void {
  cluster.calm = true
  cluster.whenInstalling = undefined
  cluster.network.perfect = true
  // While memberships change, only the cluster knows what a majority is, so all nodes are repaired at once.
  // The same applies with relaxed fsync, because a node that lost entries grants no vote before it has caught
  // up.
  const isWhole = !cluster.profile.membershipChanges && cluster.profile.fsyncEveryMs === 0
  const broken = isWhole ? drawBroken(cluster) : []
  traceLine(cluster, () => `HEAL all but ${broken.map(({ id }) => id).join() || 'none'}`)
  const mend = breakDown(cluster, broken)
  for (const node of cluster.slots) if (node && !broken.includes(node)) heal(cluster, node)
  demandCommit(cluster, advance, 'a healed majority commits within 20 election timeouts')
  mend()
  for (const node of broken) heal(cluster, node)
  demandCommit(cluster, advance, 'a healed cluster commits within 20 election timeouts')
  demandRest(cluster, advance)
}

/** A minority that stays down, or does not receive, or cannot send. */
function drawBroken(cluster: SimulatedCluster): readonly Node[] {
  const { chance, slots } = cluster
  const most = Math.ceil(slots.length / 2) - 1
  const first = chance.below(slots.length)
  return Array.from({ length: chance.below(most + 1) }, (_, i) => slots[(first + i) % slots.length]!)
}

function breakDown(cluster: SimulatedCluster, broken: readonly Node[]): () => void {
  for (const link of cluster.network.links.flat()) {
    link.cuts = 0
    link.extraMs = 0
  }
  const pairs: [number, number][] = []
  for (const { slot } of broken) {
    const hears = cluster.chance.chance(0.3)
    const speaks = !hears && cluster.chance.chance(0.5)
    for (const { slot: other } of cluster.slots as Node[]) {
      if (other === slot) continue
      if (!hears) pairs.push([other, slot])
      if (!speaks) pairs.push([slot, other])
    }
    if (!hears && !speaks) crash(cluster, cluster.slots[slot]!)
  }
  return cut(cluster.network, pairs)
}

function heal(cluster: SimulatedCluster, node: Node): void {
  node.failsForMs = undefined
  node.diskStalledUntil = 0
  node.roomBytes = Infinity
  if (node.storageFailed) crash(cluster, node)
  if (node.pausedUntil > cluster.now) resume(cluster, node)
  if (!node.raft && node.life > 0) start(cluster, node)
}

function demandCommit(cluster: SimulatedCluster, advance: Advance, invariant: string): void {
  const { invariants, profile } = cluster
  const patienceMs = patience * profile.electionTimeoutMs
  let deadline = cluster.now + patienceMs
  let committed = invariants.states.length
  let replicated = replication(cluster)
  const before = cluster.counters.writesAcked
  let nextWrite = cluster.now
  while (cluster.counters.writesAcked === before) {
    // The log may have many entries before the new write, which may be sent one by one.
    const now = replication(cluster)
    const goesOn = now.term === replicated.term && now.matched > replicated.matched
    if (goesOn || invariants.states.length > committed) deadline = cluster.now + patienceMs
    committed = invariants.states.length
    replicated = now
    if (cluster.now >= nextWrite) {
      nextWrite = cluster.now + profile.electionTimeoutMs / 4
      proposeOne(cluster)
    }
    if (!advance(cluster) || cluster.now > deadline) {
      throw new Violation(invariant, `committed ${invariants.states.length - 1}; ${describeNodes(cluster)}`)
    }
  }
}

/** How many entries the leader of a term knows to be on the other nodes, in total. */
function replication(cluster: SimulatedCluster): { readonly term: number; readonly matched: number } {
  const leader = leaderOf(cluster)
  if (!leader?.raft) return { term: 0, matched: 0 }
  const { term, peers } = status(leader.raft)
  return { term, matched: peers.reduce((sum, { matchIndex }) => sum + matchIndex, 0) }
}

function proposeOne(cluster: SimulatedCluster): void {
  const leader = leaderOf(cluster)
  if (!leader?.raft || leader.pausedUntil > cluster.now) return
  const { invariants } = cluster
  const number = invariants.effects.length
  const data = new Uint8Array(8)
  new DataView(data.buffer).setUint32(0, number, true)
  invariants.effects.push(0)
  const ids = propose(leader.raft, timeOf(cluster, leader), [data])
  if (ids)
    leader.pendingWrites.set(ids[0]!.index, { term: ids[0]!.term, payload: number, floor: invariants.floor })
  else invariants.effects[number] = -1
  wake(cluster, leader)
}

/**
 * All members have caught up, and no read is pending. A thousand entries that are sent one by one take a
 * while, so only progress is required: at least one step in twenty election timeouts.
 */
function demandRest(cluster: SimulatedCluster, advance: Advance): void {
  const patienceMs = patience * cluster.profile.electionTimeoutMs
  let deadline = cluster.now + patienceMs
  let reached = appliedTogether(cluster)
  let nextLook = 0
  for (;;) {
    if (cluster.now >= nextLook) {
      if (isAtRest(cluster)) return
      nextLook = cluster.now + cluster.profile.heartbeatMs
      const applied = appliedTogether(cluster)
      if (applied > reached) deadline = cluster.now + patienceMs
      reached = applied
    }
    if (!advance(cluster) || cluster.now > deadline) {
      throw new Violation(
        'a healed cluster goes on to rest, a step in 20 election timeouts',
        describeNodes(cluster),
      )
    }
  }
}

const appliedTogether = ({ slots }: SimulatedCluster): number =>
  slots.reduce((sum, node) => sum + (node?.model.applied.index ?? 0), 0)

function isAtRest(cluster: SimulatedCluster): boolean {
  const leader = leaderOf(cluster)
  if (!leader?.raft) return false
  const { membership, commitIndex, lastIndex } = status(leader.raft)
  if (commitIndex !== lastIndex || membership.outgoing.length > 0) return false
  return [...membership.voters, ...membership.learners].every((id) => {
    const node = cluster.byId.get(id)!
    return (
      node.model.applied.index === commitIndex &&
      node.coreReads.size === 0 &&
      node.waitingReads.length === 0 &&
      !node.isHandingOver
    )
  })
}

function describeNodes(cluster: SimulatedCluster): string {
  const lines = cluster.slots.map((node) => {
    if (!node?.raft) return `${node?.id ?? '-'} down`
    const { role, term, leader, commitIndex, lastIndex, lastTerm, durableIndex, membership } = status(
      node.raft,
    )
    return (
      `${node.id} ${role} term ${term} leader ${leader} applied ${node.model.applied.index} commit ${commitIndex} ` +
      `durable ${durableIndex} last (${lastIndex}, ${lastTerm}) voters ${membership.voters.join()} ` +
      `outgoing ${membership.outgoing.join()} learners ${membership.learners.join()} ` +
      `reads ${node.coreReads.size}+${node.waitingReads.length}`
    )
  })
  return `\n  ${lines.join('\n  ')}`
}
