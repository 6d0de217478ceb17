/**
 * Sends the response to an HTTP request that has failed. `sendError` first converts the error to a `Problem`, which
 * holds what the client may learn: the status, a code, a message and the outcome. The outcome `not-applied` promises
 * that the request has changed nothing, and `unknown` says that it may have.
 *
 * Normally the problem is sent as an error status with a JSON body. A browser's `EventSource` needs another form,
 * because an error status makes it stop reconnecting for good, even if the error is temporary. So it gets the status
 * 200 and a stream with one event, which describes the error.
 *
 * The file also decides whether a response gets `Connection: close`, for errors and successes alike.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { AbortError, ConcordError, type Log } from '../../engine/plugin.ts'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { ConnectionLimit } from './server/connection-limit.ts'
import { EVENTS, hasReceivedEnd, lastEventOf } from './routes/event-source.ts'
import type { HttpConfig } from './options.ts'
import { INTERNAL_ERROR, type Problem, problemOf, withUnknownOutcome } from './problem.ts'
import { sendProblem } from './routes/reply.ts'
import type { RequestEvents } from './request-events.ts'
import { acceptedOf, authenticationHint } from './routes/route-call.ts'
import { isStopped } from './server/stopped-servers.ts'

/** The parts of the node's HTTP server that this file uses. */
export interface RefusalOwner {
  readonly log: Log
  readonly config: HttpConfig
  /** Aborts when the node accepts no more requests. */
  readonly signal: AbortSignal
  /** Reports refused requests to telemetry. */
  readonly requestEvents: RequestEvents
  /** Knows which connections were accepted beyond the limit on open connections. */
  readonly connections: ConnectionLimit
}

/**
 * The requests that may have written to the store, even if their error has the outcome `not-applied`. server/app.ts
 * adds requests to this set, and `sendError` reports their outcome as `unknown`.
 *
 * Suppose that a route makes two puts, and the second is refused with `OVERLOADED`. That error has the outcome
 * `not-applied`. If it were passed on unchanged, the client would repeat the request, and with it the first put.
 */
export const mayHaveWritten = new WeakSet<FastifyRequest>()

export function sendError(
  owner: RefusalOwner,
  error: unknown,
  request: FastifyRequest,
  reply: FastifyReply,
): FastifyReply {
  let problem = toClientProblem(owner, error)
  if (mayHaveWritten.has(request)) problem = withUnknownOutcome(problem)
  owner.requestEvents.refused(request, routeNameOf(request), problem.code)
  const hint = problem.code === 'UNAUTHORIZED' ? authenticationHint(request.headers) : undefined
  const message = hint === undefined ? problem.message : `${problem.message}. ${hint}`
  // While the node closes, the next request of the client should go to another node.
  if (owner.signal.aborted || isLastResponse(request, reply, owner)) closeAfterResponse(request, reply)
  // A redirect (307) is sent as it is, because an `EventSource` follows it.
  if (isForEvents(request) && problem.status !== 307)
    return sendLastEvent(request, reply, { ...problem, message })
  return sendProblem(request, reply, { ...problem, message })
}

/**
 * Responds to a request that arrives while the node starts, before fastify has its routes. The client is told to try
 * again: with the status 503, or with an event if it accepts `text/event-stream`.
 */
export function sendNotReady({ headers }: IncomingMessage, response: ServerResponse): void {
  if (acceptedOf(headers, [EVENTS]) === undefined) {
    response.writeHead(503, { 'retry-after': '1' }).end()
    return
  }
  const problem = problemOf(new ConcordError('NOT_READY', 'the node is starting'))!
  response.writeHead(200, { 'content-type': EVENTS, 'cache-control': 'no-store' }).end(lastEventOf(problem))
}

/**
 * Sends an error to an `EventSource`, as the only event of a stream.
 *
 * An `EventSource` reconnects whenever its stream ends, which is useless after a permanent error. To stop it, the event
 * for a permanent error has a special id. The client reconnects once, and sends that id in `Last-Event-ID`.
 * `hasReceivedEnd` recognizes the id, and the response is then a 204, after which the client gives up.
 */
