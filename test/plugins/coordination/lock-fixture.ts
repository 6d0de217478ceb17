/** Simulated clusters for the tests of locks and elections. */
import type { TestContext } from 'node:test'
import type { Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

export async function coordinated(t: TestContext, nodes = 3, plugins: Config['plugins'] = {}) {
  const cluster = await testCluster({ nodes, config: { plugins: { coordination: true, ...plugins } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [a = leader, b = leader] = cluster.nodes.filter(({ name }) => name !== leader.name)
  return { cluster, leader, a, b }
}

/** The state of a promise, for checks while it is pending. Its rejection counts as handled. */
export function track<T>(promise: Promise<T>): {
  value?: T
  error?: Error & { code?: string }
  isDone: boolean
} {
  const state: ReturnType<typeof track<T>> = { isDone: false }
  promise.then(
    (value) => Object.assign(state, { value, isDone: true }),
    (error: unknown) => Object.assign(state, { error, isDone: true }),
  )
  return state
}
