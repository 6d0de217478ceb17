/**
 * Connections of client processes: `GET /api/v1/connect` with `Upgrade: concord-endpoint`, after which both sides use
 * the protocol of the node's local socket. A client that may not connect gets an HTTP error before the node allocates
 * anything for it. Every other upgrade request gets a response, too.
 */
import type { EventEmitter } from 'node:events'
import { STATUS_CODES, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import {
  ConcordError,
  CONNECT_PATH,
  CONNECT_PROTOCOL,
  withDeadline,
  type Clock,
  type EndpointPort,
  type Log,
  type Route,
  type Timer,
} from '../../../engine/plugin.ts'
import { HttpError, INTERNAL_ERROR, PROBLEM_JSON, problemJson, problemOf, type Problem } from '../problem.ts'
import { tokenOf } from '../routes/route-call.ts'
import { object, timeoutMs } from '../routes/schemas.ts'
import type { ConnectionLimit } from './connection-limit.ts'

/** An idle connection counts towards the limit, too, so its token is checked again after this time. */
const AUTHORIZED_AGAIN_MS = 60_000
/** Maximum time for a client to read the response to its refused upgrade. */
const ANSWER_MS = 10_000
const ACCEPTED = `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${CONNECT_PROTOCOL}\r\n\r\n`

const NO_UPGRADE =
  'the request has no Upgrade header: your own server needs server.on("upgrade", http.upgrade), and a proxy has to forward Upgrade'

/** For requests to this path without an `Upgrade`. */
export const connectRoute: Route = {
  method: 'GET',
  path: '/connect',
  tag: 'Health',
  permission: 'public',
  summary: 'Open a connection for a Node.js client',
  description: `\`connect()\` sends this request with the header \`Upgrade: ${CONNECT_PROTOCOL}\`. The node responds with 101, and the client then makes its calls over this connection.`,
  query: object({ timeout_ms: timeoutMs }),
  responses: { 426: { description: 'The request had no upgrade.' } },
  examples: [{ summary: 'Without an upgrade', status: 426 }],
  handle: () => {
    throw new HttpError('UPGRADE_REQUIRED', NO_UPGRADE, {
      headers: { upgrade: CONNECT_PROTOCOL, connection: 'Upgrade' },
    })
  },
}

export interface UpgradesOwner {
  readonly clock: Clock
  readonly endpoint: EndpointPort
  /** Undefined if the application's own servers have all connections. */
  readonly connections?: ConnectionLimit | undefined
  /** Called for each client that exceeds the limit of the endpoint. */
  readonly refused: () => void
  readonly log: Log
  /** Aborts when the node accepts no more connections. */
  readonly signal: AbortSignal
  /** Rejects if the token is invalid. */
  authorize(token: string | undefined): Promise<unknown>
}

/** A request for another protocol, such as HTTP/2, is handled as an ordinary request. */
export const isConnectUpgrade = ({ headers }: IncomingMessage): boolean =>
  headers.upgrade?.toLowerCase() === CONNECT_PROTOCOL

interface UpgradedConnection {
  readonly session: ReturnType<EndpointPort['accept']>
  /** Runs until the next check of the token. */
  timer: Timer | undefined
}

export class Upgrades {
  readonly #owner: UpgradesOwner
  readonly #connections = new Map<Socket, UpgradedConnection>()
  /** Connections whose tokens are being checked. */
  readonly #authorizing = new Set<Socket>()

  constructor(owner: UpgradesOwner) {
    this.#owner = owner
  }

  /** For the `upgrade` event of a server. Never rejects. */
  async take(request: IncomingMessage, socket: Socket, head: Buffer): Promise<void> {
    // In the application's own server, another listener may handle this upgrade.
    if (!isConnectUpgrade(request) && hasOtherListeners(socket)) return
    const destroy = (): void => void socket.destroy()
    socket.on('error', destroy)
    // Removes the keep-alive timeout that the HTTP server has set.
    socket.setTimeout(0)
    try {
      this.#authorizing.add(socket)
      const isFirst = await earlierResponses(socket)
      if (!isConnectUpgrade(request) && declineUpgrade(request, socket, head)) {
        socket.removeListener('error', destroy)
        return
      }
      if (!isFirst) throw new HttpError('INVALID_REQUEST', NOT_FIRST)
      await this.#authorize(request)
      if (!socket.writable) return void socket.destroy()
      this.#open(socket, head)
      this.#authorizeAgain(socket, tokenOf(request.headers))
    } catch (error) {
      const known = problemOf(error)
      if (known === undefined)
        this.#owner.log.error({ err: error }, 'unhandled error on an upgraded connection')
      sendError(socket, known ?? { ...INTERNAL_ERROR, outcome: 'not-applied' })
    } finally {
      this.#authorizing.delete(socket)
    }
  }

  /**
   * Finishes pending calls on every connection, and closes it; connections whose tokens are still being checked are
   * destroyed.
   */
  async finish(): Promise<void> {
    for (const socket of this.#authorizing) socket.destroy()
    await Promise.all([...this.#connections.values()].map(({ session }) => session.finish()))
  }

  /** Closes the connections that `finish` has left open. */
  destroy(): void {
    for (const socket of [...this.#authorizing, ...this.#connections.keys()]) socket.destroy()
  }

  async #authorize(request: IncomingMessage): Promise<void> {
    const { method, url = '', headers } = request
    const { signal } = this.#owner
    const isOurs = isConnectUpgrade(request) && url.split('?', 1)[0] === CONNECT_PATH
    if (!isOurs || method !== 'GET') {
      const text = `Upgrade: expected ${CONNECT_PROTOCOL}, with GET ${CONNECT_PATH}`
      throw new HttpError('INVALID_REQUEST', text)
    }
    // An upgrade request has no body. Bytes after it belong to the new protocol, and must not arrive before the
    // response.
    if (headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0) {
      throw new HttpError('INVALID_REQUEST', 'an upgrade request must not have a body')
    }
    if (signal.aborted) throw new ConcordError('STOPPED', 'this node is being stopped')
    if (this.#owner.connections?.isExceededBy(request) === true) throw this.#owner.connections.error()
    this.#checkLimit()
    await this.#withClientTimeout(url, this.#owner.authorize(tokenOf(headers)))
    if (signal.aborted) throw new ConcordError('STOPPED', 'this node is being stopped')
    this.#checkLimit()
  }

  #checkLimit(): void {
    const { endpoint, refused } = this.#owner
    const { refusal } = endpoint
    if (refusal === undefined) return
    refused()
    throw refusal.code === 'CANNOT_CONNECT' ? new ConcordError('OVERLOADED', refusal.message) : refusal
  }

  /** Applies the client's `timeout_ms` to the checks before the upgrade. */
  async #withClientTimeout(url: string, authorized: Promise<unknown>): Promise<void> {
    const ms = Number(new URLSearchParams(url.split('?', 2)[1]).get('timeout_ms') ?? NaN)
    if (!(ms > 0 && ms <= ANSWER_MS)) return void (await authorized)
    const onTimeout = (): never => {
      throw new ConcordError('NOT_READY', NOT_AUTHORIZED_IN_TIME)
    }
    await withDeadline(this.#owner.clock, ms, authorized, onTimeout, { keepAlive: false })
  }

  #open(socket: Socket, head: Buffer): void {
    socket.write(ACCEPTED)
    if (head.length > 0) socket.unshift(head)
    const session = this.#owner.endpoint.accept(socket)
    this.#connections.set(socket, { session, timer: undefined })
    socket.once('close', () => {
      this.#owner.clock.cancel(this.#connections.get(socket)?.timer)
      this.#connections.delete(socket)
    })
  }

  /** Each call is authorized separately; this only closes connections whose token has become invalid. */
  #authorizeAgain(socket: Socket, token: string | undefined): void {
    const connection = this.#connections.get(socket)
    if (connection === undefined) return
    const continueSession = (): void => this.#authorizeAgain(socket, token)
    connection.timer = this.#owner.clock.after(AUTHORIZED_AGAIN_MS, () => {
      this.#owner.authorize(token).then(continueSession, (error: unknown) => {
        // Other errors, such as `NOT_READY`, do not mean that the token is invalid.
        if (ConcordError.is(error) && error.code === 'UNAUTHORIZED') socket.destroySoon()
        else continueSession()
      })
    })
  }
}

