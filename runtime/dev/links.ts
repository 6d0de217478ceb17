/**
 * The link by which one node dials another, as a proxy on this machine that can be impaired: cut or silent.
 * A link has the direction of the dialling; over its connections bytes go both ways, `forward`
 * (from the dialling node) and `backward`. Nodes use whichever connection is up, their own or their peer's: to
 * separate two nodes, impair both links.
 */
import { once } from 'node:events'
import { createServer, connect, type Server, type Socket } from 'node:net'
import { sleep } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import { addressOf, formatAddress } from '../../engine/helpers/address.ts'
import type { SystemPorts } from '../system/system-ports.ts'
import { Lane, type Pipe } from './pipe.ts'

const HOST = '127.0.0.1'
const MAX_CONNECTIONS = 256
/**
 * A link that refuses has released its port, and wants the same one back. These ports are outside the range
 * that systems assign by themselves, so that no other process gets one by chance.
 */
const FIRST_PORT = 20_000
const PORTS = 10_000
/** How often another port is tried, or the same one after it was taken, and after how long. */
const ATTEMPTS = 100
const RETRY_MS = 50

/** From the dialling node to the dialled one, or back. */
export type Direction = 'forward' | 'backward'

/** Two sockets and what flows between them. */
interface Connection {
  readonly near: Socket
  readonly far: Socket
  readonly pipes: readonly [forward: Pipe, backward: Pipe]
  /** One side has ended without a regular close. */
  isBroken: boolean
}

/**
 * A proxy that listens on a free port and forwards connections to `to`; undefined while no node is there, and
 * connections are refused. Rejects when no port can be had.
 */
export async function openLink(to: string | undefined, system: SystemPorts): Promise<Link> {
  const link = new Link(system)
  await link.leadTo(to)
  return link
}

export class Link {
  readonly #system: SystemPorts
  readonly #clock: Clock
  readonly #lanes: Readonly<Record<Direction, Lane>>
  readonly #connections = new Set<Connection>()
  /** Accepted while the link was silent: they are never forwarded. */
  readonly #dead = new Set<Socket>()
  #server: Server | undefined
  /** Does not change after the first time that it listens, because the dialling node knows it. */
  #port = 0
  #to: string | undefined
  #isCut = false
  #isClosed = false
  #listening: Promise<void> = Promise.resolve()

  constructor(
    system: SystemPorts,
    lanes: Readonly<Record<Direction, Lane>> = { forward: new Lane(), backward: new Lane() },
  ) {
    const { clock } = system
    this.#system = system
    this.#clock = clock
    this.#lanes = lanes
  }

