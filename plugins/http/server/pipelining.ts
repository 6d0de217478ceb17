/**
 * Makes the requests of one connection run one after another. With HTTP pipelining, a client sends several requests
 * without waiting for the responses. Node.js would run them all at once, so a GET could overtake the PUT before it. RFC
 * 9112, 9.3.2, allows parallel runs only if all the requests have safe methods, which change nothing.
 *
 * So app.ts installs a fastify hook in which each request waits until the previous response on its connection has
 * closed. If the connection ends meanwhile, the request never starts, because its response could not be sent.
 *
 * The server goes on reading requests while earlier ones wait. The number of waiting requests is therefore limited, and
 * a client whose request would exceed a limit is disconnected.
 */
import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { FastifyInstance } from 'fastify'
import { whenClosed } from './response-close.ts'

/** The most requests that may wait on one connection. */
const MAX_WAITING = 256

interface Pipeline {
  /** The response to the connection's latest request. The next request waits for it. */
  last: ServerResponse
  waiting: number
}

/** @param maxWaiting the most requests that may wait on all connections together. */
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
    // When the socket closes, stop counting all its waiting requests. They cannot do that themselves, because under
    // Node.js 26.0 a response that waits behind another one gets no `close` event.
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
    // Start at once only if the previous response has closed. That it has been written is not enough, because it may
    // still close the connection.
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

/** Whether the connection can carry no further response. */
const isEnded = (socket: Socket): boolean => socket.destroyed || socket.writableEnded