const NOT_AUTHORIZED_IN_TIME = 'this node waits for a leader or its database to check the token'

/** Node.js has no public API for the response that currently uses a socket. */
const CURRENT_RESPONSE = '_httpMessage'

/** The client would mistake a 101 for a pending response, and the bytes after it for its body. */
const NOT_FIRST = 'Upgrade: expected on a connection that does not wait for an earlier response'

/** Waits until the responses to earlier requests on this connection are sent. Resolves with whether there were none. */
async function earlierResponses(
  socket: Socket & { [CURRENT_RESPONSE]?: ServerResponse | null },
): Promise<boolean> {
  if (socket[CURRENT_RESPONSE] == null) return true
  const closed = new Promise<void>((resolve) => socket.once('close', () => resolve()))
  for (
    let open = socket[CURRENT_RESPONSE];
    open != null && !socket.destroyed;
    open = socket[CURRENT_RESPONSE]
  ) {
    const { promise: finished, resolve } = Promise.withResolvers<void>()
    open.once('finish', resolve)
    await Promise.race([closed, finished])
  }
  return false
}

const hasOtherListeners = (socket: Socket & { readonly server?: EventEmitter }): boolean =>
  (socket.server?.listenerCount('upgrade') ?? 0) > 1

function sendError(socket: Socket, problem: Problem): void {
  if (!socket.writable) return void socket.destroy()
  const { status, body } = problemJson(problem, CONNECT_PATH)
  const text = JSON.stringify(body)
  const headers = {
    ...problem.headers,
    'content-type': PROBLEM_JSON,
    'content-length': String(Buffer.byteLength(text)),
    connection: 'close',
  }
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}`)
  socket.setTimeout(ANSWER_MS, () => socket.destroy())
  socket.unref()
  socket.end(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${lines.join('\r\n')}\r\n\r\n${text}`, () =>
    socket.destroy(),
  )
}

