/** Clusters on loopback with one process for each member, and every write on disk. They end with the stack. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Concord, type Config, type ConfigWith, open } from '../../runtime/index.ts'
import { freePorts, killWith } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'
import type { MemberRequest } from './member.ts'

/** A node in a child process. It takes one request at a time. */
export interface Member {
  readonly id: string
  /** Its data directory, for `connect()`. */
  readonly dir: string
  /** CPU time that all threads of its process have used. */
  cpuMicros(): Promise<number>
  /** CPU time that its main thread has used. */
  mainThreadMicros(): Promise<number>
  /** Starts or ends the blocking of its main thread: see busy-loop.ts. */
  setBusy(isBusy: boolean): Promise<void>
}

export type Role = 'leader' | 'follower'

export interface OpenCluster {
  /** The member in this process. With `thread: true` it has only the methods of a `Shared`. */
  readonly db: Concord
  readonly others: readonly Member[]
  /** Transfers leadership, unless the member in this process has this role already. */
  become(role: Role): Promise<void>
}

/** A loaded machine is slow, which is not an error here. */
const TIMEOUT_MS = 120_000
const POLL_MS = 50

type Extra = ConfigWith<undefined>

type MemberConfig = Config & {
  readonly node: { readonly id: string }
  readonly storage: { readonly dir: string }
}

/** Starts all members in child processes. `config` is added to that of each, and must survive JSON. */
export async function startCluster(
  stack: AsyncDisposableStack,
  size: number,
  config: Extra = {},
): Promise<Member[]> {
  const configs = await configsOf(stack, size, config)
  return Promise.all(configs.map((each) => startMember(stack, each)))
}

/** Like `startCluster`, but the first member runs in this process, and is the leader. */
export async function openCluster(
  stack: AsyncDisposableStack,
  size: number,
  config: Extra = {},
): Promise<OpenCluster> {
  const [own, ...configs] = await configsOf(stack, size, config)
  // The node closes before the others are killed, so that it does not wait for them.
  const children = stack.use(new AsyncDisposableStack())
  const db = stack.use(await open(own))
  const others = await Promise.all(configs.map((each) => startMember(children, each)))
  await db.ready({ timeoutMs: TIMEOUT_MS })
  const become = (role: Role): Promise<void> =>
    transferUntil(db, role, role === 'leader' ? own!.node.id : others[0]!.id)
  await become('leader')
  return { db, others, become }
}

async function configsOf(stack: AsyncDisposableStack, size: number, config: Extra): Promise<MemberConfig[]> {
  const { dir } = stack.use(await temporaryDirectory())
  const ports = await freePorts(size)
  const members = Object.fromEntries(ports.map((port, i) => [`n${i + 1}`, `127.0.0.1:${port}`]))
  const secret = crypto.randomUUID()
  return Object.entries(members).map(([id, listen]) => ({
    log: { level: 'silent' },
    timeoutMs: TIMEOUT_MS,
    ...(size > 1 && { cluster: { name: 'bench', members, listen, secret } }),
    ...config,
    node: { id },
    storage: { dir: join(dir, id), fsync: 'always' },
  }))
}

async function startMember(stack: AsyncDisposableStack, config: MemberConfig): Promise<Member> {
  const { id } = config.node
  const child = fork(new URL('./member.ts', import.meta.url), [JSON.stringify(config)], { execArgv: [] })
  killWith(stack, child)
  const ended = once(child, 'exit').then(([code, signal]) => {
    throw new Error(`member ${id} ended with ${signal ?? code}`)
  })
  const nextReply = async (): Promise<number> =>
    (await Promise.race([once(child, 'message'), ended]))[0] as number
  const ask = (request: MemberRequest): Promise<number> => {
    child.send(request)
    return nextReply()
  }
  await nextReply()
  return {
    id,
    dir: config.storage.dir,
    cpuMicros: () => ask('cpu'),
    mainThreadMicros: () => ask('main thread'),
    setBusy: async (isBusy) => void (await ask(isBusy ? 'busy' : 'idle')),
  }
}

/** A transfer is refused while the successor is behind, or an election is under way. */
async function transferUntil(db: Concord, role: Role, successor: string): Promise<void> {
  const deadline = performance.now() + TIMEOUT_MS
  let cause: unknown
  while ((await db.status()).role !== role) {
    if (performance.now() > deadline) throw new Error(`not the ${role} after ${TIMEOUT_MS} ms`, { cause })
    await db.cluster.transferLeadership(successor).catch((error: unknown) => (cause = error))
    await sleep(POLL_MS)
  }
}
