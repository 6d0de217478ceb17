/**
 * Sends errors: as a status with an error body, or as events to a browser's `EventSource`. Also decides when a
 * connection is closed after a response.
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

export interface RefusalOwner {
  readonly log: Log
  readonly config: HttpConfig
  /** Aborts when the node accepts no more requests. */
  readonly signal: AbortSignal
  readonly requestEvents: RequestEvents
  readonly connections: ConnectionLimit
}

/**
 * The requests that may have changed something, whatever their error says. Suppose that a route makes two puts, and the
 * second is refused with `OVERLOADED`. That error has the outcome `not-applied`, so the client would repeat the request,
 * and with it the first put.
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
  if (isForEvents(request) && problem.status !== 307)
    return sendLastEvent(request, reply, { ...problem, message })
  return sendProblem(request, reply, { ...problem, message })
}

/** For requests that arrive while the node starts, before it has routes. */
export function sendNotReady({ headers }: IncomingMessage, response: ServerResponse): void {
  if (acceptedOf(headers, [EVENTS]) === undefined) {
    response.writeHead(503, { 'retry-after': '1' }).end()
    return
  }
  const problem = problemOf(new ConcordError('NOT_READY', 'the node is starting'))!
  response.writeHead(200, { 'content-type': EVENTS, 'cache-control': 'no-store' }).end(lastEventOf(problem))
}

function sendLastEvent(request: FastifyRequest, reply: FastifyReply, problem: Problem): FastifyReply {
  if (hasReceivedEnd(request)) return reply.code(204).send()
  reply.code(200).type(EVENTS).header('cache-control', 'no-store')
  // As bytes: for text, the server would add a charset to the type, and some proxies recognize only the plain type.
  return reply.send(Buffer.from(lastEventOf(problem)))
}

/** Data that the server stores with a route. */
export interface RouteConfig {
  readonly hasEvents?: boolean | undefined
  /** Method and path as they are declared; undefined for public ones. */
  readonly name?: string | undefined
}

/** Undefined if the request matches no route. */
const configOf = ({ routeOptions }: FastifyRequest): RouteConfig | undefined =>
  routeOptions?.config as RouteConfig | undefined

/** Undefined if the request matches no route, or a public one. */
export const routeNameOf = (request: FastifyRequest): string | undefined => configOf(request)?.name

/** Whether the client gets errors as events: the route streams events, and the client accepts them. */
export const isForEvents = (request: FastifyRequest): boolean =>
  hasEvents(request) && acceptedOf(request.headers, [EVENTS]) !== undefined

export const hasEvents = (request: FastifyRequest): boolean => configOf(request)?.hasEvents === true

/** What the client may learn about an error. */
export const toClientProblem = ({ log }: Pick<RefusalOwner, 'log'>, error: unknown): Problem =>
  problemOf(error instanceof AbortError ? errorOfAbort(error) : error) ?? unexpected(log, error)

/** Either the node is closing or the client has disconnected: nothing else aborts a call over HTTP. */
function errorOfAbort({ cause, outcome }: AbortError): ConcordError {
  if (ConcordError.is(cause) && cause.outcome === outcome) return cause
  return new ConcordError('STOPPED', 'the request was canceled before it ended', { outcome })
}

/** The details are only in the log of the node, not in the response. */
function unexpected(log: Log, error: unknown): Problem {
  log.error({ err: error }, 'unhandled error in a request')
  return INTERNAL_ERROR
}

/** Whether the connection is closed after this response. */
const isLastResponse = (
  request: FastifyRequest,
  reply: FastifyReply,
  { config, connections }: RefusalOwner,
): boolean =>
  isStopped(reply.raw) || connections.isExceededBy(request.raw) || hasLargeUnreadBody(request, config)

/** Called before a response is sent: announces to the client that its connection will be closed. */
export function announceClose(request: FastifyRequest, reply: FastifyReply, owner: RefusalOwner): void {
  if (isLastResponse(request, reply, owner)) closeAfterResponse(request, reply)
}

/** HTTP/2, which an application's server may use, has no such header, and some browsers refuse a response with it. */
function closeAfterResponse({ raw }: FastifyRequest, reply: FastifyReply): void {
  if (raw.httpVersionMajor < 2) reply.header('connection', 'close')
}

/** A body that no route reads, and that is too long to be discarded: the connection is closed instead. */
function hasLargeUnreadBody({ raw, headers }: FastifyRequest, { bodyBytes }: HttpConfig): boolean {
  if (raw.complete) return false
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > bodyBytes
}
