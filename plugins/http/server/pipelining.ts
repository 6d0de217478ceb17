/**
 * HTTP pipelining: several requests on one connection before the first has a response. According to RFC 9112, 9.3.2,
 * they may run in parallel only if all of them are safe. Each request therefore waits for the one before it. If the
 * connection closes in the meantime, the request does not start, because its response could not be sent.
 *
 * The server continues to read requests while earlier ones wait, so their number is limited; a client that exceeds
 * the limit is disconnected.
 */
import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { FastifyInstance } from 'fastify'

/** Limit for one connection. */
const MAX_WAITING = 256

interface Line {
  last: ServerResponse
  waiting: number
}

/** @param maxWaiting limit for all connections together. */
export function answerInTurn(app: FastifyInstance, maxWaiting: number): void {
  const lines = new WeakMap<Socket, Line>()
  let allWaiting = 0

  const leave = (line: Line, how: number): void => {
    line.waiting -= how
    allWaiting -= how
  }
  const begin = (socket: Socket, last: ServerResponse): void => {
    const line = { last, waiting: 0 }
    lines.set(socket, line)
    // Under Node.js 22, responses that are not written yet get no `close` event.
    socket.once('close', () => leave(line, line.waiting))
  }

  app.addHook('onRequest', ({ raw: { socket } }, reply, done) => {
    const line = lines.get(socket)
    if (line === undefined) {
      begin(socket, reply.raw)
      return done()
    }
    const before = line.last
    line.last = reply.raw
    if (isEnded(socket)) return
    // One that is written, but not closed yet, may still close the connection.
    if (before.destroyed) return done()
    if (line.waiting >= MAX_WAITING || allWaiting >= maxWaiting) return void socket.destroy()
    line.waiting++
    allWaiting++
    before.once('close', () => {
      if (isEnded(socket)) return
      leave(line, 1)
      done()
    })
  })
}

/** No further response can be sent: the one before was the last. */
const isEnded = (socket: Socket): boolean => socket.destroyed || socket.writableEnded
