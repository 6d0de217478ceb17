/** Advances the simulation, and compares the nodes at intervals. */
import { Violation } from '../raft/invariants.ts'
import { fail, running, type SimulatedCluster } from './cluster.ts'

/** Events between two comparisons of the states of all nodes. */
const COMPARE_EVERY = 100
/** The number of events at the same time above which nodes are in an endless loop. */
const MAX_EVENTS_AT_ONCE = 100_000

export async function step(cluster: SimulatedCluster): Promise<void> {
  const { simulation } = cluster
  const { now } = simulation
  // While every running node sets up its plugins, no simulated time passes.
  if (simulation.nextAt === undefined) await simulation.settled()
  if (!(await simulation.step())) throw new Violation('something happens', 'the simulation stands still')
  cluster.atOnce = simulation.now === now ? cluster.atOnce + 1 : 0
  if (cluster.atOnce > MAX_EVENTS_AT_ONCE) throw new Violation('time passes', `it stands at ${now} ms`)
  if (simulation.events % COMPARE_EVERY === 0) await compare(cluster)
  if (cluster.failure !== undefined) throw cluster.failure as Error
}

export async function passes(
  cluster: SimulatedCluster,
  forMs: number,
  until: () => boolean,
): Promise<boolean> {
  const latest = cluster.simulation.now + forMs
  while (!until()) {
    if (cluster.simulation.now > latest) return false
    await step(cluster)
  }
  return true
}

/** Nodes that have applied the same entries have the same state. */
async function compare(cluster: SimulatedCluster): Promise<void> {
  for (const { name, node } of running(cluster)) {
    const status = await node!.status().catch(() => undefined)
    if (status === undefined) continue
    const { stateHash, members, role, commitIndex, lastIndex, term } = status
    cluster.counters.statesCompared++
    const known = cluster.states.get(stateHash.index)
    if (known === undefined) cluster.states.set(stateHash.index, stateHash.hash)
    else if (known !== stateHash.hash)
      fail(cluster, new Violation('one state at each index', `${name} at ${stateHash.index}`))
    // A membership change that has begun is in the log after the committed entries.
    if (role !== 'leader' || commitIndex !== lastIndex) continue
    closeWound(cluster, members)
    if (cluster.leader === `${name} ${term}`)
      cluster.voters = members.filter((each) => each.role === 'voter').length
  }
}

/** A lost copy is restored when the cluster has accepted the new computer. */
function closeWound(
  cluster: SimulatedCluster,
  members: readonly { readonly id: string; readonly name: string }[],
): void {
  const member = cluster.members.find(({ name }) => name === cluster.wounded)
  const node = member?.node
  if (member === undefined || node === undefined || !member.isReplaced) return
  const same = members.filter(({ name }) => name === member.name)
  const whenKnown = ({ node: { id } }: { readonly node: { readonly id: string } }): void => {
    if (same.length !== 1 || same[0]!.id !== id) return
    member.isReplaced = false
    cluster.wounded = undefined
  }
  node.status().then(whenKnown, () => {})
}
