/** Three nodes that serve the console, with `auth` on: in this process, or as processes that a test can kill. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { NewToken } from '../../../../plugins/auth/index.ts'
import { type Config, connect } from '../../../../runtime/index.ts'
import { launch, type Running } from '../../../support/cli/command.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { freePorts } from '../../../support/ports.ts'
import { until } from '../../../support/until.ts'
import { addresses, localCluster, SECRET } from '../../../support/local-cluster.ts'

/** A token with the role `admin`, named `bootstrap`. */
export const ADMIN = `sk_concord_${'console-test-'.repeat(3)}`

const NAMES = ['n1', 'n2', 'n3']
const TIMEOUT_MS = 60_000

/** Options of the audit log. By default it treats a disk that stalls for 5 s as failed. */
export const AUDIT_LOG = { deadlineMs: TIMEOUT_MS }

const withConsole = (config: Config, port?: number): Config => ({
  timeoutMs: TIMEOUT_MS,
  ...config,
  plugins: {
    console: true,
    auth: { bootstrapToken: ADMIN, embedded: 'trusted' },
    ...(port !== undefined && { http: { port } }),
    ...config.plugins,
  },
})

/** The first token is created in the background, once the cluster has a leader. */
async function acceptsAdmin(url: string): Promise<void> {
  await until(`${url} accepts the token`, async () => {
    const response = await fetch(`${url}/api/v1/status`, { headers: { 'x-api-key': ADMIN } })
    await response.arrayBuffer()
    return response.ok
  })
}

/** Nodes in this process. Their own calls need no token. */
export async function consoleCluster(t: TestContext, config: Config = {}) {
  const cluster = await localCluster(t, NAMES)
  const stores = await cluster.startAll(withConsole(config, 0))
  const nodes = stores.map((db, at) => ({ name: NAMES[at]!, db, url: db.plugin('http').url! }))
  await Promise.all(nodes.map(({ url }) => acceptsAdmin(url)))
  const { db, url } = nodes[0]!
  /** Creates a token, and returns its secret. */
  const token = async (wanted: NewToken): Promise<string> => (await db.tokens.create(wanted)).token
  return { nodes, db, url, token }
}

/** Nodes as processes of `concord start`; `db` is a client of all of them, with the token `ADMIN`. */
export async function spawnedCluster(t: TestContext, config: Config = {}) {
  const cwd = await temporary(t)
  const members = await addresses(NAMES)
  const ports = await freePorts(NAMES.length)
  const spawnNode = async (name: string, at: number) => {
    const url = `http://127.0.0.1:${ports[at]}`
    const file = join(cwd, `${name}.json`)
    const own = {
      node: { id: name },
      storage: { dir: join(cwd, name) },
      cluster: { name: 'test', members, secret: SECRET, listen: members[name], ...config.cluster },
    }
    await writeFile(file, JSON.stringify({ ...withConsole(config, ports[at]), ...own }))
    let running: Running
    /** Starts the node again, on its port and its data. */
    const start = async (): Promise<void> => {
      running = launch(t, ['start', '--config', file], { cwd })
      await running.ready
      await acceptsAdmin(url)
    }
    const kill = async (): Promise<void> => {
      running.child.kill('SIGKILL')
      await running.ended
    }
    await start()
    return { name, url, start, kill }
  }
  const nodes = await Promise.all(NAMES.map(spawnNode))
  const urls = nodes.map(({ url }) => url)
  const db = await connect(urls, { token: ADMIN, timeoutMs: TIMEOUT_MS })
  atEnd(t, () => db.close())
  const token = async (wanted: NewToken): Promise<string> => (await db.tokens.create(wanted)).token
  return { nodes, db, url: urls[0]!, token }
}
