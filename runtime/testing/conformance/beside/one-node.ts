/**
 * Checks a plugin on one real node that also runs the built-in plugins. This is part of `pluginConformance`, the test
 * that authors run on their plugins. The checks run in this order:
 *
 * - Write a few keys, called samples, and note what `get` returns for them. A second `get` must return the same.
 * - Read and write the samples through a client that is connected to the node's socket. What works in the node's
 *   process must also work there, unless the plugin refuses clients on purpose.
 * - Run the "probe" of each built-in plugin, which is a short test of its features. For example, the probe of `query`
 *   expects a query to return the same value as `get`. A "portable" probe needs only a store, so it is repeated through
 *   the client.
 *
 * Each check goes through `checks.run`, which records an error as a broken rule or as a skipped check, and returns
 * whether the check has passed.
 */
import type { Store } from '../../../../engine/api/store.ts'
import type { Value } from '../../../../core/api/types.ts'
import { succeeds } from '../../../../engine/helpers/succeeds.ts'
import { ConcordError, messageOf } from '../../../../core/errors.ts'
import type { BuiltinPlugins } from '../../../../engine/plugin.ts'
import { connectToDirectory } from '../../../connect.ts'
import type { Concord } from '../../../lifecycle/embedded-node.ts'
import type { OperationUse, Step } from '../usage.ts'
import { type Checks, Inconclusive, TIMEOUT_MS, expectValue, shown } from './checks.ts'
import { BUILTINS, type ProbeContext } from './probes.ts'
import { type Sample, callOperation, checkUnwrapping, writeSamples } from './samples.ts'

export interface NodeRun {
  readonly node: Concord
  /** The node's data directory. */
  readonly dir: string
  readonly builtins: BuiltinPlugins
  /** The built-in plugins that are on. */
  readonly names: readonly string[]
  /** The puts and other calls that were recorded from the author's example use of the plugin, to be repeated here. */
  readonly steps: readonly Step[]
  readonly checks: Checks
}

/**
 * Runs the checks, and then closes the node. Returns false if the plugin has broken a rule, or could not be checked.
 *
 * @param isForEveryMember whether the plugin declares `everyMember`, which means that every node of a cluster must run
 *   it. A plugin that transforms values must declare this.
 */
export async function runOnNode(run: NodeRun, isForEveryMember: boolean): Promise<boolean> {
  try {
    return await runChecks(run, isForEveryMember)
  } finally {
    await run.node.close()
  }
}

async function runChecks(run: NodeRun, isForEveryMember: boolean): Promise<boolean> {
  const { node, dir, builtins, names, steps, checks } = run
  await node.ready({ timeoutMs: TIMEOUT_MS })
  // With the plugin `auth` on, a client needs a token. `bootstrap` creates the first one, which has the permissions of an
  // admin.
  let token: string | undefined
  const bootstrap = async (): Promise<void> => {
    token = (await node.plugin('auth').bootstrap()).token
  }
  if (names.includes('auth') && !(await checks.run('beside', 'beside auth', bootstrap))) return false
  const db = token === undefined ? node : node.with({ token })
  const client = await connectToDirectory(dir, { token, timeoutMs: TIMEOUT_MS }, builtins).catch(
    (error: unknown) => {
      // The plugin may admit no clients, and a sandbox may allow no socket.
      checks.skip({ check: 'on a client', reason: messageOf(error) })
      return undefined
    },
  )
  try {
    let samples: Sample[] = []
    const hasSamples = await checks.run('values', 'on one node', async () => {
      samples = await writeSamples(db, steps, checks, {
        operation: (use) => callByClient(client ?? db, db, use, checks),
      })
      for (const sample of samples) {
        await sample.expect(db, 'a second get', () => db.get(sample.key))
        // If the plugin wraps a written value, as in `{ data: value }`, a read must unwrap it. Check this only if the
        // plugin has a `read` hook function or declares `everyMember`. Any other plugin may want callers to see the
        // wrapped value.
        if (checks.taps.hasReadTap || isForEveryMember) await checkUnwrapping(db, sample, checks)
      }
    })
    if (!hasSamples) return false
    await runProbes(names, { node, db, token, samples, checks }, client)
    return checks.findings.all.length === 0
  } finally {
    await client?.close()
  }
}

async function runProbes(
  names: readonly string[],
  context: ProbeContext,
  client: Store | undefined,
): Promise<void> {
  const { checks } = context
  const worksByClient =
    client !== undefined && (await checks.run('client', 'on a client', () => checkClient(client, context)))
  for (const name of names) {
    const { probe, isPortable } = BUILTINS[name]!
    if (probe === undefined) continue
    const works = await checks.run('beside', `beside ${name}`, () => probe(context))
    if (works && worksByClient && isPortable)
      await checks.run('client', `beside ${name}, on a client`, () => probe({ ...context, db: client }))
  }
}

/**
 * The error codes that show that a call has gone wrong by accident. A plugin that refuses clients on purpose throws a
 * `ConcordError` with another code.
 */
const UNINTENDED_CODES: ReadonlySet<string> = new Set(['PLUGIN_FAILED', 'INVALID_VALUE', 'INTERNAL'])

/**
 * Makes a call through the client, and returns true if it succeeds. Otherwise repeats the call on `db`, which is the
 * store in the node's process, to find out whether the client is the cause.
 *
 * - If the call fails on `db` too, the client is not the cause. Returns false.
 * - If the plugin has refused the client on purpose, that is allowed. Returns false.
 * - Otherwise the plugin has a bug that affects only clients. Throws.
 */
async function byClient(
  description: string,
  call: (db: Store) => Promise<unknown>,
  client: Store,
  db: Store,
): Promise<boolean> {
  try {
    await call(client)
    return true
  } catch (cause) {
    const worksInProcess = await succeeds(call(db))
    if (!worksInProcess || (ConcordError.is(cause) && !UNINTENDED_CODES.has(cause.code))) return false
    throw new Error(`${description} works only in the node's process: ${messageOf(cause)}`, { cause })
  }
}

/**
 * Repeats a recorded call of an operation, which is a function that the plugin adds to the store. The call goes through
 * the client, and counts as a separate check.
 */
const callByClient = (client: Store, db: Store, use: OperationUse, checks: Checks): Promise<boolean> =>
  checks.run('client', 'on a client', async () => {
    await byClient(use.operation, (store) => callOperation(store, use), client, db)
  })

/**
 * Checks that a client reads the same value for each sample as the node does, and that it can write the sample again.
 */
async function checkClient(client: Store, { db, samples }: ProbeContext): Promise<void> {
  for (const sample of samples) {
    const { key, isReadAsWritten } = sample
    const { written, value } = sample.latest
    if (!(await byClient(`a get of ${shown(key)}`, (store) => store.get(key), client, db)))
      throw new Inconclusive(`it refuses a get of ${shown(key)}`)
    await sample.expect(db, 'a get', () => client.get(key))
    const put = (store: Store): Promise<unknown> => store.put(key, written as Value)
    let isWritten: boolean
    try {
      isWritten = await byClient(`a put of ${shown(key)}`, put, client, db)
    } finally {
      // Note the key's new version even if the client's put has failed, because `byClient` has then repeated the put on
      // `db`.
      await sample.note(db, written)
    }
    // Compare only if reads have so far returned exactly what was written. Otherwise the plugin changes values, and may
    // do so differently each time, as with a timestamp.
    if (isWritten && isReadAsWritten)
      await expectValue(`a get of ${shown(key)} after a put by a client`, () => sample.latest.value, value)
  }
}
