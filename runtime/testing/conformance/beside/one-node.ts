/** The checks on a real node with all built-in plugins, and through a client of its socket. */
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
  /** Its data directory. */
  readonly dir: string
  readonly builtins: BuiltinPlugins
  /** The built-in plugins that are on. */
  readonly names: readonly string[]
  readonly steps: readonly Step[]
  readonly checks: Checks
}

/** Closes the node. False if the plugin has failed, or could not be checked. */
export async function runOnNode(run: NodeRun, isForEveryMember: boolean): Promise<boolean> {
  try {
    return await runChecks(run, isForEveryMember)
  } finally {
    await run.node.close()
  }
}

async function runChecks(run: NodeRun, isForEveryMember: boolean): Promise<boolean> {
  const { node, dir, builtins, names, steps, checks } = run
  await node.ready()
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
        // A plugin without a `read` tap and without `everyMember` may mean to give out what it has stored.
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

/** Codes of a call that has gone wrong. A plugin that means to refuse clients throws a `ConcordError` of another code. */
const UNINTENDED_CODES: ReadonlySet<string> = new Set(['PLUGIN_FAILED', 'INVALID_VALUE', 'INTERNAL'])

/**
 * Makes the call through the client. Returns false if the plugin refuses it on purpose, or if it also fails in the
 * node's process. Throws if it works only there.
 */
async function byClient(
  what: string,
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
    throw new Error(`${what} works only in the node's process: ${messageOf(cause)}`, { cause })
  }
}

const callByClient = (client: Store, db: Store, use: OperationUse, checks: Checks): Promise<boolean> =>
  checks.run('client', 'on a client', async () => {
    await byClient(use.operation, (store) => callOperation(store, use), client, db)
  })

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
      await sample.note(db, written)
    }
    if (isWritten && isReadAsWritten)
      await expectValue(`a get of ${shown(key)} after a put by a client`, () => sample.latest.value, value)
  }
}
