/**
 * After the faults: all links and disks work, all processes run, the members are the founders again, and
 * every node must be ready and accept a write. A cluster that fails to reach this state has a bug.
 */
import { isVoter, leave } from './faults/cluster-faults.ts'
import { type NodeCluster, soon } from './node-cluster.ts'

const SETTLED_MS = 60_000

export async function settle(cluster: NodeCluster, log: (line: string) => void): Promise<boolean> {
  const beganMs = performance.now()
  await cluster.net.heal()
  for (const volume of cluster.volumes.values()) volume.clear()
  cluster.mayFail.clear()
  for (const node of cluster.nodes.values()) {
    node.resume()
    node.plan.lever?.set('as ever')
  }
  for (const name of cluster.founders) await comeBack(cluster, name)
  const areWell = await soon(async () => {
    for (const name of cluster.founders) {
      await comeBack(cluster, name)
      if (!(await cluster.isReady(name)) || !(await takesWrites(cluster, name))) return false
    }
    return true
  }, SETTLED_MS)
  for (const name of cluster.spares) if (cluster.node(name).isRunning) await leave(cluster, name)
  const areVoters = await soon(async () => {
    for (const name of cluster.founders) {
      if (await isVoter(cluster, name)) continue
      await promote(cluster, name)
      return false
    }
    return true
  }, SETTLED_MS)
  log(`healed, ${Math.round(performance.now() - beganMs)} ms`)
  if (!areWell) blame(cluster, 'not every node takes writes')
  if (!areVoters) blame(cluster, 'not every founder is a voter again')
  return areWell && areVoters
}

function blame(cluster: NodeCluster, what: string): void {
  const message = `${what}, ${SETTLED_MS} ms after everything was healed`
  cluster.problems.push({ rule: 'all is well in the end', message, evidence: [] })
}

/** A node that was removed returns without data. */
async function comeBack(cluster: NodeCluster, name: string): Promise<void> {
  const node = cluster.node(name)
  if (node.isRunning) return
  if (node.lastEnd?.failure?.code === 'NODE_REMOVED') node.wipe()
  await node.start()
}

/** A write that needs the whole path, and changes nothing. */
async function takesWrites(cluster: NodeCluster, name: string): Promise<boolean> {
  try {
    await (await cluster.remote(name)).delete('nothing', { timeoutMs: 3000 })
    return true
  } catch {
    return false
  }
}

async function promote(cluster: NodeCluster, name: string): Promise<void> {
  try {
    await (await cluster.remote(name)).cluster.promote(name, { timeoutMs: 5000 })
  } catch {
    // Repeated until it succeeds.
  }
}
