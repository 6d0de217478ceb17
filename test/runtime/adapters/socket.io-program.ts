/**
 * A random program for one Socket.IO server and its clients, each of which has two namespaces on one connection. It runs in
 * rounds: a burst of steps, and a wait until the clients have received everything.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Server, type ServerOptions, type Socket } from 'socket.io'
import { Manager, type Socket as ClientSocket } from 'socket.io-client'
import { atEnd } from '../../support/node.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'

const ROUNDS = 20
const MAX_STEPS = 24
const CLIENTS = ['a', 'b', 'c']
const NAMESPACES = ['/', '/other']
const ROOMS = ['red', 'green', 'blue']
const ANSWER_MS = 30_000

interface Round {
  readonly steps: string[]
  /** By client, in the order of arrival. */
  readonly seen: Record<string, string[]>
  /** The acknowledgements that the server got, by step. */
  readonly answers: Record<number, unknown>
}

/** Both ends of a client's socket in one namespace. */
interface Peer {
  readonly name: string
  readonly owner: string
  readonly client: ClientSocket
  server: Socket
  /** Acknowledge the client's pending calls. */
  readonly calls: ((value: unknown) => void)[]
  unanswered: number
}

type Kind = 'plain' | 'disconnects' | 'loss'

/** Yields what happened in each round. That depends only on the seed and the options. */
export async function* program(
  t: TestContext,
  seed: number,
  options: Partial<ServerOptions>,
): AsyncGenerator<Round, void> {
  const http = createServer()
  const chance = seededIntegers(seed)
  const run = new Run(new Server(http, options), chance)
  atEnd(t, () => run.dispose())
  await once(http.listen(0, '127.0.0.1'), 'listening')
  const kinds: Kind[] = ['plain', 'disconnects']
  if (options.connectionStateRecovery) kinds.push('loss')
  for (let round = 0; round < ROUNDS; round++) {
    await run.connect()
    const kind = pick(chance, kinds)
    if (kind === 'loss') yield* run.loseAndRecover()
    else yield await run.burst(kind)
  }
  await run.connect()
  yield await run.close()
}

class Run {
  readonly #io: Server
  readonly #chance: RandomInteger
  readonly #peers = new Map<string, Peer>()
  #round: Round = { steps: [], seen: {}, answers: {} }
  #stepNumber = 0
  #closed: Promise<void> | undefined

  constructor(io: Server, chance: RandomInteger) {
    this.#io = io
    this.#chance = chance
    for (const namespace of NAMESPACES) {
      io.of(namespace).on('connection', (socket) => {
        const peer = this.#peers.get(socket.handshake.auth['name'])!
        peer.server = socket
        socket.on('call', (answer) => peer.calls.push(answer))
        if (socket.recovered) return
        socket.data = { name: peer.name }
        void socket.join(ROOMS[CLIENTS.indexOf(peer.owner)]!)
        socket.emit('welcome', {})
      })
    }
  }

