/** Nodes as operators run them: `concord start` of `dist/`, in a process of its own. */
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { type Config, connect, type Store } from '../../runtime/index.ts'
import { expect } from '../measure.ts'
import { freePorts, killWith } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'

/** Resolved like an import, which compare/side.ts redirects to another build. */
export const COMMAND = fileURLToPath(import.meta.resolve('../../dist/runtime/cli/concord.js'))
const TIMEOUT_MS = 120_000
const POLL_MS = 20
const TOKEN = `sk_concord_${randomBytes(32).toString('base64url')}`

/** The plugins of production. */
export const withPlugins = (metricsPort: number): Config => ({
  plugins: {
    auth: { bootstrapToken: TOKEN },
    prometheus: { host: '127.0.0.1', port: metricsPort },
    'audit-log': true,
    'event-stream': true,
    coordination: true,
  },
})

export interface Started {
  /** A client by the socket; of the leader, in a cluster. */
  readonly db: Store
  readonly pids: readonly number[]
}

/** Builds `dist/`, which the nodes run. */
export function build(): void {
  execFileSync(process.execPath, [fileURLToPath(new URL('../../scripts/build.ts', import.meta.url))])
}

/**
 * Resolves when the node has answered a read. It is killed with the stack. Its client has the bootstrap token, if there is one.
 *
 * @param home keeps the config and the data. Default: a new directory.
 */
export async function startNode(
  stack: AsyncDisposableStack,
  config: Config = {},
  home?: string,
): Promise<Started> {
  const cwd = home ?? stack.use(await temporaryDirectory()).dir
  const dir = join(cwd, 'data')
  const whole = { log: { level: 'silent' }, timeoutMs: TIMEOUT_MS, ...config, storage: { dir } }
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(whole))
  const child = spawn(process.execPath, [COMMAND, 'start'], { cwd, stdio: 'ignore' })
  killWith(stack, child)
  const auth = config.plugins?.auth
  const token = typeof auth === 'object' ? auth.bootstrapToken : undefined
  const deadlineMs = performance.now() + TIMEOUT_MS
  for (;;) {
    try {
      const db = stack.use(await connect(dir, { token }))
      await db.get('none')
      return { db, pids: [child.pid!] }
    } catch (error) {
      if (child.exitCode !== null || performance.now() > deadlineMs) throw error
      await sleep(POLL_MS)
    }
  }
}

/** @param configOf the further config of each member, which gets a free port for it. */
export async function startThree(
  stack: AsyncDisposableStack,
  configOf: (freePort: number) => Config = () => ({}),
): Promise<Started> {
  const ports = await freePorts(6)
  const members = Object.fromEntries(ports.slice(3).map((port, at) => [`n${at + 1}`, `127.0.0.1:${port}`]))
  const nodes = await Promise.all(
    Object.entries(members).map(([id, listen], at) =>
      startNode(stack, {
        ...configOf(ports[at]!),
        node: { id },
        cluster: { name: 'bench', members, listen },
      }),
    ),
  )
  const roles = await Promise.all(nodes.map(async ({ db }) => (await db.status()).role))
  expect(roles.includes('leader'), 'the roles of three members', roles)
  return { db: nodes[roles.indexOf('leader')]!.db, pids: nodes.flatMap(({ pids }) => pids) }
}
