/**
 * Lets a Node.js client (`connect()`) reach the node through its HTTP port. As with a WebSocket, the client asks for
 * an upgrade: it sends `GET /api/v1/connect` with `Upgrade: concord-endpoint`. This file checks the request and its
 * token, responds with 101, and hands the socket to the node's "endpoint". That is the part of the node that serves
 * clients in Concord's own protocol, as it does on the node's local socket.
 *
 * A client that may not connect gets an HTTP error before the endpoint allocates anything for it. Node.js gives an
 * `upgrade` listener a bare socket, so this file writes its HTTP responses by hand.
 *
 * A request for another protocol, such as HTTP/2, is given back to the HTTP server as an ordinary request
 * (declined-upgrade.ts). If the server has another `upgrade` listener, the request is left to that listener instead.
 */
import { STATUS_CODES, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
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
import type { AllowedCallers } from './allowed-callers.ts'
import type { ConnectionLimit } from './connection-limit.ts'
import { parseAgain, serveAndClose } from './declined-upgrade.ts'

/**
 * Time between checks of an open connection's token. The endpoint accepts only a limited number of clients. Without
 * these checks, an idle client whose token was revoked would go on counting towards that limit.
 */
const AUTHORIZED_AGAIN_MS = 60_000
/** Maximum time for a client to read the response to its refused upgrade. */
const ANSWER_MS = 10_000
const ACCEPTED = `HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${CONNECT_PROTOCOL}\r\n\r\n`

const NO_UPGRADE =
  'the request has no Upgrade header: your own server needs server.on("upgrade", http.upgrade), and a proxy has to forward Upgrade'

/** The ordinary route for the same path. It gets the requests that lack `Upgrade`, and responds with 426. */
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
  readonly allowedCallers: Pick<AllowedCallers, 'refusalOf'>
  readonly endpoint: EndpointPort
  /** The limit on the connections of the node's own HTTP servers. If it is undefined, that limit is not checked. */
  readonly connections?: ConnectionLimit | undefined
  /** Called for each client that the endpoint refuses, for example because it has too many clients. */
  readonly refused: () => void
  readonly log: Log
  /** Aborts when the node accepts no more connections. */
  readonly signal: AbortSignal
  /** Rejects if the token is invalid. */
  authorize(token: string | undefined): Promise<unknown>
}

/** Whether the request asks for Concord's protocol, and not for another one such as HTTP/2. */
export const isConnectUpgrade = ({ headers }: IncomingMessage): boolean =>
  headers.upgrade?.toLowerCase() === CONNECT_PROTOCOL

interface UpgradedConnection {
  readonly session: ReturnType<EndpointPort['accept']>
  /** The timer for the next check of the token. */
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

  /**
   * Handles a server's `upgrade` event. Never rejects.
   *
   * @param stream the request's socket, or a wrapper of it if the request's body has not arrived completely.
   * @param head the bytes after the request that Node.js has already read from the socket.
   */
  async take(request: IncomingMessage, stream: Duplex, head: Buffer): Promise<void> {
    const { socket } = request
    // An `error` event without a listener would end the process. A wrapper repeats the errors of its socket.
    const destroy = (): void => void stream.destroy()
    stream.on('error', destroy)
    try {
      const server = socket.server as Server | null
      const isForAnotherProtocol = server != null && !isConnectUpgrade(request)
      // In the application's own server, another listener may handle this upgrade.
      if (isForAnotherProtocol && server.listenerCount('upgrade') > 1) return
      this.#authorizing.add(socket)
      const isFirst = await earlierResponses(socket)
      // An earlier response may have closed the connection.
      if (!socket.writable) return socket.destroySoon()
      // Removes the keep-alive timeout that the HTTP server has set.
      socket.setTimeout(0)
      if (isForAnotherProtocol) {
        if (stream !== socket) return serveAndClose(server, request, stream)
        parseAgain(server, request, head)
        stream.removeListener('error', destroy)
        return
      }
      if (!isFirst) throw new HttpError('INVALID_REQUEST', NOT_FIRST)
      await this.#authorize(request)
      // The client may have disconnected while its token was checked.
      if (!socket.writable) return void socket.destroy()
      this.#open(socket, head)
      this.#authorizeAgain(socket, tokenOf(request.headers))
    } catch (error) {
      const problem = problemOf(error)
      if (problem === undefined)
        this.#owner.log.error({ err: error }, 'unhandled error on an upgraded connection')
      sendError(socket, problem ?? { ...INTERNAL_ERROR, outcome: 'not-applied' })
    } finally {
      this.#authorizing.delete(socket)
    }
  }

