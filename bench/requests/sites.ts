/** The setups of the application: with Redis, with one node in its process, and as a follower of three members. */
import { randomBytes } from 'node:crypto'
import { type Child, startChild } from '../commands.ts'
import { expect } from '../measure.ts'
import { startRedis } from '../peers/redis.ts'
import { freePorts } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'
import type { Commands } from './application.ts'
import { Visitors } from './visitors.ts'

export interface Site {
  readonly name: string
  /** The application and its servers. */
  readonly pids: readonly number[]
  readonly visitors: Visitors
  /** Throws if an election has changed what is measured. */
  checkRole?(): Promise<void>
}

const APPLICATION = new URL('./application.ts', import.meta.url)

/** Undefined if Redis is not installed. */
export async function redisSite(stack: AsyncDisposableStack): Promise<Site | undefined> {
  const server = await startRedis(stack, 'socket')
  if (server === undefined) return undefined
  const app = await startChild<Commands>(stack, APPLICATION)
  return {
    name: 'Redis',
    pids: [app.pid, server.pid],
    visitors: new Visitors(await app.run('listenWithRedis', server.socketPath)),
  }
}

export async function concordSite(
  stack: AsyncDisposableStack,
  size: 1 | 3,
  hasToken: boolean,
): Promise<Site> {
  const bootstrapToken = hasToken ? `sk_concord_${randomBytes(32).toString('base64url')}` : null
  const members = Object.fromEntries(
    (await freePorts(size)).map((port, at) => [`n${at + 1}`, `127.0.0.1:${port}`]),
  )
  const startMember = async ([id, listen]: [string, string]): Promise<Child<Commands>> => {
    const { dir } = stack.use(await temporaryDirectory())
    const child = await startChild<Commands>(stack, APPLICATION)
    await child.run('open', {
      log: { level: 'silent' },
      timeoutMs: 60_000,
      storage: { dir },
      plugins: {
        cache: true,
        coordination: true,
        ...(bootstrapToken !== null && { auth: { bootstrapToken } }),
      },
      ...(size > 1 && { node: { id }, cluster: { name: 'bench', members, listen } }),
    })
    return child
  }
  const nodes = await Promise.all(Object.entries(members).map(startMember))
  const wanted = size === 1 ? 'leader' : 'follower'
  const roles = await Promise.all(nodes.map((node) => node.run('role', bootstrapToken)))
  const app = nodes[roles.indexOf(wanted)]
  expect(app !== undefined, 'the roles of the members', roles)
  const token = hasToken ? await app.run('createToken') : null
  return {
    name: `${size === 1 ? 'one node' : 'a follower'}${hasToken ? ' with a token' : ''}`,
    pids: nodes.map(({ pid }) => pid),
    visitors: new Visitors(await app.run('listenWithConcord', token)),
    async checkRole() {
      const role = await app.run('role', bootstrapToken)
      expect(role === wanted, `the role of the ${wanted}`, role)
    },
  }
}
