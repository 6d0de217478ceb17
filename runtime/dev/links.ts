/**
 * Simulates network failures between the nodes of `concord dev`, which runs a trial cluster on one machine.
 *
 * The nodes do not connect to each other directly. To reach n2, the node n1 connects to a small TCP proxy, called a
 * link, which forwards the connection to n2. A link is in one of three states:
 * - Open: bytes pass normally.
 * - Cut: existing connections are reset and new ones are refused, so the nodes get errors at once.
 * - Silent: connections stay up but bytes do not pass, as if the network lost all packets. The nodes get no error.
 *
 * A link serves only the connections that one node dials (opens) to one other node. For the connections that n2 dials
 * to n1, there is a second link. Bytes flow both ways over a connection, and two nodes use whichever connection is up,
 * no matter who dialled it. So to separate two nodes, both links must be cut or silent.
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
 * A link listens on a random port from 20,000 to 29,999. To refuse connections it releases its port, and later it needs
 * the same port back. This range lies outside the ports that systems assign by themselves, so that no other process is
 * given the port by chance in between.
 */
const FIRST_PORT = 20_000
const PORTS = 10_000
/**
 * How many times a link tries to listen before it gives up. A new link tries another random port each time. A link that
 * wants its port back tries that same port, and waits `RETRY_MS` between the attempts.
 */
const ATTEMPTS = 100
const RETRY_MS = 50

/** The way in which bytes flow: `forward` from the dialling node to the dialled node, or `backward`. */
export type Direction = 'forward' | 'backward'

/** One forwarded connection, which consists of two sockets. */
interface Connection {
  /** The socket that the link has accepted from the dialling node. */
  readonly near: Socket
  /** The socket that the link has opened to the dialled node. */
  readonly far: Socket
  /** Each pipe copies bytes from one socket to the other, and holds them back while its direction is silent. */
  readonly pipes: readonly [forward: Pipe, backward: Pipe]
  /** Whether one of the sockets has closed with an error, or without a regular end of its incoming data. */
  isBroken: boolean
}

/**
 * Creates a link on a free port. Rejects if it finds no port on which it can listen.
 *
 * @param to The `host:port` to which connections are forwarded. If undefined, the link refuses connections until
 * `leadTo` gives it an address.
 */
export async function openLink(to: string | undefined, system: SystemPorts): Promise<Link> {
  const link = new Link(system)
  await link.leadTo(to)
  return link
}

export class Link {
  readonly #system: SystemPorts
  readonly #clock: Clock
  /** For each direction, the switch that makes it silent. All connections of the link share these two switches. */
  readonly #lanes: Readonly<Record<Direction, Lane>>
  readonly #connections = new Set<Connection>()
  /** The sockets that were accepted while the link was silent. They are never forwarded, not even afterwards. */
  readonly #dead = new Set<Socket>()
  #server: Server | undefined
  /**
   * 0 until the link first listens. After that the port does not change, because the dialling node has been told it.
   */
  #port = 0
  /** The `host:port` of the dialled node, or undefined while that node does not listen. */
  #to: string | undefined
  #isCut = false
  #isClosed = false
  /** Resolves when the work of the latest call of `#settle` is done. The next call waits for it. */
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

  /** The `host:port` to which the dialling node connects. It stays the same for as long as the link lives. */
  get address(): string {
    return formatAddress(HOST, this.#port)
  }

  /** The number of connections, including those that were accepted during a silence and are not forwarded. */
  get connections(): number {
    return this.#connections.size + this.#dead.size
  }

  /**
   * Forwards connections to the address `to` from now on. If the address has changed, the existing connections are
   * reset. Pass undefined while the dialled node is down. The link then refuses connections, as a machine does on which
   * no process listens.
   */
  leadTo(to: string | undefined): Promise<void> {
    // `addressOf` throws if the address is malformed.
    if (to !== undefined) addressOf(to, 'link')
    if (to !== this.#to) this.#resetAll()
    this.#to = to
    return this.#settle()
  }

  /**
   * Undoes `cut` and `silence`. The bytes that were held back now pass. If a node has closed its connection in the
   * meantime, the other node now learns of that. Connections that were made during the silence are reset.
   *
   * Rejects if the link was cut and another process has taken its port meanwhile.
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
   * Stops the bytes that flow in `direction`, or by default in both directions. Existing connections stay up, and their
   * bytes wait in buffers. If the sender closes its connection, the receiver does not learn of that either.
   *
   * New connections are accepted but never forwarded. That holds even if only one direction is silent, because setting
   * up a real connection takes both directions. If the link was cut, it is now silent instead.
   */
  silence(direction?: Direction): Promise<void> {
    this.#isCut = false
    for (const lane of direction === undefined ? (['forward', 'backward'] as const) : [direction]) {
      this.#lanes[lane].isSilent = true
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

  /**
   * Whether the link should listen on its port now. A link without a destination normally should not. But a new link
   * has to listen once even then, to find the port for its `address`.
   */
  get #wantsToListen(): boolean {
    return !this.#isCut && !this.#isClosed && (this.#to !== undefined || this.#port === 0)
  }

  /**
   * Starts or stops listening, to match `#wantsToListen`. Closing the listener is the only way to refuse connections,
   * because the operating system accepts them by itself while there is one.
   *
   * Stopping happens at once. Starting is asynchronous, so it first waits for the previous call of this method.
   * Otherwise two calls could each start a server.
   */
  #settle(): Promise<void> {
    if (!this.#wantsToListen) this.#stopListening()
    const settled = this.#listening.then(async () => {
      if (this.#server === undefined) await this.#listen()
      // Check again, because the state may have changed during the wait. Also, a new link without a destination has
      // listened only to find a port, and now releases it.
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

  /** Keeps a socket that was accepted during a silence open, and discards whatever arrives on it. */
  #holdDead(near: Socket): void {
    this.#dead.add(near)
    near.on('end', () => near.destroy())
    near.on('close', () => this.#dead.delete(near))
    near.resume()
  }

  /** Connects to the dialled node, and copies bytes in both directions between that node and `near`. */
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
   * Handles the closing of one of a connection's two sockets. The second argument is the pipe that reads from it.
   *
   * - After a regular close, that pipe delivers the bytes that it still holds, and then ends the other socket.
   * - After any other close, the other socket is reset at once. During a silence the other node must not learn of the
   *   failure, so `#wake` does the reset when the silence is over.
   * - When both sockets are closed, `#reset` forgets the connection.
   */
  #closed(connection: Connection, { hasEnded }: Pipe, hasFailed: boolean): void {
    connection.isBroken ||= hasFailed || !hasEnded
    const isOver = connection.near.destroyed && connection.far.destroyed
    if (isOver || (connection.isBroken && !this.#isSilent)) this.#reset(connection)
  }

  /** Lets the pipes send what they may now send. If the silence is over, resets a connection that broke during it. */
  #wake(connection: Connection): void {
    for (const pipe of connection.pipes) pipe.wake()
    if (connection.isBroken && !this.#isSilent) this.#reset(connection)
  }

  /** Makes every connection act on a change in `#lanes`, such as the start or the end of a silence. */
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
 * Aborts a socket with a TCP reset, so that the node at its other end gets an error.
 *
 * A socket that is still connecting is simply destroyed. So is a socket on which `end()` has been called but has not
 * finished. A reset at that moment could mark the socket as destroyed, but leave its file descriptor
 * open forever.
 */
function reset(socket: Socket): void {
  const isEnding = socket.writableEnded && !socket.writableFinished
  if (socket.connecting || isEnding) socket.destroy()
  else if (!socket.destroyed) socket.resetAndDestroy()
}
