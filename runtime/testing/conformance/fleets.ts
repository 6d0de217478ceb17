/** The three kinds of store whose processes each have a config: a cluster, a shared node, and a store on PostgreSQL. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Store } from '../../../engine/api/store.ts'
import { sleep } from '../../../core/base/time.ts'
import type { BuiltinPlugins } from '../../../engine/plugin.ts'
import { type Config, resolveConfig } from '../../config/index.ts'
import type { Concord } from '../../lifecycle/embedded-node.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { Handles } from '../../shared-node/open-shared.ts'
import { Participant } from '../../shared-node/participant.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { foundCluster } from '../cluster.ts'

/** Long enough for the leader to record that the calls of slices have succeeded. */
const BETWEEN_RESTARTS_MS = 2000

export type Process = Pick<Store, 'get' | 'put'> & Pick<Concord, 'ready' | 'close'>

/** The processes of one store. */
export interface Fleet {
  readonly processes: readonly Process[]
  /** Replaces a process by one with this config, and waits until that is ready. If it rejects, the other processes still run. */
  replace(at: number, config: Config): Promise<void>
  /** Lets the time of the store pass while `work` is pending. */
  settle<T>(work: Promise<T>): Promise<T>
  wait(ms: number): Promise<void>
  close(): Promise<void>
}

export async function clusterFleet(first: Config, builtins: BuiltinPlugins): Promise<Fleet> {
  const cluster = await foundCluster({ config: { ...first, storage: undefined } }, builtins)
  const names = cluster.nodes.map(({ name }) => name)
  return {
    get processes() {
      return names.map((name) => cluster.node(name)).flatMap((node) => (node.isUp ? node.db : []))
    },
    async replace(at, config) {
      await cluster.advance(BETWEEN_RESTARTS_MS)
      await cluster.stop(names[at]!)
      const node = await cluster.start(names[at]!, {}, { ...config, storage: undefined })
      await node.db.ready().catch(async (error: unknown) => {
        if (node.isUp) await cluster.stop(node.name)
        throw error
      })
      await cluster.leader()
    },
    settle: (work) => cluster.settle(work),
    wait: (ms) => cluster.advance(ms),
    async close() {
      // A crash would not close the plugins.
      await Promise.allSettled(names.map((name) => cluster.stop(name)))
      await cluster.close()
    },
  }
}

export async function sharedFleet(first: Config, builtins: BuiltinPlugins): Promise<Fleet> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-conformance-'))
  const storage = { dir, fsync: 'never' } as const
  // `open` would make one participant for all handles of this process.
  const open = async (config: Config): Promise<Process> => {
    const resolved = await resolveConfig({ ...config, storage, shared: true }, { builtins })
    return new Handles(new Participant(resolved, { ...systemPorts, act: {} }), builtins).open(resolved)
  }
  return realFleet(first, open, () => rm(dir, { recursive: true, force: true }))
}

export function postgresFleet(
  first: Config,
  builtins: BuiltinPlugins,
  storage: Config['storage'],
): Promise<Fleet> {
  const open = async (config: Config): Promise<Process> =>
    openResolved(await resolveConfig({ ...config, storage }, { builtins }), { openEndpoint: undefined })
  return realFleet(first, open, async () => undefined)
}

/** Two processes. Each one ends only when its replacement is ready, as in a rolling reload. */
async function realFleet(
  first: Config,
  open: (config: Config) => Promise<Process>,
  cleanUp: () => Promise<void>,
): Promise<Fleet> {
  const processes: Process[] = []
  const fleet: Fleet = {
    processes,
    async replace(at, config) {
      const db = await open(config)
      await db.ready().catch(async (error: unknown) => {
        await db.close()
        throw error
      })
      const previous = processes[at]
      processes[at] = db
      await previous?.close()
    },
    settle: (work) => work,
    wait: (ms) => sleep(systemPorts.clock, ms, { keepAlive: true }),
    async close() {
      await Promise.allSettled(processes.map((db) => db.close()))
      await cleanUp()
    },
  }
  try {
    for (const at of [0, 1]) await fleet.replace(at, first)
  } catch (error) {
    await fleet.close()
    throw error
  }
  return fleet
}
