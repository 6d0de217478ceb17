/** A cluster whose nodes run in this process, with real sockets and data directories. */
import { cpSync, existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { pino } from 'pino'
import { type Concord, type Config, ConcordError, open } from '../../runtime/index.ts'
import { atEnd, temporary } from './node.ts'
import { freePorts } from './ports.ts'
import { until } from './until.ts'
import { TIMEOUT_BY_CLOCK } from './deadlines.ts'

export const SECRET = 'a secret of some length'

type Cluster = Exclude<Config['cluster'], false | undefined>
/** The config of one node, merged over that of all nodes; `cluster: null` means no cluster. */
export type NodeConfig = Omit<Config, 'cluster'> & {
  readonly cluster?:
    | { readonly [Name in keyof Cluster]?: Cluster[Name] | undefined }
    | false
    | null
    | undefined
  /** For this start: see `open`. */
  readonly acceptLoss?: boolean
}

export interface LocalCluster {
  readonly dir: string
  readonly members: Readonly<Record<string, string>>
  /** Opens a node, on its previous data directory if it has one. */
  start(name: string, more?: NodeConfig): Promise<Concord>
  /** Opens all nodes, and waits until they are ready. */
  startAll(more?: NodeConfig): Promise<Concord[]>
  /** Deletes the data directory of a node. */
  wipe(name: string): void
  /** Copies the data directory of a node, which may be running, to that of another node. */
  copy(from: string, to: string): void
  /** The log of a node, earlier runs included. */
  logOf(name: string): string
}

/** Closes every node and removes every file when the test ends. */
export async function localCluster(
  t: TestContext,
  names: readonly string[],
  all: NodeConfig = {},
): Promise<LocalCluster> {
  const dir = await temporary(t)
  const members = await addresses(names)
  const common = { name: 'test', members, secret: SECRET }
  const lines = new Map<string, string>()
  const start: LocalCluster['start'] = async (name, { acceptLoss, ...more } = {}) => {
    const write = (line: string): void => void lines.set(name, (lines.get(name) ?? '') + line)
    const cluster = { ...common, listen: members[name], ...all.cluster, ...more.cluster }
    const { cluster: _, ...config } = {
      node: { id: name },
      storage: { dir: join(dir, name) },
      log: { logger: pino({ level: 'info' }, { write }) },
      // The last nodes to stop find no successor for their leadership, and would wait longer for one.
      shutdownMs: 600,
      ...all,
      ...more,
    }
    // A test removes a common option by setting it to undefined.
    const defined = Object.entries(cluster).filter(([, value]) => value !== undefined)
    const section =
      more.cluster === null ? {} : { cluster: Object.fromEntries(defined) as unknown as Cluster }
    const node = await open({ ...config, ...section }, { acceptLoss })
    atEnd(t, () => node.close())
    return node
  }
  return {
    dir,
    members,
    start,
    startAll: async (more) => {
      const nodes = await Promise.all(names.map((name) => start(name, more)))
      await Promise.all(nodes.map((node) => node.ready(TIMEOUT_BY_CLOCK)))
      return nodes
    },
    wipe: (name) => rmSync(join(dir, name), { recursive: true, force: true }),
    copy: (from, to) => copyDirectory(join(dir, from), join(dir, to)),
    logOf: (name) => lines.get(name) ?? '',
  }
}

/** Starts again when a running node renames or deletes a file meanwhile. */
function copyDirectory(from: string, to: string): void {
  for (;;) {
    try {
      return cpSync(from, to, { recursive: true })
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || !existsSync(from)) throw error
      rmSync(to, { recursive: true, force: true })
    }
  }
}

/** Transfers leadership until the named member leads. The leader aborts a transfer after one election timeout. */
export async function makeLeader(node: Pick<Concord, 'cluster'>, name: string): Promise<void> {
  await until(`${name} leads`, () =>
    node.cluster.transferLeadership(name, TIMEOUT_BY_CLOCK).then(
      ({ leader }) => leader?.startsWith(`${name}/`),
      (error: unknown) => {
        if (!ConcordError.is(error) || error.details?.['reason'] !== 'timedOut') throw error
      },
    ),
  )
}

/** The members of each role, by name. */
export async function rolesOf(node: Concord): Promise<Readonly<Record<string, readonly string[]>>> {
  const members = await node.cluster.members(TIMEOUT_BY_CLOCK)
  const of = (role: string) =>
    members
      .filter((each) => each.role === role)
      .map(({ name }) => name)
      .sort()
  return { voters: of('voter'), learners: of('learner') }
}

/** An address with a free port for each name. */
export async function addresses(names: readonly string[]): Promise<Readonly<Record<string, string>>> {
  const ports = await freePorts(names.length)
  return Object.fromEntries(names.map((name, at) => [name, `127.0.0.1:${ports[at]}`]))
}
