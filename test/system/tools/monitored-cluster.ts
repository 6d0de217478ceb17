/**
 * Three nodes as processes, with certificates and metrics, each with its own address, as on three machines.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { commands, launch, type Running } from '../../support/cli/command.ts'
import { addresses } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { connect, type Remote } from '../../../runtime/index.ts'
import { STEADY_LEADER } from '../../support/deadlines.ts'

export interface MonitoredNode {
  readonly name: string
  /** The address of its metrics: all nodes have the same port, as on separate machines. */
  readonly target: string
  readonly process: Running
  readonly db: Remote
  /** The directory of its config. */
  readonly cwd: string
  readonly env: Readonly<Record<string, string>>
}

const NAMES = ['n1', 'n2', 'n3']
/** On a busy machine a call can take longer than the default of 5 s. */
const TIMEOUT_MS = 60_000

export async function monitoredCluster(t: TestContext): Promise<readonly MonitoredNode[]> {
  const cwd = await temporary(t)
  const concord = commands(t, cwd)
  await concord(['tls', 'init'])
  for (const name of NAMES) await concord(['tls', 'issue', name, '--san', '127.0.0.1'])

  const { metrics, ...members } = await addresses([...NAMES, 'metrics'])
  const port = metrics!.split(':')[1]!
  const config = {
    ...STEADY_LEADER,
    timeoutMs: TIMEOUT_MS,
    cluster: { name: 'app', members, tls: { ca: 'tls/ca.pem' } },
    plugins: {
      prometheus: { port: Number(port) },
      'event-stream': true,
      query: true,
      autopilot: true,
      coordination: true,
      cache: true,
      // Only a place outside the data directory gets a last backup, and the metrics about it.
      backup: { dir: 'backups', schedule: '0 0 1 1 *', afterChangeMs: 60_000 },
      'audit-log': { deadlineMs: TIMEOUT_MS },
    },
  }
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))

  const environments = NAMES.map((name, at) => ({
    CONCORD_NODE_ID: name,
    CONCORD_DATA_DIR: join(cwd, name),
    CONCORD_AUDIT_LOG_DIR: join(cwd, name, 'audit'),
    CONCORD_CLUSTER_LISTEN: members[name]!,
    CONCORD_CLUSTER_TLS_CERT: join(cwd, `tls/${name}.pem`),
    CONCORD_CLUSTER_TLS_KEY: join(cwd, `tls/${name}.key`),
    CONCORD_PROMETHEUS_HOST: `127.0.0.${at + 1}`,
  }))
  const processes = environments.map((env) => launch(t, ['start'], { cwd, env }))
  await Promise.all(processes.map(({ ready }) => ready))
  return Promise.all(
    NAMES.map(async (name, at) => {
      const db = await connect(join(cwd, name), { timeoutMs: TIMEOUT_MS })
      atEnd(t, () => db.close())
      const target = `127.0.0.${at + 1}:${port}`
      return { name, target, process: processes[at]!, db, cwd, env: environments[at]! }
    }),
  )
}
