/**
 * Accepts connections whose peer has not identified itself yet: a limited number at a time, each for a
 * limited time, and 4 KiB of each. When there are too many, the oldest one from the address with the most of
 * them is closed: two thousand idle sockets do not lock out a peer (H94).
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

/** Silence after which the kernel begins to probe a connection. */
const KEEP_ALIVE_MS = 15_000

const FOR_WORKERS =
  '. Each worker of node:cluster or pm2 that calls open() is a member with its own node.id, directory and port; or let the workers share one member: open({ shared: true })'

export interface ListenerOwner {
  otherRuns(id: NodeId, runId: string): HandshakeInfo['otherRuns']
  up(session: PeerSession): void
  failed(address: string, failure: DialFailure): void
}

interface PendingConnection {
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

  /** @throws `ADDRESS_IN_USE`, `CANNOT_CONNECT` */
  listen({ host, port }: HostPort): Promise<string> {
    return new Promise((resolve, reject) => {
      const server = this.#server
      server.once('error', (cause: NodeJS.ErrnoException) => {
        const isInUse = cause.code === 'EADDRINUSE'
        const why = isInUse
          ? `the port is in use (EADDRINUSE). Stop the process that uses it, or set another port in cluster.listen${cluster.isWorker ? FOR_WORKERS : ''}`
          : cause.message
        const message = `cannot listen for peers at ${formatAddress(host, port)}: ${why}`
        const code = isInUse ? 'ADDRESS_IN_USE' : 'CANNOT_CONNECT'
        reject(new ConcordError(code, message, { cause, details: { field: 'cluster.listen', host, port } }))
      })
      // Exclusive: under node:cluster each process is a node of its own.
      server.listen({ host: hostToBind(host), port, exclusive: true }, () => {
        const bound = server.address() as { address: string; port: number }
        // Out of file descriptors, say: the next connection is tried again by the kernel.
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
        const what = `a peer could not connect: ${message}`
        this.#owner.failed(connection.address, { kind: 'failed', message: what })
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

  async close(): Promise<void> {
    for (const { raw } of this.#pending) raw.destroy()
    if (this.#server.listening) await new Promise((resolve) => this.#server.close(resolve))
  }
}
