/**
 * Three real processes on a PostgreSQL server with a synchronous standby. The server has one address, a proxy, which a
 * failover moves. The third process reaches it through PgBouncer.
 */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { builtins } from '../../../../plugins/index.ts'
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { connectToDirectory } from '../../../../runtime/connect.ts'
import type { Status } from '../../../../runtime/index.ts'
import { PooledPair, UNEXPECTED_ERROR } from '../../../support/postgres.ts'
import { PASSWORD } from '../../../support/postgres/login.ts'
import { addresses } from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'
import type { Target } from '../clients.ts'
import type { Hashed, Problem } from '../history.ts'
import { watchedThrough } from '../node-cluster.ts'
import { NodeProcess, type ProcessNews } from '../process.ts'
import { watchPlanOf } from '../watchers/watchers.ts'
import type { Failover } from './lost-commits.ts'

/** The process behind PgBouncer. */
export const POOLED = 'n3'

const PATIENCE = { timeoutMs: 10_000 }
/** Small, so that snapshots are always under way, and a paused process finds the log compacted. */
const SNAPSHOT_LOG_BYTES = 128 * 1024
const RETAIN_BYTES = 512 * 1024

export class PostgresFleet {
  readonly founders: readonly string[] = ['n1', 'n2', 'n3']
  readonly problems: Problem[] = []
  readonly hashes: Hashed[] = []
  /** Those that have lost commits. */
  readonly failovers: Failover[] = []
  readonly servers = new PooledPair()
  readonly nodes = new Map<string, NodeProcess>()
  /** By the directory of the socket, which is another one in each run of a process. */
  readonly #remotes = new Map<string, Promise<Remote>>()
  #passwordFile = ''

  /** @param records a directory for the logs and the recorded changes. */
  async start(records: string, seed: number): Promise<void> {
    mkdirSync(records, { recursive: true })
    await this.servers.start()
    this.#passwordFile = join(records, 'password')
    this.givePassword(PASSWORD)
    const http = await addresses(this.founders)
    for (const name of this.founders) {
      const { url } = name === POOLED ? this.servers.gate : this.servers.address
      const plan = {
        name,
        data: join(records, name),
        records,
        address: http[name]!,
        config: {
          node: { id: name },
          storage: { postgres: { url: url.replace(`:${PASSWORD}`, ''), passwordFile: this.#passwordFile } },
          log: { format: 'json' as const },
          plugins: { ...watchedThrough(http[name]!, { retainBytes: RETAIN_BYTES }), coordination: true },
        },
        url: `http://${http[name]}`,
        inside: { plan: watchPlanOf(seed, name), file: join(records, `${name}.watch`) },
        routes: {},
        snapshotLogBytes: SNAPSHOT_LOG_BYTES,
        lever: undefined,
      }
      this.nodes.set(name, new NodeProcess(plan, this.#news))
    }
    await Promise.all(this.processes.map((node) => node.start()))
  }

  /** Resolves with the revision, once the slice of `coordination` is in the log. */
  async settle(): Promise<number> {
    const db = await this.remote('n1')
    await until('the slice is active', () =>
      db.limit('start', { limit: 1, window: 3600 }).catch(() => undefined),
    )
    return (await this.status('n1')).revision
  }

  readonly #news: ProcessNews = {
    leads: () => undefined,
    stall: () => undefined,
    isThere: () => undefined,
    hangs: (name) =>
      void this.problems.push({ rule: 'event loops turn', message: `${name} hangs`, evidence: [] }),
    endedByItself: ({ name }, ended) => {
      const message = `${name} has ended: ${ended.failure?.message ?? ended.code ?? ended.signal}`
      this.problems.push({ rule: 'nodes go on', message, evidence: [ended] })
    },
  }

  get processes(): readonly NodeProcess[] {
    return [...this.nodes.values()]
  }

  node(name: string): NodeProcess {
    return this.nodes.get(name)!
  }

  targets(): readonly Target[] {
    return this.processes.map(({ name, socketDir }) => ({ name, dir: socketDir }))
  }

  /** Replaces the file from which the processes read the password, in one step, as Kubernetes does. */
  givePassword(password: string): void {
    writeFileSync(`${this.#passwordFile}.new`, `${password}\n`)
    renameSync(`${this.#passwordFile}.new`, this.#passwordFile)
  }

  remote(name: string): Promise<Remote> {
    const { socketDir } = this.node(name)
    const remote = this.#remotes.get(socketDir) ?? connectToDirectory(socketDir, PATIENCE, builtins)
    this.#remotes.set(socketDir, remote)
    remote.catch(() => this.#remotes.delete(socketDir))
    return remote
  }

  /** Also records the hash of the state. */
  async status(name: string): Promise<Status> {
    const status = await (await this.remote(name)).status({ timeoutMs: 60_000 })
    this.hashes.push({ source: name, ...status.stateHash })
    return status
  }

  /** Processes retry a failed statement, so clients may never notice one that always fails on a certain path. */
  checkServerLog(): void {
    const [message] = UNEXPECTED_ERROR.exec(this.servers.primary.log()) ?? []
    if (message !== undefined) this.problems.push({ rule: 'statements succeed', message, evidence: [] })
  }

  /** A node starts again only for a failover that has lost commits, and only once. */
  checkRestarts(): void {
    for (const { name, restarts } of this.processes) {
      if (restarts <= this.failovers.length) continue
      const message = `${name} has started again ${restarts} times, after ${this.failovers.length} losses`
      this.problems.push({ rule: 'nodes go on', message, evidence: [] })
    }
  }

  async close(): Promise<void> {
    await Promise.allSettled([...this.#remotes.values()].map(async (remote) => (await remote).close()))
    await Promise.all(this.processes.map((node) => node.kill()))
    await this.servers.close()
  }
}
