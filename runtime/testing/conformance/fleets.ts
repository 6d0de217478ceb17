/**
 * Lets `pluginConformance`, the test for plugin authors, imitate a rolling deployment. During a deployment, some
 * processes of a store have the old config and some have the new one, and a plugin must cope with that.
 *
 * A `Fleet` is the set of processes of one store, and lets the test (release.ts) replace them one at a time. Each
 * "process" is really just an open store inside the test's own process. There is a fleet for each kind of store in
 * which processes can have different configs:
 *
 * - `clusterFleet`: three nodes of a cluster, in simulated time.
 * - `sharedFleet`: two processes with the option `shared`. One of them runs the node, and both use it as clients.
 * - `postgresFleet`: two processes that keep their store in the same PostgreSQL database.
 *
 * Each function takes `first`, the config with which all processes begin, and `builtins`, the built-in plugins that a
 * config may name.
 */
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
import { TIMEOUT_MS } from './beside/checks.ts'

/**
 * How long a cluster runs before a node is replaced. A restarted node applies the recent log entries again, with the
 * plugin's new config, and stops if plugin code now fails on an entry that had succeeded. It can notice that only if
 * the leader has had time to record those successes in the log (engine/node/member-checks/slice-failures.ts).
 */
const BETWEEN_RESTARTS_MS = 2000

export type Process = Pick<Store, 'get' | 'put'> & Pick<Concord, 'ready' | 'close'>

/** The processes of one store. */
export interface Fleet {
  readonly processes: readonly Process[]
  /**
   * Replaces the process at index `at` by one with this config, and waits until the new one is ready. If this rejects,
   * the other processes still run.
   */
  replace(at: number, config: Config): Promise<void>
  /** Waits for `work`. In a simulated cluster, this also lets simulated time pass, without which `work` could hang. */
  settle<T>(work: Promise<T>): Promise<T>
  /** Lets `ms` pass on the clock of the store, which is real or simulated. */
  wait(ms: number): Promise<void>
  close(): Promise<void>
}

export async function clusterFleet(first: Config, builtins: BuiltinPlugins): Promise<Fleet> {
  const cluster = await foundCluster({ config: { ...first, storage: {} } }, builtins)
  const names = cluster.nodes.map(({ name }) => name)
  return {
    get processes() {
      return names.map((name) => cluster.node(name)).flatMap((node) => (node.isUp ? node.db : []))
    },
    async replace(at, config) {
      await cluster.advance(BETWEEN_RESTARTS_MS)
      await cluster.stop(names[at]!)
      const node = await cluster.start(names[at]!, {}, { ...config, storage: {} })
      await node.db.ready({ timeoutMs: TIMEOUT_MS }).catch(async (error: unknown) => {
        if (node.isUp) await cluster.stop(node.name)
        throw error
      })
      await cluster.leader()
    },
    settle: (work) => cluster.settle(work),
    wait: (ms) => cluster.advance(ms),
    async close() {
      // Stop the nodes cleanly first. `cluster.close()` ends them as a crash would, which does not close their plugins.
      await Promise.allSettled(names.map((name) => cluster.stop(name)))
      await cluster.close()
    },
  }
}

export async function sharedFleet(first: Config, builtins: BuiltinPlugins): Promise<Fleet> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-conformance-'))
  const storage = { dir, fsync: 'never' } as const
  // A `Participant` represents one process among those that share a node. The public `open()` would give all stores of
  // this directory the same participant, because they are in one real process. So create a participant for each store
  // here, which makes the store act as a separate process.
  const open = async (config: Config): Promise<Process> => {
    const resolved = await resolveConfig({ ...config, storage, shared: true }, { builtins })
    return new Handles(new Participant(resolved, { ...systemPorts, act: {} }), builtins).open(resolved)
  }
  return realFleet(first, open, () => rm(dir, { recursive: true, force: true }))
}

export function postgresFleet(
  first: Config,
  builtins: BuiltinPlugins,
  storage: NonNullable<Config['storage']>,
): Promise<Fleet> {
  const open = async (config: Config): Promise<Process> =>
    openResolved(await resolveConfig({ ...config, storage }, { builtins }), { openEndpoint: undefined })
  return realFleet(first, open, async () => undefined)
}

/**
 * Starts a fleet of two processes in real time. `replace` closes the old process only after the new one is ready, as a
 * rolling reload does.
 */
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
      await db.ready({ timeoutMs: TIMEOUT_MS }).catch(async (error: unknown) => {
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
