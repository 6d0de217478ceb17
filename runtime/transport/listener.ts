/**
 * Listens on the port at which the other nodes, the peers, connect to this node. Each new connection is secured with
 * TLS if configured, and then goes through a handshake in which the nodes introduce themselves. If that succeeds, the
 * owner of the listener gets the resulting session. Until then the connection is "pending".
 *
 * Anyone who can reach the port can open a connection, so pending connections must not exhaust the node. By default
 * there are at most 64, each for at most 5 s, and their frames are limited to 4 KiB.
 *
 * Refusing new connections at the limit would let idle sockets lock out the real peers (H94 in
 * docs/internals/hazards.md). So the listener instead finds the host with the most pending connections, and closes that
 * host's oldest one. A host that opens two thousand idle sockets then displaces only its own connections.
 */
import cluster from 'node:cluster'
import { createServer, type Server, type Socket } from 'node:net'

import { ConcordError } from '../../core/errors.ts'
import type { HandshakeInfo, Timer } from '../../engine/ports.ts'
import type { NodeId } from '../../core/raft/types.ts'
import { formatAddress, hostToBind, type HostPort } from '../../engine/helpers/address.ts'
import { ListeningHandshake, type HandshakeResult } from './handshake.ts'
import type { DialFailure } from './dialled-connection.ts'
import type { TransportContext } from './options.ts'
import type { Secured } from './security.ts'
import type { PeerSession } from './session.ts'
import { FramedSocket } from './framed-socket.ts'

/** After this much silence on a connection, the kernel begins to send TCP keep-alive probes. */
const KEEP_ALIVE_MS = 15_000

/** Added to the error for a port in use if this process is a worker, because another worker may have the port. */
const FOR_WORKERS =
  '. Each worker of node:cluster or pm2 that calls open() is a member with its own node.id, directory and port; or let the workers share one member: open({ shared: true })'

export interface ListenerOwner {
  /**
   * Lists the other runs of the node `id` that are connected to this node now. A run is one start of a node, and
   * `runId` is the run that is connecting. It is refused if another run is still alive, because two processes would
   * then act as the same node, as happens when a data directory is copied.
   */
  otherRuns(id: NodeId, runId: string): HandshakeInfo['otherRuns']
  /** A peer has completed the handshake. */
  up(session: PeerSession): void
  failed(address: string, failure: DialFailure): void
}

interface PendingConnection {
  /** The TCP socket, beneath any TLS. */
  readonly raw: Socket
  readonly host: string
  readonly address: string
  readonly timer: Timer
}

export class Listener {
  readonly #context: TransportContext
  readonly #secured: Secured
  readonly #owner: ListenerOwner
  readonly #server: Server
  /** Connections in their handshake, oldest first. */
  readonly #pending = new Set<PendingConnection>()
  /** How many pending connections were closed because they took too long or were too many. */
  evicted = 0

  constructor(context: TransportContext, secured: Secured, owner: ListenerOwner) {
    this.#context = context
    this.#secured = secured
    this.#owner = owner
    this.#server = createServer(
      { noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS },
      (socket) => this.#accept(socket),
    ).unref()
  }

  get pending(): number {
    return this.#pending.size
  }

  /**
   * Starts to listen, and resolves with the bound address as `host:port`.
   *
   * @throws `ADDRESS_IN_USE`, `CANNOT_CONNECT`
   */
  listen({ host, port }: HostPort): Promise<string> {
    return new Promise((resolve, reject) => {
      const server = this.#server
      server.once('error', (cause: NodeJS.ErrnoException) => {
        const isInUse = cause.code === 'EADDRINUSE'
        const reason = isInUse
          ? `the port is in use (EADDRINUSE). Stop the process that uses it, or set another port in cluster.listen${cluster.isWorker ? FOR_WORKERS : ''}`
          : cause.message
        const message = `cannot listen for peers at ${formatAddress(host, port)}: ${reason}`
        const code = isInUse ? 'ADDRESS_IN_USE' : 'CANNOT_CONNECT'
        reject(new ConcordError(code, message, { cause, details: { field: 'cluster.listen', host, port } }))
      })
      // `exclusive` keeps the workers of node:cluster from sharing the port, because each of them is a node of its own.
      server.listen({ host: hostToBind(host), port, exclusive: true }, () => {
        const bound = server.address() as { address: string; port: number }
        // From now on, ignore errors. An error means that one connection could not be accepted, for example for lack of
        // file descriptors. The server goes on listening.
        server.removeAllListeners('error').on('error', () => {})
        resolve(formatAddress(bound.address, bound.port))
      })
    })
  }

  #accept(raw: Socket): void {
    raw.unref().on('error', () => {})
    const host = raw.remoteAddress
    if (host === undefined) return void raw.destroy()
    if (this.#pending.size >= this.#context.settings.maxUnauthenticated) this.#evict()
    const { handshakeMs } = this.#context.settings
    const connection: PendingConnection = {
      raw,
      host,
      address: formatAddress(host, raw.remotePort ?? 0),
      timer: this.#context.clock.after(handshakeMs, () => {
        this.evicted++
        raw.destroy()
      }),
    }
    this.#pending.add(connection)
    raw.once('close', () => this.#forget(connection))
    this.#secured.accept(
      raw,
      (socket) => this.#startHandshake(connection, socket),
      (error) => {
        // A connection that is reset during the handshake is not worth a line in the log.
        const { code, message } = error as NodeJS.ErrnoException
        if (code === 'ECONNRESET') return
        const description = `a peer could not connect: ${message}`
        this.#owner.failed(connection.address, { kind: 'failed', message: description })
      },
    )
  }

  #startHandshake(connection: PendingConnection, socket: Socket): void {
    const wire = new FramedSocket(socket, this.#context.clock, this.#secured.checksums)
    const { address } = connection
    const handshaking = {
      address,
      credentials: this.#secured.credentials(socket),
      otherRuns: (id: NodeId, runId: string) => this.#owner.otherRuns(id, runId),
      done: (result: HandshakeResult) => this.#handshakeDone(connection, result),
    }
    void new ListeningHandshake(wire, this.#context, handshaking)
  }

  #handshakeDone(connection: PendingConnection, result: HandshakeResult): void {
    if ('session' in result) {
      this.#forget(connection)
      return this.#owner.up(result.session)
    }
    // The connection stays pending until its socket has closed. Report a refusal or invalid data, but not a mere close.
    const { address } = connection
    if (result.kind !== 'closed') {
      return this.#owner.failed(address, { kind: result.kind, ...result.refusal, peer: result.peer })
    }
    const { cause, error } = result.closing
    if (cause === 'malformed')
      this.#owner.failed(address, { kind: 'malformed', message: error?.message ?? cause })
  }

  #forget(connection: PendingConnection): void {
    this.#pending.delete(connection)
    this.#context.clock.cancel(connection.timer)
  }

  /** Closes the oldest pending connection of the host that has the most of them. */
  #evict(): void {
    const counts = new Map<string, number>()
    for (const { host } of this.#pending) counts.set(host, (counts.get(host) ?? 0) + 1)
    const most = Math.max(...counts.values())
    const victim = [...this.#pending].find(({ host }) => counts.get(host) === most)
    if (victim === undefined) return
    this.evicted++
    this.#forget(victim)
    victim.raw.destroy()
  }

  /** Stops listening, and closes the pending connections. Resolves only when the owner's sessions have closed too. */
  async close(): Promise<void> {
    for (const { raw } of this.#pending) raw.destroy()
    if (this.#server.listening) await new Promise((resolve) => this.#server.close(resolve))
  }
}
