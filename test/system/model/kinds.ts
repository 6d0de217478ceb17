/** The kinds of store, each with its restarts and takeovers. PostgreSQL is in test/system/tools/postgres/model.test.ts. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { TestContext } from 'node:test'
import { type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { proxy } from '../../plugins/http/proxies.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { localCluster, rolesOf } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { type RandomInteger, pick } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'

export interface Kind {
  /** Part of a pattern on the command line, so it has only letters, spaces and hyphens. */
  readonly name: string
  /** Its column in the table of differences, in docs/clients.md. `handle`: `shared` or `thread`. */
  readonly access: 'node' | 'client' | 'handle'
  /** Everything ends with the test. */
  readonly start: (t: TestContext) => Promise<Running>
}

export interface Running {
  readonly db: Store
  /** Changes name it, if auth is on. */
  readonly actor?: string
  /** A program runs them in turn. */
  readonly disturbances: readonly Disturbance[]
}

/** A restart, a takeover or an outage. It begins while calls are in flight. */
export interface Disturbance {
  readonly name: string
  /** It closes `db`, and opens another one. Otherwise watches, mirrors and locks must continue. */
  readonly replacesStore: boolean
  /** The codes with which calls may reject meanwhile. Their `outcome` must be true. */
  readonly interrupts: readonly string[]
  readonly run: (below: RandomInteger) => Promise<unknown>
}

interface Closable {
  close(): Promise<void>
}

/** No deadline ends before the test gives up. */
const timeoutMs = 120_000
export const CONFIG = {
  log: { level: 'silent' },
  timeoutMs,
  shutdownMs: timeoutMs,
  plugins: { compression: true, coordination: true, query: true, 'event-stream': true },
} as const satisfies Config
export const LOST: readonly string[] = ['CONNECTION_LOST', 'STOPPED']

/** A thread or process loads Concord again, which takes several times as long from the sources. */
const built = () => import('../../runtime/thread/built.ts')

const onDisk = async (t: TestContext) =>
  ({ ...CONFIG, storage: { dir: await temporary(t), fsync: 'never' } }) as const

/** Something that can be closed and opened again. The last one is closed with the test. */
export async function restartable<T extends Closable>(t: TestContext, start: () => Promise<T>) {
  const one = {
    current: await start(),
    async restart(): Promise<void> {
      await one.current.close()
      one.current = await start()
    },
  }
  atEnd(t, () => one.current.close())
  return one
}

/** A store that is closed and opened again. */
export async function reopened(
  t: TestContext,
  start: () => Promise<Store & Closable>,
  others: readonly Disturbance[] = [],
): Promise<Running> {
  const store = await restartable(t, start)
  return {
    get db() {
      return store.current
    },
    disturbances: [
      ...others,
      { name: 'a restart', replacesStore: true, interrupts: ['STOPPED'], run: store.restart },
    ],
  }
}

/** A client whose node is closed and opened again. */
async function client(t: TestContext, config: Config, target: string, token?: string): Promise<Running> {
  const node = await restartable(t, () => open(config))
  const db = await connect(target, { timeoutMs, token })
  atEnd(t, () => db.close())
  const interrupts = [...LOST, 'CANNOT_CONNECT']
  return { db, disturbances: [{ name: 'a restart', replacesStore: false, interrupts, run: node.restart }] }
}

/** A party that begins as a client of another owner, takes over when that has ended, and is then closed to begin again. */
async function takingOver(
  t: TestContext,
  config: Config,
  startOwner: () => Promise<Closable>,
  interrupts: readonly string[],
): Promise<Running> {
  let owner: Closable
  atEnd(t, () => owner.close())
  let party: Awaited<ReturnType<typeof openParty>>
  const start = async () => {
    owner = await startOwner()
    return (party = await openParty(config))
  }
  const run = async (): Promise<void> => {
    await owner.close()
    await until('the party is the owner', () => party.isOwner)
  }
  return reopened(t, start, [{ name: 'a takeover', replacesStore: false, interrupts, run }])
}

/** `close` kills it. It also ends with this process. */
async function ownerProcess(config: Config): Promise<Closable> {
  const program = `import { open } from ${JSON.stringify((await built()).ENTRY)}
    await open(${JSON.stringify({ ...config, shared: true })})
    process.on('disconnect', () => process.exit()).send('open')`
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  const exited = once(child, 'exit')
  await Promise.race([once(child, 'message'), exited])
  if (child.exitCode !== null) throw new Error('the owner has ended during its start')
  return {
    async close() {
      child.kill('SIGKILL')
      await exited
    },
  }
}

export const OPEN: Kind = {
  name: 'open',
  access: 'node',
  async start(t) {
    const config = await onDisk(t)
    return reopened(t, () => open(config))
  },
}

export const SOCKET: Kind = {
  name: 'socket',
  access: 'client',
  async start(t) {
    const config = await onDisk(t)
    return client(t, config, config.storage.dir)
  },
}

const HTTP: Kind = {
  name: 'HTTP',
  access: 'client',
  async start(t) {
    const [config, [port]] = [await onDisk(t), await freePorts(1)]
    const plugins = { ...config.plugins, http: { port: port! } }
    return client(t, { ...config, plugins }, `http://127.0.0.1:${port}`)
  },
}

/** It begins before its node. Its calls wait during a restart, so none may reject with `CANNOT_CONNECT`. */
const LAZY: Kind = {
  name: 'lazy client',
  access: 'client',
  async start(t) {
    const config = await onDisk(t)
    const db = await connect(config.storage.dir, { lazy: true, timeoutMs })
    // A view from before the first connection takes another path than the client's own methods.
    const early = db.with({ timeoutMs })
    const node = await restartable(t, () => open(config))
    atEnd(t, () => db.close())
    const restart = { name: 'a restart', replacesStore: false, interrupts: LOST, run: node.restart }
    return { db: early, disturbances: [restart] }
  },
}

