/**
 * Closes a connection on which the client is still sending. If it were closed at once, the system would answer the rest
 * with a reset, and the client would lose the response that it has not read yet: "broken pipe" instead of a 413. The
 * server therefore ends its own side, and discards what still arrives, for a limited time.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Clock } from '../../../engine/plugin.ts'

/** A client that sends nothing for this long has read the response. */
const SILENCE_MS = 5000
/** Maximum time for discarding data, however much the client sends. */
const LINGER_MS = 30_000

const lingering = new WeakSet<Socket>()

/** Whether what arrives on this connection is discarded. */
export const isLingering = (socket: Socket): boolean => lingering.has(socket)

/** For a request with a body: if the server closes the connection after the response, the close lingers. */
export function lingerAfter(request: IncomingMessage, response: ServerResponse, clock: Clock): void {
  if (request.httpVersionMajor >= 2) return
  response.once('prefinish', () => {
    if (request.complete || request.destroyed) return
    const { socket } = request
    // The server calls this after the last response of a connection.
    socket.destroySoon = () => {
      Reflect.deleteProperty(socket, 'destroySoon')
      linger(socket, clock)
      request.resume()
      request.once('end', () => socket.destroySoon())
    }
  })
}

/** Ends this side of the connection, and closes it when the client has ended its own. */
export function linger(socket: Socket, clock: Clock): void {
  lingering.add(socket)
  const timer = clock.after(LINGER_MS, () => socket.destroy())
  socket.once('close', () => clock.cancel(timer))
  socket.once('end', () => socket.destroy())
  socket.setTimeout(SILENCE_MS, () => socket.destroy())
  socket.end()
}