function sendLastEvent(request: FastifyRequest, reply: FastifyReply, problem: Problem): FastifyReply {
  if (hasReceivedEnd(request)) return reply.code(204).send()
  reply.code(200).type(EVENTS).header('cache-control', 'no-store')
  // Send bytes, because for a string fastify would add a charset to the content type. Some proxies recognize an event
  // stream only by the plain type.
  return reply.send(Buffer.from(lastEventOf(problem)))
}

/** Our own data about a route, which fastify keeps in the route's `config`. */
export interface RouteConfig {
  /** Whether the route can respond with server-sent events. */
  readonly hasEvents?: boolean | undefined
  /** The declared method and path, such as `GET /kv/:key`. Undefined for a public route, which needs no token. */
  readonly name?: string | undefined
  /** Whether the route is a health probe, or serves the metrics. */
  readonly isForMonitors?: boolean | undefined
}

/** Undefined if the request matches no route. */
const configOf = ({ routeOptions }: FastifyRequest): RouteConfig | undefined =>
  routeOptions?.config as RouteConfig | undefined

/** Undefined if the request matches no route, or a public one. */
export const routeNameOf = (request: FastifyRequest): string | undefined => configOf(request)?.name

/** Whether the client gets errors as events: the route streams events, and the client accepts them. */
export const isForEvents = (request: FastifyRequest): boolean =>
  hasEvents(request) && acceptedOf(request.headers, [EVENTS]) !== undefined

export const isForMonitors = (request: FastifyRequest): boolean => configOf(request)?.isForMonitors === true

export const hasEvents = (request: FastifyRequest): boolean => configOf(request)?.hasEvents === true

/** Converts an error to what the client may learn about it. An unexpected error is also logged. */
export const toClientProblem = ({ log }: Pick<RefusalOwner, 'log'>, error: unknown): Problem =>
  problemOf(error instanceof AbortError ? errorOfAbort(error) : error) ?? unexpected(log, error)

/**
 * Converts an `AbortError`, which has no code of the store, to a `ConcordError` with the same outcome. Over HTTP, a
 * call is aborted because the node is closing or the client has disconnected.
 *
 * If the reason for the abort (`cause`) is already a `ConcordError` with that outcome, it is returned. Otherwise the
 * result has the code `STOPPED`.
 */
function errorOfAbort({ cause, outcome }: AbortError): ConcordError {
  if (ConcordError.is(cause) && cause.outcome === outcome) return cause
  return new ConcordError('STOPPED', 'the request was canceled before it ended', { outcome })
}

/** Logs an unexpected error. The client gets a general "internal error" without the details. */
function unexpected(log: Log, error: unknown): Problem {
  log.error({ err: error }, 'unhandled error in a request')
  return INTERNAL_ERROR
}

/**
 * Whether the connection should be closed after this response. That is so if the server has stopped listening, if the
 * connection is beyond the limit on open connections, or if the client is still sending a body that may be large.
 */
const isLastResponse = (
  request: FastifyRequest,
  reply: FastifyReply,
  { config, connections }: RefusalOwner,
): boolean =>
  isStopped(reply.raw) || connections.isExceededBy(request.raw) || hasLargeUnreadBody(request, config)

/** Adds `Connection: close` if this is the connection's last response. Call it before a route's result is sent. */
export function announceClose(request: FastifyRequest, reply: FastifyReply, owner: RefusalOwner): void {
  if (isLastResponse(request, reply, owner)) closeAfterResponse(request, reply)
}

/**
 * Sets `Connection: close`, except over HTTP/2. HTTP/2 has no such header, and some browsers refuse a response that
 * contains it. A request can use HTTP/2 if the API is mounted in the application's own server.
 */
function closeAfterResponse({ raw }: FastifyRequest, reply: FastifyReply): void {
  if (raw.httpVersionMajor < 2) reply.header('connection', 'close')
}

/**
 * Whether the request's body has not fully arrived, and is either longer than `bodyBytes` or of unknown length. To use
 * the connection again, the server would have to receive and discard the whole body. It closes the connection instead.
 */
function hasLargeUnreadBody({ raw, headers }: FastifyRequest, { bodyBytes }: HttpConfig): boolean {
  if (raw.complete) return false
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > bodyBytes
}