/** What proxies answer while they have no server. */
const STATUSES = [200, 204, 301, 307, 400, 401, 403, 404, 408, 426, 429, 500, 502, 503]
const BODIES = ['', '<html></html>', '{"type":"about:blank","code":"UNAUTHORIZED","detail":"sign in"}']

/** A client whose proxy answers by itself for some attempts: while the node runs on, or while it restarts. */
const behindProxy = (name: string, lazy: boolean): Kind => ({
  name,
  access: 'client',
  async start(t) {
    const [disk, [port]] = [await onDisk(t), await freePorts(1)]
    const node = await restartable(t, () =>
      open({ ...disk, plugins: { ...disk.plugins, http: { port: port! } } }),
    )
    const way = await proxy(t, `http://127.0.0.1:${port}`)
    const db = await connect(way.url, { lazy, timeoutMs })
    atEnd(t, () => db.close())
    const outage = (what: string, cut: () => unknown): Disturbance => ({
      name: what,
      replacesStore: false,
      interrupts: lazy ? LOST : [...LOST, 'CANNOT_CONNECT'],
      async run(below) {
        Object.assign(way, { status: pick(below, STATUSES), body: pick(below, BODIES), refused: 0 })
        await cut()
        await until('the proxy has refused the client twice', () => way.refused >= 2)
        way.status = undefined
        // An attempt that has been refused may still be reported to the next call.
        await until('the client has its node', () =>
          db.ready().then(
            () => true,
            () => false,
          ),
        )
      },
    })
    return {
      db,
      disturbances: [outage('an outage', way.end), outage('a restart behind the proxy', node.restart)],
    }
  },
})

const WITH_TOKEN: Kind = {
  name: 'HTTP with a token',
  access: 'client',
  async start(t) {
    const [disk, [port]] = [await onDisk(t), await freePorts(1)]
    const config = { ...disk, plugins: { ...disk.plugins, auth: true, http: { port: port! } } }
    const node = await open(config)
    // The program also takes snapshots and compacts the history.
    const { id, token } = await node.plugin('auth').createToken({ name: 'model', roles: ['admin'] })
    await node.close()
    return { ...(await client(t, config, `http://127.0.0.1:${port}`, token)), actor: `token:${id}` }
  },
}

const SHARED_OWNER: Kind = {
  name: 'shared owner',
  access: 'handle',
  async start(t) {
    const config = await onDisk(t)
    return takingOver(t, config, () => openParty(config), [])
  },
}

const SHARED_AFTER_CRASH: Kind = {
  name: 'shared with a killed owner',
  access: 'handle',
  async start(t) {
    const config = { ...CONFIG, storage: { dir: await temporary(t) } }
    return takingOver(t, config, () => ownerProcess(config), ['CONNECTION_LOST'])
  },
}

const SHARED_NON_OWNER: Kind = {
  name: 'shared non-owner',
  access: 'handle',
  async start(t) {
    const config = await onDisk(t)
    let owner = await openParty(config)
    atEnd(t, () => owner.close())
    const db = await openParty(config)
    // The party that has opened last is the successor. It is ready before the calls of its step begin.
    let successor = await openParty(config)
    atEnd(t, () => successor.close())
    atEnd(t, () => db.close())
    const run = async (): Promise<void> => {
      await owner.close()
      owner = successor
      await until('the successor is the owner', () => owner.isOwner)
      successor = await openParty(config)
    }
    return { db, disturbances: [{ name: 'a takeover', replacesStore: false, interrupts: [], run }] }
  },
}

const THREAD: Kind = {
  name: 'thread',
  access: 'handle',
  async start(t) {
    const [config, entry] = [await onDisk(t), await built()]
    return reopened(t, () => entry.open({ ...config, thread: true }))
  },
}

const FOLLOWER: Kind = {
  name: 'follower',
  access: 'node',
  async start(t) {
    // A single founder needs no election timeout, which can then be too long for a slow machine to cause an election.
    const raft = { electionTimeoutMs: 60_000 }
    const cluster = await localCluster(t, ['a', 'b', 'c'], { ...CONFIG, raft, shutdownMs: 100 })
    const start = async (name: string) => {
      const storage = { dir: `${cluster.dir}/${name}`, fsync: 'never' } as const
      const node = await cluster.start(name, {
        storage,
        cluster: { members: { a: cluster.members['a']! }, voters: 3, advertise: cluster.members[name] },
      })
      await node.ready({ timeoutMs })
      return node
    }
    const a = await start('a')
    await start('b')
    let leader = 'a'
    const transfer: Disturbance = {
      name: 'a change of the leader',
      replacesStore: false,
      interrupts: ['LEADERSHIP_LOST'],
      run: () => a.cluster.transferLeadership((leader = leader === 'a' ? 'b' : 'a')),
    }
    const running = await reopened(t, () => start('c'), [transfer])
    await until('all three vote', async () => (await rolesOf(a))['voters']!.length === 3)
    return running
  },
}

export const KINDS: readonly Kind[] = [
  OPEN,
  SOCKET,
  HTTP,
  LAZY,
  behindProxy('client behind a proxy', false),
  behindProxy('lazy client behind a proxy', true),
  WITH_TOKEN,
  SHARED_OWNER,
  SHARED_NON_OWNER,
  SHARED_AFTER_CRASH,
  THREAD,
  FOLLOWER,
]
