/** Processes that are killed, stopped or paused, and return. */
import { soon } from '../node-cluster.ts'
import { type Fault, shuffled, victim } from './fault.ts'

const READY_MS = 20_000

export const PROCESS_FAULTS: readonly Fault[] = [
  {
    name: 'kill',
    kind: 'process',
    lastsMs: [50, 3000],
    begin: async (cluster, random) => {
      const node = cluster.node(victim(cluster, random))
      const wasRunning = node.isRunning
      await node.kill()
      return async () => {
        await node.start()
        return wasRunning && node.isRunning
      }
    },
  },
  {
    name: 'stop',
    kind: 'process',
    lastsMs: [50, 2000],
    begin: async (cluster, random) => {
      const node = cluster.node(victim(cluster, random))
      const ended = await node.stop()
      if (ended !== undefined && ended.code !== 0) {
        const message = `${node.name} was told to stop and ended with ${ended.code ?? ended.signal}`
        cluster.problems.push({ rule: 'a node stops as told', message, evidence: [ended] })
      }
      return async () => {
        await node.start()
        return ended?.code === 0 && node.isRunning
      }
    },
  },
  pause('pause', [100, 6000]),
  pause('long-pause', [6000, 30_000]),
  {
    name: 'kill-all',
    kind: 'process',
    lastsMs: [20, 1000],
    begin: async (cluster, random) => {
      const nodes = cluster.founders.map((name) => cluster.node(name))
      await Promise.all(nodes.map((node) => node.kill()))
      return async () => {
        await Promise.all(shuffled(nodes, random).map((node) => node.start()))
        return nodes.every((node) => node.isRunning)
      }
    },
  },
  {
    name: 'rolling',
    kind: 'process',
    lastsMs: [10, 50],
    begin: async (cluster, random) => {
      let done = 0
      for (const name of shuffled(cluster.founders, random)) {
        const node = cluster.node(name)
        await node.stop()
        await node.start()
        if (await soon(() => cluster.isReady(name), READY_MS)) done++
      }
      return async () => done === cluster.founders.length
    },
  },
]

function pause(name: string, lastsMs: Fault['lastsMs']): Fault {
  return {
    name,
    kind: 'process',
    lastsMs,
    begin: async (cluster, random) => {
      const node = cluster.node(victim(cluster, random))
      node.pause()
      const { isPaused } = node
      return async () => {
        node.resume()
        return isPaused
      }
    },
  }
}
