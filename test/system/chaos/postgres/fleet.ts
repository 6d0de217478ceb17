/**
 * Three real processes on a PostgreSQL server with a synchronous standby. The server has one address, a proxy, which a
 * failover moves. The third process reaches it through PgBouncer.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { connectToDirectory } from '../../../../runtime/connect.ts'
import type { Status } from '../../../../runtime/index.ts'
import { PooledPair, UNEXPECTED_ERROR } from '../../../support/postgres.ts'
import { addresses } from '../../../support/local-cluster.ts'
import type { Target } from '../clients.ts'
import type { Hashed, Problem } from '../history.ts'
import { watchedThrough } from '../node-cluster.ts'
import { NodeProcess, type ProcessNews } from '../process.ts'
import { watchPlanOf } from '../watchers/watchers.ts'

const PATIENCE = { timeoutMs: 10_000 }
/** Small, so that snapshots are always under way, and a paused process finds the log compacted. */
const SNAPSHOT_LOG_BYTES = 128 * 1024
const RETAIN_BYTES = 512 * 1024

export class PostgresFleet {
  readonly founders: readonly string[] = ['n1', 'n2', 'n3']
  readonly problems: Problem[] = []
  readonly hashes: Hashed[] = []
  readonly servers = new PooledPair()
  readonly nodes = new Map<string, NodeProcess>()
  /** By the directory of the socket, which is another one in each run of a process. */
  readonly #remotes = new Map<string, Remote>()

  /** @param records a directory for the logs and the recorded changes. */
  async start(records: string, seed: number): Promise<void> {
    mkdirSync(records, { recursive: true })
    await this.servers.start()
    const http = await addresses(this.founders)
    for (const name of this.founders) {
      const { url } = name === 'n3' ? this.servers.gate : this.servers.address
      const plan = {
        name,
        data: join(records, name),
        records,
        address: http[name]!,
        config: {
          node: { id: name },
          storage: { postgres: { url } },
          log: { format: 'json' as const },
          plugins: watchedThrough(http[name]!, { retainBytes: RETAIN_BYTES }),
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

  async remote(name: string): Promise<Remote> {
    const { socketDir } = this.node(name)
    const remote = this.#remotes.get(socketDir) ?? (await connectToDirectory(socketDir, PATIENCE))
    this.#remotes.set(socketDir, remote)
    return remote
  }

  /** Also records the hash of the state. */
  async status(name: string): Promise<Status> {
    const status = await (await this.remote(name)).status(PATIENCE)
    this.hashes.push({ source: name, ...status.stateHash })
    return status
  }

  /** Processes retry a failed statement, so clients may never notice one that always fails on a certain path. */
  checkServerLog(): void {
    const [message] = UNEXPECTED_ERROR.exec(this.servers.primary.log()) ?? []
    if (message !== undefined) this.problems.push({ rule: 'statements succeed', message, evidence: [] })
  }

  async close(): Promise<void> {
    await Promise.all([...this.#remotes.values()].map((remote) => remote.close()))
    await Promise.all(this.processes.map((node) => node.kill()))
    await this.servers.close()
  }
}
