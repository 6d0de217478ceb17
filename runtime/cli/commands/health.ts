/**
 * The command `concord health`, which tells a supervisor such as Docker or Kubernetes by its exit code whether a node
 * is healthy. It can answer two questions:
 *
 * - With `--live`: is the node alive? Any node that answers is alive, even if its cluster is down.
 * - By default: does the cluster also serve requests? The command tests this with a strong (linearizable) read, which
 *   succeeds only if a leader and a majority of the voting members respond now. The check also fails if the node lags,
 *   which means that it is seconds behind in applying writes.
 *
 * The output also lists the node's warnings about settings that may lose data or secrets (`unsafe`). They do not affect
 * the exit code.
 */
import type { RemoteStore } from '../../client/remote-store.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import type { Status } from '../../../core/api/status.ts'
import type { Cli } from '../cli.ts'
import { CliError, COMMAND, EXIT, exitCodeOf } from '../failure.ts'
import { withNode } from '../connection.ts'
import { facts } from '../text.ts'

interface Health {
  /** The node answers. */
  readonly live: boolean
  /** Whether the node does not lag and the strong read succeeded. It is null with `--live`, which tests neither. */
  readonly serving: boolean | null
  /** The node's name. This field and the next three are null if the node refuses to give its status. */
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
    const report = healthOf(status, problem === undefined)
    cli.show(report, () => describe(report, status))
    if (problem === undefined) return
    const message = `node ${report.node} answers, and ${lag === undefined ? 'the cluster does not serve' : 'lags'}: ${problem.message}`
    throw new CliError(
      problem.code,
      message,
      `${COMMAND} status --cluster${cli.targetFlags}`,
      exitCodeOf(problem),
    )
  })
}

/**
 * Runs `concord health --live`. It also succeeds if the node answers with one of the errors in `REFUSALS`. Such a node
 * is alive, so a supervisor must not kill it.
 */
async function liveness(cli: Cli): Promise<void> {
  let report: Health
  let status: Status | undefined
  try {
    status = await withNode(cli, (node) => node.status())
    report = healthOf(status, null)
  } catch (error) {
    if (!ConcordError.is(error) || !REFUSALS.has(error.code)) throw error
    cli.hint(`the node answers: ${error.message}`)
    report = { live: true, serving: null, node: null, role: null, term: null, leader: null, unsafe: [] }
  }
  cli.show(report, () => describe(report, status))
}

/** The errors with which a running node refuses the caller, or says that it cannot authorize or serve the call now. */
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

/**
 * Returns an error if the node lags. The read alone would miss this, because a single node whose disk hangs may still
 * answer reads.
 */
const lagOf = ({ readiness, waitsFor }: Status): ConcordError | undefined =>
  readiness === 'lagging' ? new ConcordError('NOT_READY', `it waits for ${waitsFor}`) : undefined

/**
 * Makes the strong read. Returns undefined if it succeeds, and its error if the cluster is unavailable.
 *
 * @throws any other error, such as `UNAUTHORIZED`.
 */
async function problemOf(node: RemoteStore): Promise<ConcordError | undefined> {
  try {
    // Read an empty list of keys. Only the response matters, and the caller's token may not be allowed to read any
    // particular key.
    await node.getMany([], { consistency: 'strong' })
    return undefined
  } catch (error) {
    if (ConcordError.is(error) && exitCodeOf(error, 'get') === EXIT.unavailable) return error
    throw error
  }
}

/** Formats the result for people. For a store in PostgreSQL, `leader` only tells whether the database responds. */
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
