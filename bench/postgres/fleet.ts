/**
 * What a fleet costs the server: idle, for each write that all processes must read, and when all of them write. The
 * nodes share this process. Each has its own connection, so the server cannot tell. But they share its thread, and each
 * applies every write: the CPU time of that thread shows when it limits the rate, and not the server.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Concord } from '../../runtime/index.ts'
import type { PostgresServer } from '../../test/support/postgres.ts'
import { expect, threadMicros } from '../measure.ts'
import { absolute } from '../ratios.ts'
import type { Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'
import { openNode, serverMicros, startServer } from './server.ts'

const COUNTS = [1, 10, 100]
const QUICK_COUNTS = [1, 3]
/** Two heartbeats of every process. */
const IDLE_MS = 10_000
const WRITING_MS = 1500
const BURSTS = [1, 50]
/** Longer than the interval at which a process announces its writes, so that each is read separately. */
const PAUSE_MS = 50
const VALUES = randomStrings(100)

export const fleetCosts: Suite = async ({ quick }, say) => {
  await using stack = new AsyncDisposableStack()
  const server = await startServer(stack)
  const [idleMs, writingMs] = quick ? [200, 200] : [IDLE_MS, WRITING_MS]
  const nodes: Concord[] = []
  const facts: Record<string, number> = {}
  let idlePercent = 0
  for (const count of quick ? QUICK_COUNTS : COUNTS) {
    say(`${count} nodes`)
    while (nodes.length < count) nodes.push(await openNode(stack, server, 'fleet'))
    const note = (what: string, figure: number): void => void (facts[`${count} nodes: ${what}`] = figure)
    const idle = await loadOf(server, () => sleep(count === COUNTS.at(-1) ? idleMs : writingMs))
    idlePercent = (100 * idle.serverMicros) / idle.elapsedMicros
    note("idle: the server's CPU, % of a core", idlePercent)
    for (const burst of BURSTS) {
      const load = await loadOf(server, () => broadcast(nodes, burst, writingMs))
      const what = burst === 1 ? 'single writes' : `bursts of ${burst} writes`
      const beyondIdle = load.serverMicros - (load.elapsedMicros * idlePercent) / 100
      note(`${what}: the server's CPU per write, ms`, beyondIdle / load.result / 1000)
    }
    const all = await loadOf(server, () => writeEverywhere(nodes, writingMs))
    note('all write: writes per second', (1e6 * all.result) / all.elapsedMicros)
    note("all write: the server's CPU per write, ms", all.serverMicros / all.result / 1000)
    note("all write: one node's CPU per write, ms", all.nodesMicros / count / all.result / 1000)
    note(
      'all write: the thread that the nodes share, % of a core',
      (100 * all.nodesMicros) / all.elapsedMicros,
    )
  }
  const id = `on PostgreSQL: server's CPU with ${nodes.length} idle processes, % of a core`
  return { measured: [], ratios: [absolute(id, [idlePercent])], facts }
}

interface Load<R> {
  /** CPU time of the server's processes. */
  readonly serverMicros: number
  /** CPU time of the thread in which all nodes run. */
  readonly nodesMicros: number
  readonly elapsedMicros: number
  readonly result: R
}

async function loadOf<R>(server: PostgresServer, work: () => Promise<R>): Promise<Load<R>> {
  const [serverFrom, nodesFrom, fromMs] = [serverMicros(server), threadMicros(), performance.now()]
  const result = await work()
  const [nodesMicros, elapsedMicros] = [threadMicros() - nodesFrom, (performance.now() - fromMs) * 1000]
  return { serverMicros: serverMicros(server) - serverFrom, nodesMicros, elapsedMicros, result }
}

/** The first node writes, and the others learn of it by themselves. Returns the number of writes. */
async function broadcast(nodes: readonly Concord[], burst: number, forMs: number): Promise<number> {
  const keys = Array.from({ length: burst }, (_, at) => `flags/${at}`)
  let writes = 0
  for (const endMs = performance.now() + forMs; performance.now() < endMs; writes += burst) {
    const value = `${performance.now()} ${pick(VALUES, writes)}`
    await Promise.all(keys.map((key) => nodes[0]!.put(key, value)))
    do await sleep(PAUSE_MS)
    while (nodes.some((node) => node.local.get(keys.at(-1)!) !== value))
  }
  return writes
}

async function writeEverywhere(nodes: readonly Concord[], forMs: number): Promise<number> {
  const key = `counter/${nodes.length}`
  const endMs = performance.now() + forMs
  let writes = 0
  const write = async (node: Concord): Promise<void> => {
    for (; performance.now() < endMs; writes++) await node.increment(key)
  }
  await Promise.all(nodes.map(write))
  const counted = await nodes[0]!.get(key)
  expect(counted === writes, `the sum of ${writes} increments`, counted)
  return writes
}
