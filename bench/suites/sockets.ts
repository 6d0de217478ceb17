/**
 * The adapter for Socket.IO beside the one in memory, when all clients of two servers reconnect at once. The clients are in this
 * process, whose CPU time does not count. Needs Linux, for the figures of /proc.
 *
 * The clients are in 50 rooms, and `fetchSockets()` must return them all. While they are away, four events go to each
 * of their rooms, and 4,000 to other rooms. Each client must be recovered, and get its events once and in order. With
 * the adapter in memory, each server emits all events and fetches only its own sockets.
 *
 * The suite needs more than 5,000 open files. `SOCKETS=200` sets the clients per server. `SOCKETS_PROFILE=FILE` saves a
 * CPU profile of the reconnect at one server with Concord's adapter.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { type Child, startChild } from '../commands.ts'
import { expect } from '../measure.ts'
import { skipped } from '../peers/peer.ts'
import { build, startNode } from '../single/nodes.ts'
import { type Figures, resultOf } from '../single/rounds.ts'
import { usedBy } from '../single/usage.ts'
import type { Commands } from '../sockets/server.ts'
import { next, visit, type Visitor } from '../sockets/visitor.ts'
import { temporaryDirectory } from '../stores.ts'
import { merge, type Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

const ROOMS = 50
/** Each batch has one event for each room of the clients, and `OTHER_EVENTS` for other rooms. */
const BATCHES = 4
const OTHER_EVENTS = 1000
/** The CPU time of this long after a step counts too, so that deferred writes are included. */
const SETTLE_MS = 1000
const { SOCKETS, SOCKETS_PROFILE } = process.env

type Turn = Readonly<Record<'reconnect' | 'disconnect' | 'fetchSockets()', Figures>>

interface Server extends Child<Commands> {
  readonly port: number
}

export const socketsSuite: Suite = async ({ plan, quick }, say) => {
  if (process.platform !== 'linux') {
    skipped('the suite sockets', 'it needs Linux')
    return merge([])
  }
  const count = 2 * Number(SOCKETS ?? (quick ? 25 : 2500))
  say('building')
  build()
  const rounds: [Turn, Turn][] = []
  while (rounds.length < plan.rounds) {
    say(`round ${rounds.length + 1}`)
    const first = rounds.length % 2 === 0 ? undefined : await turn(count, false)
    rounds.push([await turn(count, true), first ?? (await turn(count, false))])
  }
  return merge(
    (['reconnect', 'disconnect', 'fetchSockets()'] as const).map((step) =>
      resultOf(
        `${step} of ${count.toLocaleString('en-US')} sockets`,
        rounds.map(([ours, theirs]) => [ours[step], theirs[step]]),
        'the adapter in memory',
      ),
    ),
  )
}

/** Starts new processes, because both adapters would keep the events of earlier rounds. */
async function turn(count: number, hasStore: boolean): Promise<Turn> {
  await using stack = new AsyncDisposableStack()
  const clients = stack.use(new AsyncDisposableStack())
  const { dir } = stack.use(await temporaryDirectory())
  const store = hasStore ? await startNode(stack, { plugins: { 'event-stream': true } }, dir) : undefined
  const args = hasStore ? [`${dir}/data`] : []
  const servers = await Promise.all([startServer(stack, args), startServer(stack, args)])
  const pids = [...servers.map(({ pid }) => pid), ...(store?.pids ?? [])]
  /** The servers that a call needs to reach all clients. */
  const callers = (at: number): Server[] => (hasStore ? [pick(servers, at)] : servers)

  const users = Array.from({ length: count }, (_, user) => user)
  const visitors: Visitor[] = []
  while (visitors.length < count) {
    const some = users.slice(visitors.length, visitors.length + 100)
    const arriving = some.map((user) =>
      visit(clients, pick(servers, user).port, user, `room ${(user >> 1) % ROOMS}`),
    )
    visitors.push(...(await Promise.all(arriving)))
  }
  await sleep(SETTLE_MS)

  const fromMs = performance.now()
  const fetched = (await Promise.all(callers(0).map((server) => server.run('fetchUsers')))).flat()
  const fetchMs = performance.now() - fromMs
  fetched.sort((a, b) => a - b)
  expect(isDeepStrictEqual(fetched, users), `fetchSockets() of ${count} sockets`, fetched.length)

  const disconnect = await cpuTimeOf(pids, () => {
    for (const { socket } of visitors) socket.io.engine.close()
    return Promise.all(servers.map((server) => server.run('untilEmpty')))
  })
  const batches = eventBatches()
  for (const [at, events] of batches.entries())
    await Promise.all(callers(at).map((server) => server.run('emit', events)))
  await sleep(SETTLE_MS)

  const profiled = hasStore && SOCKETS_PROFILE !== undefined ? servers[0] : undefined
  await profiled?.run('startProfile')
  const reconnect = await cpuTimeOf(pids, () =>
    Promise.all(visitors.map(({ socket }) => next(socket.connect(), 'connect'))),
  )
  await profiled?.run('saveProfile', SOCKETS_PROFILE!)

  const recovered = visitors.filter(({ socket }) => socket.connected && socket.recovered).length
  expect(recovered === count, `the recovered clients of ${count}`, recovered)
  const missed = Map.groupBy(batches.flat(), ({ room }) => room)
  for (const { room, received } of visitors) {
    const numbers = missed.get(room)!.map(({ number }) => number)
    expect(isDeepStrictEqual(received, numbers), `the missed events of ${room}`, received)
  }
  return { reconnect, disconnect, 'fetchSockets()': { 'time, ms': fetchMs } }
}

function eventBatches(): { number: number; room: string; text: string }[][] {
  const texts = randomStrings(100, 1024)
  let number = 0
  return Array.from({ length: BATCHES }, () =>
    Array.from({ length: ROOMS + OTHER_EVENTS }, (_, at) => ({
      number: number++,
      room: `room ${at}`,
      text: pick(texts, at),
    })),
  )
}

async function cpuTimeOf(pids: readonly number[], step: () => Promise<unknown>): Promise<Figures> {
  const before = usedBy(pids).cpuMicros
  await step()
  await sleep(SETTLE_MS)
  return { 'CPU time, ms': (usedBy(pids).cpuMicros - before) / 1000 }
}

async function startServer(stack: AsyncDisposableStack, args: readonly string[]): Promise<Server> {
  const child = await startChild<Commands>(stack, new URL('../sockets/server.ts', import.meta.url), args)
  return { ...child, port: await child.run('port') }
}