/** Hop-by-hop headers that offer the declined protocol. */
const OFFER = new Set(['upgrade', 'connection', 'http2-settings'])

/**
 * A server may ignore an upgrade (RFC 9110, 7.8): it then handles the request as an ordinary one, which clients that
 * offer HTTP/2 with every request rely on. Before 24.9 and 22.21, Node.js always hands such a connection to the
 * `upgrade` listeners. This returns it to the server, which reads the same request again without `Upgrade`.
 *
 * @returns false if the server of the connection is not known.
 */
function declineUpgrade(
  request: IncomingMessage,
  socket: Socket & { readonly server?: Server },
  head: Buffer,
): boolean {
  const { server } = socket
  if (server === undefined) return false
  socket.unshift(Buffer.concat([Buffer.from(headOf(request), 'latin1'), head]))
  server.emit((socket as TLSSocket).encrypted ? 'secureConnection' : 'connection', socket)
  return true
}

function headOf({ method, url, httpVersion, rawHeaders, headers }: IncomingMessage): string {
  const lines = [`${method} ${url} HTTP/${httpVersion}`]
  for (let at = 0; at < rawHeaders.length; at += 2) {
    const name = rawHeaders[at]!
    if (!OFFER.has(name.toLowerCase())) lines.push(`${name}: ${rawHeaders[at + 1]!}`)
  }
  if (/\bclose\b/i.test(headers.connection ?? '')) lines.push('Connection: close')
  return `${lines.join('\r\n')}\r\n\r\n`
}
