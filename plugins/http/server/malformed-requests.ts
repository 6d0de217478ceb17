/**
 * Responds to malformed requests and to those that did not arrive in time. fastify does not see them, so the response
 * is written directly to the connection, in the usual error envelope, and closes it.
 */
import type { Socket } from 'node:net'
import type { Clock } from '../../../core/plugin.ts'
import { isLingering, linger } from './lingering-close.ts'
import { envelopeOf, HttpError, problemOf } from '../problem.ts'
import { JSON_TYPE } from '../routes/reply.ts'

const REASON: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  408: 'Request Timeout',
  431: 'Request Header Fields Too Large',
}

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
