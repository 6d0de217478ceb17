/** A process of the aging run. Its argument is the URL of the built package's entry; its parent calls `methods` over IPC. */
import { flushCompileCache } from 'node:module'
import { writeHeapSnapshot } from 'node:v8'
import type * as Concord from '../../../../runtime/index.ts'
import { poll } from '../poll.ts'
import { sendHeartbeats } from '../watchdog.ts'
import { holdings } from './holdings.ts'
import type { SessionStoreOf } from './web.ts'
import { PATIENCE, TOKEN, Workload, persist } from './workload.ts'

const { open, connect } = (await import(process.argv[2]!)) as typeof Concord
const adapter = new URL('adapters/express-session.js', process.argv[2]).href
const { signal } = new AbortController()
let db: Concord.Concord | undefined
let workload: Workload | undefined
let restarts = 0
let visits = 0

const methods = {
  /** Resolves when the store has taken a write. */
  async open(name: string, config: Concord.Config) {
    const opened = (db = await open(config))
    if (config.shared !== true) opened.on('restart', () => restarts++)
    const { port } = config.plugins!.http as { readonly port: number }
    const { dir } = config.storage as { readonly dir?: string }
    const hasCache = 'cache' in config.plugins!
    const hasKeep = 'keep' in (config.plugins!['event-stream'] as object)
    const { sessionStore } = (hasKeep ? await import(adapter) : {}) as { sessionStore?: SessionStoreOf }
    workload = new Workload(opened, { name, connect, httpPort: port, dir, signal, hasCache, sessionStore })
    await persist('it is ready', () => opened.ready(PATIENCE))
    await workload.write()
  },
  async close() {
    await db!.close()
    db = workload = undefined
  },
  async settleIn() {
    await workload!.settleIn()
    // A process that is killed would not write it.
    flushCompileCache()
  },
  write: () => workload!.write(),
  call: (count: number) => workload!.call(count),
  async visit(count: number) {
    for (let n = 0; n < count; n++) await workload!.visit(visits++)
  },
  spoilFirstFlag: () => persist('a flag', async () => workload!.web?.spoilFirstFlag()),
  undoFirstFlag: () => persist('an undo', async () => workload!.web?.undoFirstFlag()),
  backUp: () => workload!.backUp(),
  keys: () => workload!.keys(),
  isOwner: () => (db as unknown as Concord.Shared).isOwner,
  /** Resolves when exactly these are the members, and all of them vote. */
  async awaitVoters(names: readonly string[]) {
    const expected = names
      .map((name) => `${name} voter`)
      .sort()
      .join()
    const found = async (): Promise<string> => {
      const members = await db!
        .with({ token: TOKEN })
        .cluster.members()
        .catch(() => [])
      return members
        .map(({ name, role }) => `${name} ${role}`)
        .sort()
        .join()
    }
    await poll(
      `the members are ${expected}`,
      async () => (await found()) === expected,
      2 * PATIENCE.timeoutMs,
    )
  },
  /** How often the node has started again behind the same `db`. */
  restarts: () => restarts,
  cpuMs() {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  },
  holdings,
  writeHeapSnapshot,
}

export type Methods = typeof methods

export interface Request {
  readonly method: keyof Methods
  readonly args: readonly unknown[]
}

/** An error ends the process, which prints it and so fails the run. */
async function answer({ method, args }: Request): Promise<void> {
  const result: unknown = await Reflect.apply(methods[method], undefined, args)
  process.send!({ kind: 'result', result })
}

process.on('message', (request: Request) => void answer(request))
process.once('disconnect', () => process.exit(1))
sendHeartbeats()