  /** Where to dial, `host:port`; the same for as long as the link lives. */
  get address(): string {
    return formatAddress(HOST, this.#port)
  }

  /** Connections that are up, dead ones among them. */
  get connections(): number {
    return this.#connections.size + this.#dead.size
  }

  /**
   * From now on connections are forwarded to this address. A new address resets the existing connections.
   * Undefined: no node is there, and connections are refused, as by a machine on which no process listens.
   */
  leadTo(to: string | undefined): Promise<void> {
    if (to !== undefined) addressOf(to, 'link')
    if (to !== this.#to) this.#resetAll()
    this.#to = to
    return this.#settle()
  }

  /**
   * Ends `cut` and `silence`. Delayed data passes now, ends of connections included;
   * connections that were made in the silence are reset.
   *
   * Rejects when the link was cut and another process has taken its port meanwhile.
   */
  open(): Promise<void> {
    this.#isCut = false
    for (const lane of Object.values(this.#lanes)) lane.isSilent = false
    for (const socket of this.#dead) reset(socket)
    this.wakeAll()
    return this.#settle()
  }

  /** Resets every connection, and refuses new ones. */
  cut(): void {
    this.#isCut = true
    this.#resetAll()
    void this.#settle()
  }

  /**
   * Connections stay, and nothing passes in that direction (by default in neither), not even that one has ended:
   * it waits, in the sockets and in what they buffer. New connections are accepted and dead, because without a way
   * back no response ever arrives. Ends `cut`.
   */
  silence(direction?: Direction): Promise<void> {
    this.#isCut = false
    for (const each of direction === undefined ? (['forward', 'backward'] as const) : [direction]) {
      this.#lanes[each].isSilent = true
    }
    this.wakeAll()
    return this.#settle()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.cut()
    await this.#listening
  }

  // ------------------------------------------------------------------------------------ listening

  get #wantsToListen(): boolean {
    return !this.#isCut && !this.#isClosed && (this.#to !== undefined || this.#port === 0)
  }

  /**
   * Listens, or not: only a port without a listener refuses connections; an accepted one can no longer be
   * refused.
   */
  #settle(): Promise<void> {
    if (!this.#wantsToListen) this.#stopListening()
    const settled = this.#listening.then(async () => {
      if (this.#server === undefined) await this.#listen()
      // The state may have changed in the meantime; and a link without a target gets a port, too.
      if (!this.#wantsToListen) this.#stopListening()
    })
    this.#listening = settled.catch(() => undefined)
    return settled
  }

  #stopListening(): void {
    this.#server?.close()
    this.#server = undefined
  }

  async #listen(): Promise<void> {
    for (let attempt = 1; this.#wantsToListen; attempt++) {
      const server = createServer({ allowHalfOpen: true, noDelay: true }, (near) => this.#accept(near))
      server.maxConnections = MAX_CONNECTIONS
      const port = this.#port || FIRST_PORT + Math.floor(PORTS * this.#system.entropy.random())
      try {
        await once(server.listen(port, HOST), 'listening')
        server.on('error', () => undefined)
        this.#port = port
        this.#server = server
        return
      } catch (error) {
        if (attempt === ATTEMPTS) throw error
      }
      if (this.#port !== 0) await sleep(this.#clock, RETRY_MS, { keepAlive: true })
    }
  }

  // ---------------------------------------------------------------------------------- connections

  #accept(near: Socket): void {
    near.on('error', () => undefined)
    if (!this.#wantsToListen || this.#to === undefined) near.resetAndDestroy()
    else if (this.#isSilent) this.#holdDead(near)
    else this.#pass(near, this.#to)
  }

  get #isSilent(): boolean {
    return this.#lanes.forward.isSilent || this.#lanes.backward.isSilent
  }

  #holdDead(near: Socket): void {
    this.#dead.add(near)
    near.on('end', () => near.destroy())
    near.on('close', () => this.#dead.delete(near))
    near.resume()
  }

  #pass(near: Socket, to: string): void {
    const far = connect({ ...addressOf(to, 'link'), allowHalfOpen: true, noDelay: true })
    far.on('error', () => undefined)
    const { forward, backward } = this.#lanes
    const pipes = [forward.pipe(near, far), backward.pipe(far, near)] as const
    const connection: Connection = { near, far, pipes, isBroken: false }
    this.#connections.add(connection)
    near.on('close', (hasFailed) => this.#closed(connection, pipes[0], hasFailed))
    far.on('close', (hasFailed) => this.#closed(connection, pipes[1], hasFailed))
  }

  /**
   * A regular close goes through the pipe, behind the data that waits there; any other end is known at once.
   */
  #closed(connection: Connection, { hasEnded }: Pipe, hasFailed: boolean): void {
    connection.isBroken ||= hasFailed || !hasEnded
    const isOver = connection.near.destroyed && connection.far.destroyed
    if (isOver || (connection.isBroken && !this.#isSilent)) this.#reset(connection)
  }

  #wake(connection: Connection): void {
    for (const pipe of connection.pipes) pipe.wake()
    if (connection.isBroken && !this.#isSilent) this.#reset(connection)
  }

  /** Tells every connection that a lane has changed. */
  protected wakeAll(): void {
    for (const connection of this.#connections) this.#wake(connection)
  }

  #resetAll(): void {
    for (const connection of this.#connections) this.#reset(connection)
    for (const socket of this.#dead) reset(socket)
  }

  #reset(connection: Connection): void {
    this.#connections.delete(connection)
    for (const pipe of connection.pipes) pipe.stop()
    for (const socket of [connection.near, connection.far]) reset(socket)
  }
}

/**
 * A socket cannot be reset while it says that it has ended: on Node.js 22 it would be destroyed, and its descriptor
 * stay open forever.
 */
function reset(socket: Socket): void {
  const isEnding = socket.writableEnded && !socket.writableFinished
  if (socket.connecting || isEnding) socket.destroy()
  else if (!socket.destroyed) socket.resetAndDestroy()
}
