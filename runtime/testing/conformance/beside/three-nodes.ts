/**
 * Checks a plugin on a simulated cluster of three nodes, called n1, n2 and n3. This is part of `pluginConformance`, the
 * test that authors run on their plugins. It finds plugins that keep something in the memory of one node which all
 * nodes need. For example, if each node makes up its own encryption key, n2 cannot read what n1 has written.
 *
 * The test repeats the "steps" on n1, which are the calls recorded from the author's example use of the plugin. Some of
 * the written keys become "samples", for which the test notes what `get` returns on n1. It then checks that:
 *
 * - n2 refuses a put that the plugin has refused on n1;
 * - n2 and n3 return the same values for the samples, and so does n1 after a restart;
 * - the "probes" pass on a node that is not the leader. A probe is a short test of one built-in plugin's features.
 *
 * A check that throws `Inconclusive` counts as skipped instead of failed.
 */
import type { Store } from '../../../../engine/api/store.ts'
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
    cluster = await foundCluster({ config: { ...config, storage: {} } }, builtins)
  } catch (error) {
    // A plugin may need what a simulated node lacks, such as a data directory.
    return checks.skip({ check: WHERE, reason: messageOf(error) })
  }
  try {
    await runChecks(cluster, names, steps, checks)
  } finally {
    // Stop the nodes cleanly first. `cluster.close()` ends them as a crash would, which does not close their plugins.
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
  // Runs one check, and returns whether it has passed. `settle` lets simulated time pass until the check has ended.
  const run = (where: string, check: () => Promise<void>): Promise<boolean> =>
    checks.run('cluster', where, () => cluster.settle(check()).catch(unlessLate))
  let token: string | undefined
  const storeOf = (name: string): Store => cluster.node(name).db.with(token === undefined ? {} : { token })
  let samples: Sample[] = []
  const expectOn = async (name: string, description: string): Promise<void> => {
    for (const sample of samples)
      await sample.expect(storeOf('n1'), description, () => storeOf(name).get(sample.key))
  }
  const isSound = await run(WHERE, async () => {
    // Call with a token, as on one node, because a plugin may refuse a caller whom it cannot identify.
    if (names.includes('auth')) token = (await cluster.node('n1').db.plugin('auth').bootstrap()).token
    samples = await writeSamples(storeOf('n1'), steps, checks, {
      operation: (use) => callOperation(storeOf('n1'), use, checks.taps.clock).catch(() => {}),
      refused: (put) => checkRefusal(storeOf('n1'), storeOf('n2'), put, checks),
    })
    for (const name of ['n2', 'n3']) await expectOn(name, `after a put on n1, a get on ${name}`)
    await cluster.stop('n1')
    await cluster.start('n1')
    await cluster.leader()
    await expectOn('n1', 'after a restart, a get')
  })
  if (!isSound) return
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  for (const name of names) {
    const context = { node: follower.db, db: storeOf(follower.name), token, samples, checks }
    await run(`beside ${name}, ${WHERE}`, () => BUILTINS[name]!.probe!(context))
  }
}

/**
 * Rethrows an error, but turns a timeout into `Inconclusive`. Simulated time can race ahead while a hook of the plugin
 * waits for something real, such as a file. So a timeout here does not show that the plugin is slow.
 */
function unlessLate(error: unknown): never {
  const isLate = ConcordError.is(error) && (error.code === 'TIMEOUT' || error.code === 'PLUGIN_TIMEOUT')
  throw isLate ? new Inconclusive(`in simulated time, ${error.message}`) : error
}

/**
 * Called when n1 has refused a put. Throws if n2 accepts the same put. The message advises the author to keep the
 * deciding state in a slice, which is the part of a plugin's state that is replicated to all nodes.
 */
async function checkRefusal(n1: Store, n2: Store, { key, value }: Put, checks: Checks): Promise<void> {
  // Repeat the put on n1 to get its error.
  const refusal = await n1.put(key, value as Value).catch((error: unknown) => error)
  // Compare only lasting refusals by the plugin. A retryable one, as from a rate limit, may differ between nodes.
  if (!checks.isRefusal(refusal) || refusal.retryable) return
  // Let n2 catch up. With the default consistency, a read returns only after n2 has applied all earlier writes.
  await n2.ttl(key).catch(() => {})
  if ((await checks.unlessRefused(n2.put(key, value as Value))) === undefined) return
  const advice = 'state that decides on writes belongs in a slice'
  throw new Error(`n2 accepts a put of ${shown(key)} that n1 refuses (${refusal.message}): ${advice}`)
}
