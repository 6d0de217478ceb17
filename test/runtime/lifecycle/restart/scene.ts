/** A simulated cluster of four, one of whose followers is about to be removed. */
import type { TestContext } from 'node:test'
import type { Concord } from '../../../../runtime/index.ts'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../../runtime/testing/index.ts'

const PLUGINS = {
  autopilot: { ephemeral: true, removeAfterMs: 5000 },
  'event-stream': true,
  coordination: true,
}
export const PATIENT = { timeoutMs: 60_000 }

interface Scene {
  readonly cluster: TestCluster
  /** The leader. */
  readonly stays: Concord
  /** A follower, with its name and its id. */
  readonly db: Concord
  readonly name: string
  readonly id: string
  /** Resolves when the cluster has removed that follower. */
  readonly removed: () => Promise<void>
}

export const idOf = async (db: Concord): Promise<string> => (await db.status(PATIENT)).node.id

export async function sceneOf(t: TestContext, config: TestClusterOptions['config'] = {}): Promise<Scene> {
  const cluster = await testCluster({ nodes: 4, discovery: true, config: { plugins: PLUGINS, ...config } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { db, name } = cluster.nodes.find((node) => node.name !== leader.name)!
  const id = await idOf(db)
  await leader.db.put('before', 1)
  const isGone = async (): Promise<boolean> =>
    !(await leader.db.cluster.members()).some((one) => one.id === id)
  return { cluster, stays: leader.db, db, name, id, removed: () => cluster.until(isGone) }
}

export const nextRestart = (db: Concord): Promise<string> =>
  new Promise((resolve) => db.on('restart', ({ reason }) => resolve(reason)))