  /** Replaces each client that has no socket left, and some that have one. */
  async connect(): Promise<void> {
    const { port } = this.#io.httpServer.address() as AddressInfo
    for (const owner of CLIENTS) {
      const left = this.#connected(owner)
      if (left.length > this.#chance(2)) continue
      for (const { client } of left) client.disconnect()
      await until(`${owner} has left`, () => left.every(({ server }) => server.disconnected))
      const manager = new Manager(`http://127.0.0.1:${port}`, {
        transports: ['websocket'],
        reconnection: false,
      })
      for (const namespace of NAMESPACES) {
        const name = owner + namespace
        const client = manager.socket(namespace, { auth: { name } })
        const peer: Peer = { name, owner, client, server: undefined!, calls: [], unanswered: 0 }
        this.#peers.set(name, peer)
        this.#record(peer)
        await until(`${name} is welcomed`, () =>
          this.#round.seen[owner]?.at(-1)?.startsWith(`${name} ["welcome"`),
        )
      }
    }
  }

  /** @param lost lose their connection just before the steps, so that the server still writes to it. */
  async burst(kind: Kind, lost: Peer[] = []): Promise<Round> {
    await this.#settled(async () => {
      const peers = this.#connected().filter((peer) => !lost.includes(peer))
      lost[0]?.client.io.engine.close()
      for (let left = this.#chance(MAX_STEPS); left >= 0; left--) {
        this.#step(kind, pick(this.#chance, peers))
        if (this.#chance(10) > 0) continue
        this.#round.steps.push('next tick')
        await setImmediate()
      }
    })
    await until('the server has all answers', () => !Object.values(this.#round.answers).includes(undefined))
    return this.#endRound()
  }

  async *loseAndRecover(): AsyncGenerator<Round> {
    const owner = pick(this.#chance, CLIENTS)
    const lost = this.#connected(owner)
    // The adapter in memory applies a session's last rooms to all events after its offset, also to those from before a join or
    // leave. This event moves the offset past them.
    await this.#settled(() => lost.forEach(({ server }) => server.emit('offset', {})))
    do {
      this.#round.steps.push(`${owner} loses its connection`)
      yield await this.burst('loss', lost)
      await until('the server notices the loss', () => lost.every(({ server }) => server.disconnected))
      if (this.#chance(2) === 0) yield await this.burst('loss')
      this.#round.steps.push(`${owner} reconnects`)
      lost[0]!.client.io.open()
      await until(`${owner} is back`, () => lost.every(({ client }) => client.connected))
      await this.#settled(() => {})
      // The namespaces recover independently, in any order.
      const { seen } = this.#round
      seen[owner] = lost.flatMap(({ name }) => seen[owner]!.filter((line) => line.startsWith(`${name} `)))
      for (const peer of lost)
        this.#see(
          peer,
          'restored',
          peer.server.data,
          ROOMS.filter((room) => peer.server.rooms.has(room)),
        )
      yield this.#endRound()
    } while (this.#chance(3) === 0)
  }

  /** Sends only one event: `io.close()` discards the packets that Engine.IO has queued behind the first. */
  async close(): Promise<Round> {
    const [text, target] = this.#target(pick(this.#chance, this.#connected()))
    this.#round.steps.push(`${text}.emit()`, 'io.close()')
    target.emit('last', {})
    await (this.#closed = this.#io.close())
    await until('all clients are disconnected', () => this.#connected().length === 0)
    return this.#endRound()
  }

  async dispose(): Promise<void> {
    for (const { client } of this.#peers.values()) client.disconnect()
    await (this.#closed ?? this.#io.close())
  }

  #step(kind: Kind, peer: Peer): void {
    const chance = this.#chance
    const { name, server, calls } = peer
    const { steps, answers } = this.#round
    const n = ++this.#stepNumber
    const room = pick(chance, ROOMS)
    const value = { n, list: [1], ...(chance(4) === 0 && { bytes: Buffer.of(n, 0) }) }
    const [some, operator] = this.#operator(peer)
    const [to, target] = this.#target(peer)
    const ask = (): void => {
      if (kind === 'plain') {
        answers[n] = undefined
        target.timeout(ANSWER_MS).emit('ask', value, (error: Error | null, from: string | string[]) => {
          answers[n] = error?.message ?? [from].flat().toSorted()
        })
      } else {
        // No client answers: a packet for a namespace that it has been removed from would close its connection.
        target.timeout(1).emit('unanswered', value, () => {})
      }
    }
    type Choice = [text: string, run: () => unknown]
    const choices: Choice[] = [
      ...Array.from({ length: 6 }, (): Choice => [`${to}.emit()`, () => target.emit('event', value)]),
      [`${to}.emit(ack)`, ask],
      [`${name} is acknowledged`, () => calls.length > 1 && calls.shift()!(value)],
      [`${name}.join(${room})`, () => server.join(room)],
      [`${name}.leave(${room})`, () => server.leave(room)],
    ]
    // Concord does not recover a session that has missed one of the calls on many sockets.
    if (kind !== 'loss') {
      choices.push(
        [`${some}.socketsJoin(${room})`, () => operator.socketsJoin(room)],
        [`${some}.socketsLeave(${room})`, () => operator.socketsLeave(room)],
      )
    }
    if (kind === 'disconnects') {
      const closes = chance(2) === 0
      choices.push(
        [`${name}.disconnect(${closes})`, () => server.disconnect(closes)],
        [`${some}.disconnectSockets(${closes})`, () => operator.disconnectSockets(closes)],
      )
    }
    const [text, run] = pick(chance, choices)
    steps.push(`${n}: ${text}`)
    run()
    // The adapter in memory keeps the arguments, and would replay the changed ones. It never copies bytes.
    if (kind !== 'loss') value.list.push(2)
  }

  #target(peer: Peer): [string, Socket | Socket['broadcast']] {
    return this.#chance(3) === 0 ? [peer.name, peer.server] : this.#operator(peer)
  }

  #operator({ name, server }: Peer): [string, Socket['broadcast']] {
    const { nsp } = server
    const io = `of(${nsp.name})`
    const [one, two] = [pick(this.#chance, ROOMS), pick(this.#chance, ROOMS)]
    const other = pick(this.#chance, CLIENTS) + nsp.name
    const [text, operator] = pick<[string, Socket['broadcast']]>(this.#chance, [
      [io, nsp.to([])],
      [`${io}.to(${one})`, nsp.to(one)],
      [`${io}.to(${one}, ${two})`, nsp.to([one, two])],
      [`${io}.to(${other})`, nsp.to(this.#peers.get(other)!.server.id)],
      [`${io}.except(${one})`, nsp.except(one)],
      [`${io}.to(${one}).except(${two})`, nsp.to(one).except(two)],
      [`${name}.broadcast`, server.broadcast],
      [`${name}.to(${one})`, server.to(one)],
    ])
    return this.#chance(5) === 0 ? [`${text}.local`, operator.local] : [text, operator]
  }

  /**
   * Runs `work`, and waits until the clients have what it sent. Each makes calls before, whose last acknowledgement marks the
   * end: an event would change the client's offset.
   */
  async #settled(work: () => unknown): Promise<void> {
    const peers = this.#connected()
    for (const peer of peers) {
      for (peer.unanswered = 0; peer.unanswered < 2; peer.unanswered++) {
        peer.client.emit('call', (value: unknown) => {
          peer.unanswered--
          this.#see(peer, 'acknowledged', value)
        })
      }
    }
    await until('the server has all calls', () =>
      peers.every(({ calls, unanswered }) => calls.length === unanswered),
    )
    await work()
    for (const answer of peers.flatMap(({ calls }) => calls.splice(0))) answer('end')
    await until('all calls are acknowledged', () =>
      peers.every(({ client, unanswered }) => client.disconnected || unanswered === 0),
    )
  }

  #record(peer: Peer): void {
    const { client } = peer
    client.on('connect', () => this.#see(peer, 'connect', { recovered: client.recovered }))
    client.on('disconnect', (reason) => this.#see(peer, 'disconnect', reason))
    client.onAny((event: string, value: unknown, ...rest: unknown[]) => {
      // The rest is an opaque offset, or the function that acknowledges.
      this.#see(peer, event, value, ...rest.map((each) => typeof each))
    })
    client.on('ask', (_: unknown, answer: (name: string) => void) => answer(peer.name))
  }

  #see({ owner, name }: Peer, ...what: unknown[]): void {
    const lines = (this.#round.seen[owner] ??= [])
    lines.push(`${name} ${JSON.stringify(what)}`)
  }

  #connected(owner?: string): Peer[] {
    return [...this.#peers.values()].filter(
      (peer) => peer.client.connected && peer.owner === (owner ?? peer.owner),
    )
  }

  #endRound(): Round {
    const round = this.#round
    this.#round = { steps: [], seen: {}, answers: {} }
    return round
  }
}