  /**
   * Lets each open connection finish its pending calls, and then closes it. A connection whose token is still being
   * checked is destroyed at once.
   */
  async finish(): Promise<void> {
    for (const socket of this.#authorizing) socket.destroy()
    await Promise.all([...this.#connections.values()].map(({ session }) => session.finish()))
  }

  /** Closes the connections that `finish` has left open. */
  destroy(): void {
    for (const socket of [...this.#authorizing, ...this.#connections.keys()]) socket.destroy()
  }

  /** Rejects if the request is malformed, if the node is stopping or has no room, or if the caller is refused. */
  async #authorize(request: IncomingMessage): Promise<void> {
    const { method, url = '', headers } = request
    const { signal, allowedCallers } = this.#owner
    const refusal = allowedCallers.refusalOf(request)
    if (refusal !== undefined) throw refusal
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
    // Check again: during the wait, the node may have begun to stop, or the endpoint may have reached its client limit.
    if (signal.aborted) throw new ConcordError('STOPPED', 'this node is being stopped')
    this.#checkLimit()
  }

  /** Throws if the endpoint would refuse a new client now. */
  #checkLimit(): void {
    const { endpoint, refused } = this.#owner
    const { refusal } = endpoint
    if (refusal === undefined) return
    refused()
    throw refusal.code === 'CANNOT_CONNECT' ? new ConcordError('OVERLOADED', refusal.message) : refusal
  }

  /**
   * Waits for `authorized`, the check of the token. A client can limit this wait with `timeout_ms` in the URL's query.
   * When that time is up, this method rejects with `NOT_READY`. A `timeout_ms` that is not positive, or is above
   * `ANSWER_MS`, is ignored.
   */
  async #withClientTimeout(url: string, authorized: Promise<unknown>): Promise<void> {
    const ms = Number(new URLSearchParams(url.split('?', 2)[1]).get('timeout_ms') ?? NaN)
    if (!(ms > 0 && ms <= ANSWER_MS)) return void (await authorized)
    const onTimeout = (): never => {
      throw new ConcordError('NOT_READY', NOT_AUTHORIZED_IN_TIME)
    }
    await withDeadline(this.#owner.clock, ms, authorized, onTimeout, { keepAlive: false })
  }

  /** Responds with 101, and hands the socket to the endpoint, including the bytes that were already read. */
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

  /**
   * Checks the token at intervals, and closes the connection once the token is invalid. The purpose is only to make
   * room for other clients. Security does not depend on this check, because the endpoint authorizes each call
   * separately.
   */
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

/** The private property in which Node.js keeps the response that currently uses a socket. It has no public API. */
const CURRENT_RESPONSE = '_httpMessage'

/**
 * The error for an upgrade that was pipelined, that is, sent before an earlier request on the connection was
 * answered. The client could mistake the 101 for that earlier response, and the bytes after it for its body.
 */
const NOT_FIRST = 'Upgrade: expected on a connection that does not wait for an earlier response'

/**
 * Waits until the responses to earlier requests on this connection have been sent. Resolves with true if there was no
 * such response to wait for.
 */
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

/** Writes an HTTP error response with a JSON body to the bare socket, and then closes the socket. */
function sendError(socket: Socket, problem: Problem): void {
  if (!socket.writable) return void socket.destroy()
  const { status } = problem
  const text = JSON.stringify(problemJson(problem, CONNECT_PATH))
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
