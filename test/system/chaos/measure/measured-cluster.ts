/**
 * Shared by measurements: a cluster with the default timeouts in its own directory, and statistics of
 * samples.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { builtins } from '../../../../plugins/index.ts'
import { connectToDirectory } from '../../../../runtime/connect.ts'
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { NodeCluster, type NodeClusterOptions, pause, soon } from '../node-cluster.ts'

const READY_MS = 30_000

export interface MeasuredCluster {
  readonly cluster: NodeCluster
  readonly names: readonly string[]
  /** Waits until all nodes run and are ready, and returns the leader. */
  ready(): Promise<{ readonly leader: string; readonly others: readonly string[] }>
  /** A separate connection for a client. */
  connect(name: string): Promise<Remote>
}

/** Runs `work` on a ready cluster of three nodes, and removes everything afterwards. */
export async function withCluster<R>(
  work: (lab: MeasuredCluster) => Promise<R>,
  options: Pick<NodeClusterOptions, 'isDirect' | 'watches' | 'config'> = {},
): Promise<R> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-chaos-'))
  const names = ['n1', 'n2', 'n3']
  const cluster = await NodeCluster.make({ dir, founders: names, ...options })
  const remotes: Remote[] = []
  const interrupt = (): void => {
    for (const node of cluster.nodes.values()) void node.kill()
    process.exit(130)
  }
  process.once('SIGINT', interrupt)
  try {
    await cluster.start()
    const lab: MeasuredCluster = {
      cluster,
      names,
      ready: () => whoLeads(cluster),
      connect: async (name) => {
        const remote = await connectToDirectory(cluster.node(name).plan.data, {}, builtins)
        remotes.push(remote)
        return remote
      },
    }
    await lab.ready()
    return await work(lab)
  } finally {
    process.off('SIGINT', interrupt)
    await Promise.all(remotes.map((remote) => remote.close()))
    await cluster.close()
    await rm(dir, { recursive: true, force: true })
  }
}

/** Waits until all three agree on the leader, and have applied the same entries. */
export async function whoLeads(cluster: NodeCluster): Promise<{ leader: string; others: readonly string[] }> {
  let leader: string | undefined
  const agree = await soon(async () => {
    const states = await Promise.all(
      cluster.founders.map((name) => cluster.status(name).catch(() => undefined)),
    )
    leader = cluster.founders.find((_, at) => states[at]?.role === 'leader')
    const believed = new Set(states.map((state) => (state?.ready === true ? state.leader : undefined)))
    const applied = new Set(states.map((state) => state?.appliedIndex))
    return leader !== undefined && believed.size === 1 && !believed.has(undefined) && applied.size === 1
  }, READY_MS)
  if (!agree || leader === undefined) throw new Error(`the three do not agree within ${READY_MS} ms`)
  return { leader, others: cluster.founders.filter((name) => name !== leader) }
}

export interface Figures {
  readonly tries: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly worstMs: number
}

export function figuresOf(samples: readonly number[]): Figures {
  const sorted = [...samples].sort((a, b) => a - b)
  const at = (share: number): number =>
    round(sorted[Math.min(sorted.length - 1, Math.floor(share * sorted.length))] ?? NaN)
  return { tries: sorted.length, p50Ms: at(0.5), p99Ms: at(0.99), worstMs: at(1) }
}

export const round = (value: number): number => Math.round(value * 100) / 100

/**
 * The time between two writes of one writer, which does not wait for the previous one, because that may have
 * been sent to a lost node.
 */
const BEAT_MS = 15

/** Writes with all writers until one write is acknowledged; returns how long that took. */
export async function untilAcknowledged(writers: readonly Remote[], tag: string): Promise<number> {
  const beganMs = performance.now()
  let doneMs: number | undefined
  for (let n = 0; doneMs === undefined; n++) {
    for (const [at, remote] of writers.entries()) {
      void remote.put(`first-${at}`, `${tag}-${n}`, { timeoutMs: 10_000 }).then(
        () => (doneMs ??= performance.now() - beganMs),
        () => undefined,
      )
    }
    await pause(BEAT_MS)
  }
  return doneMs
}
