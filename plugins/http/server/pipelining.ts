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
import { whenClosed } from './response-close.ts'

/** Limit for one connection. */
const MAX_WAITING = 256

interface Pipeline {
  last: ServerResponse
  waiting: number
}

/** @param maxWaiting limit for all connections together. */
export function answerInOrder(app: FastifyInstance, maxWaiting: number): void {
  const pipelines = new WeakMap<Socket, Pipeline>()
  let allWaiting = 0

  const leave = (pipeline: Pipeline, count: number): void => {
    pipeline.waiting -= count
    allWaiting -= count
  }
  const begin = (socket: Socket, last: ServerResponse): void => {
    const pipeline = { last, waiting: 0 }
    pipelines.set(socket, pipeline)
    // Under Node.js 22, responses that are not written yet get no `close` event.
    socket.once('close', () => leave(pipeline, pipeline.waiting))
  }

  app.addHook('onRequest', ({ raw: { socket } }, reply, done) => {
    const pipeline = pipelines.get(socket)
    if (pipeline === undefined) {
      begin(socket, reply.raw)
      return done()
    }
    const before = pipeline.last
    pipeline.last = reply.raw
    if (isEnded(socket)) return
    // A response that is written, but not closed yet, may still close the connection.
    if (before.destroyed) return done()
    if (pipeline.waiting >= MAX_WAITING || allWaiting >= maxWaiting) return void socket.destroy()
    pipeline.waiting++
    allWaiting++
    whenClosed(before, () => {
      if (isEnded(socket)) return
      leave(pipeline, 1)
      done()
    })
  })
}

/** No further response can be sent: the one before was the last. */
const isEnded = (socket: Socket): boolean => socket.destroyed || socket.writableEnded
