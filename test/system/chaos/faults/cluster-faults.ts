/** Faults by operators and clocks: membership changes, leadership transfers, and wall clocks that jump. */
import type { Member } from '../../../../runtime/index.ts'
import { type NodeCluster, pause, soon } from '../node-cluster.ts'
import { type Fault, shuffled } from './fault.ts'

const PATIENCE = { timeoutMs: 8000 }
const REJOINED_MS = 30_000
const HOUR_MS = 3_600_000

/** A node that the operation does not affect, and that can be called. */
async function other(cluster: NodeCluster, but: string): ReturnType<NodeCluster['remote']> {
  const name = [cluster.leader, ...cluster.founders].find((each) => each !== undefined && each !== but)!
  return cluster.remote(name)
}

/** Whether it was done; an unknown outcome is checked at the end of the run. */
const tried = (work: Promise<unknown>): Promise<boolean> =>
  work.then(
    () => true,
    () => false,
  )

async function membersSeenBy(cluster: NodeCluster, but: string): Promise<readonly Member[]> {
  try {
    return await (await other(cluster, but)).cluster.members(PATIENCE)
  } catch {
    return []
  }
}

/** Whether the node is in the cluster exactly once, as a voter. */
export async function isVoter(cluster: NodeCluster, name: string): Promise<boolean> {
  const members = await membersSeenBy(cluster, name)
  const found = members.filter((member) => member.name === name)
  return found.length === 1 && found[0]!.role === 'voter'
}

export const CLUSTER_FAULTS: readonly Fault[] = [
  {
    name: 'replace',
    kind: 'cluster',
    lastsMs: [50, 1000],
    begin: async (cluster, random) => {
      const name = random.pick(cluster.founders)
      const node = cluster.node(name)
      node.expectEnd()
      const isRemoved = await tried((await other(cluster, name)).cluster.removeMember(name, PATIENCE))
      if (isRemoved) await tried(node.end(10_000))
      return async () => {
        // Removed or not, it returns without data, as another incarnation.
        await node.kill()
        node.wipe()
        await node.start()
        return isRemoved && soon(() => isVoter(cluster, name), REJOINED_MS)
      }
    },
  },
  {
    name: 'wipe',
    kind: 'cluster',
    lastsMs: [50, 2000],
    begin: async (cluster, random) => {
      const name = random.pick(cluster.founders)
      const node = cluster.node(name)
      await node.kill()
      node.wipe()
      return async () => {
        await node.start()
        return soon(() => isVoter(cluster, name), REJOINED_MS)
      }
    },
  },
  {
    name: 'demote',
    kind: 'cluster',
    lastsMs: [100, 2000],
    begin: async (cluster, random) => {
      const name = random.pick(cluster.founders)
      const isDemoted = await tried((await other(cluster, name)).cluster.demote(name, PATIENCE))
      return async () => {
        const isPromoted = await tried((await other(cluster, name)).cluster.promote(name, PATIENCE))
        return isDemoted && (isPromoted || (await isVoter(cluster, name)))
      }
    },
  },
  {
    name: 'grow',
    kind: 'cluster',
    lastsMs: [200, 3000],
    cannot: (cluster) => (cluster.spares.length === 0 ? 'there is no spare node' : undefined),
    begin: async (cluster, random) => {
      const name = cluster.spares[0]!
      const node = cluster.node(name)
      node.wipe()
      await node.start()
      const hasJoined = await soon(async () => {
        return (await membersSeenBy(cluster, name)).some((member) => member.name === name)
      }, REJOINED_MS)
      if (random.chance(0.6)) await tried((await other(cluster, name)).cluster.promote(name, PATIENCE))
      return async () => hasJoined && (await leave(cluster, name))
    },
  },
  {
    name: 'transfer',
    kind: 'cluster',
    lastsMs: [10, 50],
    begin: async (cluster, random) => {
      let done = 0
      for (const name of shuffled(cluster.founders, random)) {
        if (await tried((await cluster.remote(name)).cluster.transferLeadership(name, PATIENCE))) done++
        await pause(random.between(0, 300))
      }
      return async () => done > 0
    },
  },
  {
    name: 'clock',
    kind: 'cluster',
    lastsMs: [100, 2000],
    begin: async (cluster, random) => {
      for (const name of cluster.founders) {
        if (random.chance(0.7)) {
          const offsetMs = Math.round(random.between(-HOUR_MS, HOUR_MS))
          cluster.node(name).tell({ kind: 'wall', offsetMs })
        }
      }
      // The clock is not reset; a node that starts later uses it.
      return async () => cluster.founders.some((name) => cluster.node(name).wallOffsetMs !== 0)
    },
  },
]

/** A spare node is removed, and its data is no longer needed. */
export async function leave(cluster: NodeCluster, name: string): Promise<boolean> {
  const node = cluster.node(name)
  node.expectEnd()
  const isGone = await soon(async () => {
    const members = await membersSeenBy(cluster, name)
    if (members.length > 0 && members.every((member) => member.name !== name)) return true
    await tried((await other(cluster, name)).cluster.removeMember(name, PATIENCE))
    return false
  }, REJOINED_MS)
  await tried(node.end(5000))
  await node.kill()
  node.wipe()
  return isGone
}
