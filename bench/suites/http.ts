/**
 * The HTTP API compared with bare fastify and bare node:http, each in its own process, with 64 connections that send
 * the next request as soon as they have the response. All are in memory, in order to measure the cost of the API, not
 * of the disk. They are compared by the CPU time of the server's main thread: the callers need almost as much as bare
 * fastify, so a rate depends on whether each side gets a core.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { Connection } from '../http/connection.ts'
import { ANSWERS, REQUESTS } from '../http/requests.ts'
import { type Case, interleave } from '../measure.ts'
import { compare, cpuTime } from '../ratios.ts'
import { killWith } from '../servers.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

export const CONNECTIONS = 64
/** The first thousands of requests cost Concord several times as much as later ones. */
const WARM_REQUESTS = 30_000
const SERVERS = ['concord', 'fastify', 'node:http'] as const

type Asked = keyof typeof REQUESTS

interface Server {
  readonly name: string
  readonly connections: readonly Connection[]
  /** CPU time that its main thread has used. */
  readonly cpuMicros: () => Promise<number>
}

export const httpSuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  const servers: Server[] = []
  for (const name of SERVERS) servers.push(await startServer(stack, name))
  const results: SuiteResult[] = []
  for (const asked of Object.keys(REQUESTS) as Asked[]) {
    say(`${asked}, ${CONNECTIONS} connections`)
    const cases = servers.map((server) => caseOf(server, asked, quick ? undefined : WARM_REQUESTS))
    const measured = await interleave(cases, plan)
    const comparisons = SERVERS.slice(1).map((peer) =>
      cpuTime(`HTTP ${asked}: concord / ${peer}`, idOf('concord', asked), idOf(peer, asked)),
    )
    results.push({ measured, ratios: compare(measured, comparisons) })
  }
  return merge(results)
}

async function startServer(stack: AsyncDisposableStack, name: string): Promise<Server> {
  const child = fork(fileURLToPath(new URL('../http/server.ts', import.meta.url)), [name])
  killWith(stack, child)
  const nextMessage = async (): Promise<number> => (await once(child, 'message'))[0] as number
  const port = await nextMessage()
  const connections = await Promise.all(Array.from({ length: CONNECTIONS }, () => Connection.to(port)))
  stack.defer(() => connections.forEach((connection) => connection.end()))
  const cpuMicros = (): Promise<number> => {
    child.send('cpu')
    return nextMessage()
  }
  return { name, connections, cpuMicros }
}

const idOf = (server: string, asked: Asked): string =>
  `HTTP ${asked} of 100 B, ${CONNECTIONS} connections, ${server}`

export function caseOf(
  { name, connections, cpuMicros }: Server,
  asked: Asked,
  warmCalls: number | undefined,
): Case {
  const [request, expected] = [REQUESTS[asked], ANSWERS[asked]]
  return {
    id: idOf(name, asked),
    callers: CONNECTIONS,
    conditions: { durable: 'memory', valueBytes: 100 },
    warmCalls,
    cpuMicros,
    async caller(work, caller) {
      const connection = connections[caller]!
      while (work.next() !== -1) {
        const body = await connection.ask(request)
        if (!body.startsWith(expected)) throw new Error(`${name}: found ${body}, expected ${expected}…`)
      }
    },
  }
}
