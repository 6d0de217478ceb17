/**
 * The HTTP servers of the node: one for each address of `host`, since `localhost` usually has two. All of them have the
 * same limits and the same certificate.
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
/** A request must arrive completely within these limits; they are checked every second. */
const HEADERS_MS = 10_000
const REQUEST_MS = 30_000

const LIMITS: ServerOptions & { readonly shouldUpgradeCallback: typeof isConnectUpgrade } = {
  maxHeaderSize: HEADER_BYTES,
  headersTimeout: HEADERS_MS,
  requestTimeout: REQUEST_MS,
  connectionsCheckingInterval: 1000,
  shouldUpgradeCallback: isConnectUpgrade,
}

export interface ListenersOwner {
  readonly config: HttpConfig
  /** The certificate to begin with. Undefined for plain HTTP. */
  readonly tls: TlsOptions | undefined
  readonly log: Log
  readonly connections: ConnectionLimit
  readonly upgrade: (request: Parameters<RequestListener>[0], socket: Duplex, head: Buffer) => void
  /** Responds to what the server cannot read as a request. */
  readonly unreadable: (error: NodeJS.ErrnoException, socket: Socket) => void
}

export class Listeners {
  readonly #owner: ListenersOwner
  readonly #servers: HttpServer[] = []
  /** The TCP connections of the HTTPS servers, which know a connection only after its TLS handshake. */
  readonly #tcpSockets = new Set<Socket>()
  #handler: RequestListener | undefined

  constructor(owner: ListenersOwner) {
    this.#owner = owner
  }

  /** Creates the first server: for fastify, which gives the function that handles its requests. */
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
   * @param isShared whether workers of `node:cluster` may listen on the same port, which then share its connections.
   * @returns the address of the first server. Rejects if that one cannot listen.
   */
  async listen(isShared: boolean): Promise<AddressInfo> {
    const { host, port } = this.#owner.config
    const [first] = this.#servers
    await listening(first!, { host: hostToBind(host), port, exclusive: !isShared })
    const found = first!.address() as AddressInfo
    if (host === 'localhost') await this.#listenToOthers(found, isShared)
    return found
  }

  /** A machine may lack one of the addresses of `localhost`: the node then serves the other one. */
  async #listenToOthers(found: AddressInfo, isShared: boolean): Promise<void> {
    const all = await lookup('localhost', { all: true }).catch(() => [])
    for (const address of new Set(all.map((one) => one.address))) {
      if (address === found.address) continue
      const server = this.#add()
      const place = { host: address, port: found.port, exclusive: !isShared }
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

  /** Accepts no new connections. Avoids the servers' own `close`: see pending-responses.ts. */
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
  // A failed `accept` loses one connection. Without a listener it would end the process.
  server.on('error', () => undefined)
}

const REASON: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  408: 'Request Timeout',
  431: 'Request Header Fields Too Large',
}

/**
 * Responds to malformed requests and to those that did not arrive in time. fastify does not see them, so the response
 * is written directly to the connection, in the usual error envelope, and closes it.
 */
export function answerUnreadable(error: NodeJS.ErrnoException, socket: Socket, clock: Clock): void {
  // What follows a malformed request is malformed, too.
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
