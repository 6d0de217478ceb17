/** Disks that are full, slow, or fail. */
import { soon } from '../node-cluster.ts'
import { type Fault, shuffled, victim } from './fault.ts'

/** The exit code of a node whose disk has failed. */
const STORAGE_EXIT = 4
/** The time within which a node with pending writes uses its disk. */
const MEETS_MS = 3000
const NO_SHIM = 'there is no library of false fsyncs'

export const DISK_FAULTS: readonly Fault[] = [
  {
    name: 'disk-full',
    kind: 'disk',
    lastsMs: [1500, 6000],
    cannot: (cluster) => {
      if (cluster.volumes.size > 0) return undefined
      return `no volume can be mounted: ${cluster.noVolumes ?? 'none was asked for'}`
    },
    begin: async (cluster, random) => {
      const names = shuffled([...cluster.volumes.keys()], random)
      const full = random.chance(0.3) ? names : names.slice(0, 1)
      let bytes = 0
      for (const name of full) bytes += cluster.volumes.get(name)!.fill()
      return async () => {
        for (const name of full) cluster.volumes.get(name)!.clear()
        return bytes > 0
      }
    },
  },
  {
    name: 'fsync-error',
    kind: 'disk',
    lastsMs: [200, 2000],
    cannot: (cluster) => (cluster.node(cluster.founders[0]!).plan.lever === undefined ? NO_SHIM : undefined),
    begin: async (cluster, random) => {
      const node = cluster.node(victim(cluster, random))
      const lever = node.plan.lever!
      const before = lever.count.failed
      cluster.mayFail.set(node.name, STORAGE_EXIT)
      lever.set('fail')
      return async () => {
        // A node stops at its first failed fsync.
        const hasFailed = await soon(() => lever.count.failed > before, MEETS_MS)
        const isDown = !hasFailed || (await soon(() => !node.isRunning, 15_000))
        lever.set('as ever')
        if (!isDown) {
          const message = `${node.name} goes on after an fsync has failed`
          cluster.problems.push({ rule: 'a failed fsync ends the node', message, evidence: [] })
        }
        await node.start()
        cluster.mayFail.delete(node.name)
        return hasFailed
      }
    },
  },
  {
    name: 'fsync-slow',
    kind: 'disk',
    lastsMs: [500, 4000],
    cannot: (cluster) => (cluster.node(cluster.founders[0]!).plan.lever === undefined ? NO_SHIM : undefined),
    begin: async (cluster, random) => {
      const lever = cluster.node(victim(cluster, random)).plan.lever!
      const before = lever.count.slowed
      lever.set('slow')
      return async () => {
        const wasSlow = await soon(() => lever.count.slowed > before, MEETS_MS)
        lever.set('as ever')
        return wasSlow
      }
    },
  },
]
