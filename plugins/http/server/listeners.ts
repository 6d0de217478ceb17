/**
 * Creates, starts and closes the Node.js HTTP or HTTPS servers behind a node's HTTP API.
 *
 * Usually there is one server. But `localhost` often has two addresses, 127.0.0.1 and ::1, and a client may try either.
 * So for that host, each address gets its own server, with the same port, limits, certificate and request handler.
 * fastify calls `create` to get the first server, and `listen` adds the others.
 *
 * A node shuts its servers down in three steps:
 *
 * 1. `stop` refuses new connections.
 * 2. `close` closes the open connections. server.ts waits for the pending responses before it calls this.
 * 3. `destroy` ends whatever is left.
 *
 * The file also responds to requests that never reach a route because they are malformed or too slow
 * (`answerUnreadable`).
 */
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { createServer, type RequestListener, type Server as HttpServer, type ServerOptions } from 'node:http'
import { createServer as createTlsServer, type Server as HttpsServer } from 'node:https'
import { Server as Listener, type AddressInfo, type ListenOptions, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { TlsOptions } from 'node:tls'
import { hostToBind } from '../../../engine/helpers/address.ts'
import type { Clock, Log } from '../../../engine/plugin.ts'
import type { HttpConfig } from '../options.ts'
import { envelopeOf, HttpError, problemOf } from '../problem.ts'
import { JSON_TYPE } from '../routes/reply.ts'
import type { ConnectionLimit } from './connection-limit.ts'
import { isLingering, linger } from './lingering-close.ts'
import { isConnectUpgrade } from './upgrade.ts'

const HEADER_BYTES = 8 * 1024
/**
 * A request's headers must arrive within `HEADERS_MS`, and the whole request within `REQUEST_MS`. Node.js checks both
 * limits every second.
 */
const HEADERS_MS = 10_000
const REQUEST_MS = 30_000

const LIMITS: ServerOptions = {
  maxHeaderSize: HEADER_BYTES,
  headersTimeout: HEADERS_MS,
  requestTimeout: REQUEST_MS,
  connectionsCheckingInterval: 1000,
  // Upgrade a connection only to Concord's own client protocol. A request for another protocol is an ordinary request.
  shouldUpgradeCallback: isConnectUpgrade,
}

/** What the creator of `Listeners` supplies. */
export interface ListenersOwner {
  readonly config: HttpConfig
  /** The certificate to begin with. Undefined for plain HTTP. */
  readonly tls: TlsOptions | undefined
  readonly log: Log
  /** Limits the open connections of all the servers together. */
  readonly connections: ConnectionLimit
  /** Handles a server's `upgrade` event, by which a client asks to switch to Concord's own protocol. */
  readonly upgrade: (request: Parameters<RequestListener>[0], socket: Duplex, head: Buffer) => void
  /** Responds to what the server cannot read as a request. */
  readonly unreadable: (error: NodeJS.ErrnoException, socket: Socket) => void
}

export class Listeners {
  readonly #owner: ListenersOwner
  readonly #servers: HttpServer[] = []
  /**
   * The TCP sockets of the HTTPS servers, for `destroy`. An HTTPS server's `closeAllConnections` misses a socket whose
   * TLS handshake has not finished.
   */
  readonly #tcpSockets = new Set<Socket>()
  #handler: RequestListener | undefined

  constructor(owner: ListenersOwner) {
    this.#owner = owner
  }

  /** Creates the first server. This is the `serverFactory` of fastify, which passes in its request handler. */
  readonly create = (handler: RequestListener): HttpServer => {
    this.#handler = handler
    return this.#add()
  }

  #add(): HttpServer {
    const { config, tls, connections, upgrade, unreadable } = this.#owner
    const options = { ...LIMITS, keepAliveTimeout: config.keepAliveMs }
    const server =
      tls === undefined
        ? createServer(options, this.#handler)
        : createTlsServer({ ...options, ...tls }, this.#handler)
    connections.watch(server, tls !== undefined)
    if (tls !== undefined)
      server.on('connection', (socket: Socket) => {
        this.#tcpSockets.add(socket)
        socket.once('close', () => this.#tcpSockets.delete(socket))
      })
    server.on('upgrade', upgrade)
    server.on('clientError', (error, socket) => unreadable(error, socket as Socket))
    this.#servers.push(server)
    return server
  }

  /**
   * Listens on the configured host and port.
   *
   * @param isShared whether workers of `node:cluster` may listen on the same port, and so share its connections.
   * @returns the address of the first server. Rejects if the first server cannot listen.
   */
  async listen(isShared: boolean): Promise<AddressInfo> {
    const { host, port } = this.#owner.config
    const [first] = this.#servers
    await listening(first!, { host: hostToBind(host), port, exclusive: !isShared })
    const address = first!.address() as AddressInfo
    if (host === 'localhost') await this.#listenToOthers(address, isShared)
    return address
  }

  /**
   * Starts a server for each address of `localhost` other than `firstAddress`, where the first server listens. A
   * failure does not stop the node, because the first server works. If the machine merely lacks the address, as when
   * IPv6 is off, the failure is not even logged.
   */
  async #listenToOthers(firstAddress: AddressInfo, isShared: boolean): Promise<void> {
    const all = await lookup('localhost', { all: true }).catch(() => [])
    for (const address of new Set(all.map((record) => record.address))) {
      if (address === firstAddress.address) continue
      const server = this.#add()
      const place = { host: address, port: firstAddress.port, exclusive: !isShared }
      await listening(server, place).catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'EADDRNOTAVAIL' || error.code === 'EAFNOSUPPORT') return
        this.#owner.log.warn({ err: error, address }, 'cannot listen on the second address of localhost')
      })
    }
  }

  /** Uses this certificate for new connections. */
  renew(options: TlsOptions): void {
    for (const server of this.#servers) (server as HttpsServer).setSecureContext(options)
  }

  /**
   * Stops accepting connections, and leaves the open ones alone.
   *
   * The `close` of `http.Server` would also close idle connections. To Node.js, a connection is idle once its response
   * has been written, even if the client has not read all of it yet. So this method calls the `close` of the base class
   * `net.Server`, which is imported as `Listener`.
   */
  stop(): void {
    for (const server of this.#servers) if (server.listening) Listener.prototype.close.call(server)
  }

  /** Closes all connections. */
  close(): void {
    for (const server of this.#servers) {
      server.closeAllConnections()
      // Also stops the timer with which a server checks its connections.
      server.close()
    }
  }

  /** Like `close`, but also ends unfinished TLS handshakes, which would keep the process alive for two minutes. */
  destroy(): void {
    this.close()
    for (const socket of this.#tcpSockets) socket.destroy()
  }
}

async function listening(server: HttpServer, place: ListenOptions): Promise<void> {
  server.listen(place)
  await once(server, 'listening')
  // From now on, an error is a failed `accept`, which loses one connection. Ignore it, because an `error` event without
  // a listener would end the process.
  server.on('error', () => undefined)
}

const REASON: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  408: 'Request Timeout',
  431: 'Request Header Fields Too Large',
}

/**
 * Responds to a request that is malformed, or has not arrived in time. Node.js reports these with the event
 * `clientError`, which has a socket but no response object. So the usual JSON error is written directly to the socket.
 *
 * The connection is then closed with `linger`, which ends our side and discards what the client still sends for a
 * while. Closing it at once could reset the connection, and the client would lose the response.
 */
export function answerUnreadable(error: NodeJS.ErrnoException, socket: Socket, clock: Clock): void {
  // A lingering connection has had its last response already. Whatever the client still sends after a malformed request
  // fails to parse too, so ignore the errors of the HTTP parser, whose codes begin with `HPE_`.
  if (isLingering(socket) && error.code?.startsWith('HPE_') === true) return
  if (error.code === 'ECONNRESET' || !socket.writable) return void socket.destroy()
  const problem = problemOf(errorFor(error.code))!
  const body = JSON.stringify(envelopeOf(problem))
  const { status } = problem
  const head = [
    `HTTP/1.1 ${status} ${REASON[status]}`,
    `Content-Type: ${JSON_TYPE}`,
    `Content-Length: ${Buffer.byteLength(body)}`,
    'Connection: close',
  ]
  socket.write(`${head.join('\r\n')}\r\n\r\n${body}`)
  linger(socket, clock)
}

function errorFor(code: string | undefined): HttpError {
  if (code === 'HPE_HEADER_OVERFLOW') {
    return new HttpError('HEADERS_TOO_LARGE', 'the path and the headers are larger than 8 KiB')
  }
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') {
    return new HttpError(
      'REQUEST_TIMEOUT',
      'the request did not arrive completely in time; nothing was applied',
    )
  }
  return new HttpError('INVALID_REQUEST', 'this is not a valid HTTP/1.1 request')
}
