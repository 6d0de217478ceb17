/**
 * `concord health`: whether the node is alive and the cluster serves, as an exit code for a supervisor. A linearizable
 * read tests the latter: it needs a leader and a majority that respond now.
 */
import type { RemoteStore } from '../../client/remote-store.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import type { Status } from '../../../core/api/types.ts'
import type { Cli } from '../cli.ts'
import { CliError, COMMAND, EXIT, exitCodeOf } from '../failure.ts'
import { withNode } from '../connection.ts'
import { facts } from '../text.ts'

interface Health {
  /** The node answers. */
  readonly live: boolean
  /** A linearizable read was answered; null when none was requested. */
  readonly serving: boolean | null
  /** This field and those up to `leader` are null when the node refuses to report them to this caller. */
  readonly node: string | null
  readonly role: Status['role'] | null
  readonly term: number | null
  readonly leader: string | null
  readonly unsafe: readonly string[]
}

export async function health(cli: Cli, { live }: { readonly live?: boolean }): Promise<void> {
  if (live === true) return liveness(cli)
  await withNode(cli, async (node) => {
    const status = await node.status()
    const lag = lagOf(status)
    const problem = lag ?? (await problemOf(node))
    const found = healthOf(status, problem === undefined)
    cli.show(found, () => describe(found, status))
    if (problem === undefined) return
    const why = `node ${found.node} answers, and ${lag === undefined ? 'the cluster does not serve' : 'lags'}: ${problem.message}`
    throw new CliError(
      problem.code,
      why,
      `${COMMAND} status --cluster${cli.targetFlags}`,
      exitCodeOf(problem),
    )
  })
}

/**
 * A node that refuses the caller, or cannot authorize it, is alive: a supervisor must not kill it.
 */
async function liveness(cli: Cli): Promise<void> {
  let found: Health
  let status: Status | undefined
  try {
    status = await withNode(cli, (node) => node.status())
    found = healthOf(status, null)
  } catch (error) {
    if (!ConcordError.is(error) || !REFUSALS.has(error.code)) throw error
    cli.hint(`the node answers: ${error.message}`)
    found = { live: true, serving: null, node: null, role: null, term: null, leader: null, unsafe: [] }
  }
  cli.show(found, () => describe(found, status))
}

const REFUSALS: ReadonlySet<ErrorCode> = new Set([
  'UNAUTHORIZED',
  'FORBIDDEN',
  'NOT_READY',
  'NO_LEADER',
  'UNSUPPORTED',
  'OVERLOADED',
])

const healthOf = ({ node, role, term, leader, unsafe }: Status, serving: boolean | null): Health => ({
  live: true,
  serving,
  node: node.name,
  role,
  term,
  leader,
  unsafe,
})

/** A single node whose disk hangs may still answer a read. */
const lagOf = ({ readiness, waitsFor }: Status): ConcordError | undefined =>
  readiness === 'lagging' ? new ConcordError('NOT_READY', `it waits for ${waitsFor}`) : undefined

/** Why the cluster does not serve. @throws any other error, such as `UNAUTHORIZED`. */
async function problemOf(node: RemoteStore): Promise<ConcordError | undefined> {
  try {
    // Reads no key: only the response matters, and any key may be forbidden to this token.
    await node.getMany([], { consistency: 'strong' })
    return undefined
  } catch (error) {
    if (ConcordError.is(error) && exitCodeOf(error, 'get') === EXIT.unavailable) return error
    throw error
  }
}

function describe({ serving, node, role, term, leader, unsafe }: Health, status: Status | undefined): string {
  const standing: [string, string][] =
    status?.storage.kind === 'postgres'
      ? [
          ['node', `${node} answers`],
          ['database', leader === null ? 'does not respond' : 'responds'],
        ]
      : [
          ['node', node === null ? 'answers' : `${node} answers, ${role} of term ${term}`],
          ['leader', leader ?? (node === null ? 'unknown' : 'none')],
        ]
  return facts([
    ...standing,
    ['cluster', serving === null ? 'not checked' : serving ? 'serves' : 'does not serve'],
    ...unsafe.map((warning): [string, string] => ['unsafe', warning]),
  ])
}
