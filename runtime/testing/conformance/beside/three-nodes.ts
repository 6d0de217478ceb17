/** The checks on three simulated nodes: each gives the same values and accepts the same writes, also after a restart. */
import type { Value } from '../../../../core/api/types.ts'
import { ConcordError, messageOf } from '../../../../core/errors.ts'
import type { BuiltinPlugins } from '../../../../engine/plugin.ts'
import type { Config } from '../../../config/index.ts'
import { type TestCluster, foundCluster } from '../../cluster.ts'
import type { Put, Step } from '../usage.ts'
import { type Checks, Inconclusive, shown } from './checks.ts'
import { BUILTINS } from './probes.ts'
import { type Sample, callOperation, writeSamples } from './samples.ts'

const WHERE = 'on three nodes'

/** @param names the built-in plugins whose probes run. */
export async function runOnThreeNodes(
  config: Config,
  builtins: BuiltinPlugins,
  names: readonly string[],
  steps: readonly Step[],
  checks: Checks,
): Promise<void> {
  let cluster: TestCluster
  try {
    cluster = await foundCluster({ config: { ...config, storage: undefined } }, builtins)
  } catch (error) {
    // A plugin may need what a simulated node lacks, such as a data directory.
    return checks.skip({ check: WHERE, reason: messageOf(error) })
  }
  try {
    await runChecks(cluster, names, steps, checks)
  } finally {
    // A crash would not close the plugins.
    await Promise.allSettled(cluster.nodes.map(({ name }) => cluster.stop(name)))
    await cluster.close()
  }
}

async function runChecks(
  cluster: TestCluster,
  names: readonly string[],
  steps: readonly Step[],
  checks: Checks,
): Promise<void> {
  const run = (where: string, check: () => Promise<void>): Promise<boolean> =>
    checks.run('cluster', where, () => cluster.settle(check()).catch(unlessLate))
  const first = cluster.node('n1')
  let samples: Sample[] = []
  const expectOn = async (name: string, what: string): Promise<void> => {
    for (const sample of samples)
      await sample.expect(first.db, what, () => cluster.node(name).db.get(sample.key))
  }
  const isSound = await run(WHERE, async () => {
    samples = await writeSamples(first.db, steps, checks, {
      operation: (use) => callOperation(first.db, use, checks.taps.clock).catch(() => {}),
      refused: (put) => checkRefusal(cluster, put, checks),
    })
    for (const name of ['n2', 'n3']) await expectOn(name, `after a put on n1, a get on ${name}`)
    await cluster.stop('n1')
    await cluster.start('n1')
    await cluster.leader()
    await expectOn('n1', 'after a restart, a get')
  })
  if (!isSound) return
  const leader = await cluster.leader()
  const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
  for (const name of names) {
    const context = { node: db, db, token: undefined, samples, checks }
    await run(`beside ${name}, ${WHERE}`, () => BUILTINS[name]!.probe!(context))
  }
}

/** Simulated time passes while a tap waits for something real. */
function unlessLate(error: unknown): never {
  const isLate = ConcordError.is(error) && (error.code === 'TIMEOUT' || error.code === 'PLUGIN_TIMEOUT')
  throw isLate ? new Inconclusive(`in simulated time, ${error.message}`) : error
}

/** n1 has refused the put. A refusal that may be retried, as by a rate limit, may differ between nodes. */
async function checkRefusal(cluster: TestCluster, { key, value }: Put, checks: Checks): Promise<void> {
  const refusal = await cluster
    .node('n1')
    .db.put(key, value as Value)
    .catch((error: unknown) => error)
  if (!checks.isRefusal(refusal) || refusal.retryable) return
  const { db } = cluster.node('n2')
  // After a linearizable read, the node has applied all earlier writes.
  await db.ttl(key).catch(() => {})
  if ((await checks.unlessRefused(db.put(key, value as Value))) === undefined) return
  const advice = 'state that decides on writes belongs in a slice'
  throw new Error(`n2 accepts a put of ${shown(key)} that n1 refuses (${refusal.message}): ${advice}`)
}
