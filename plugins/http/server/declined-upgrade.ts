/**
 * Has the application's own HTTP server serve an upgrade request as an ordinary request. RFC 9110, 7.8 allows this, and
 * clients that offer HTTP/2 with every request rely on it.
 *
 * The node's own servers decline such offers with the option `shouldUpgradeCallback`. But the application may have
 * created its server without that option. Node.js then gives every offer to the `upgrade` listeners, and has no way to
 * take it back. What can be done depends on how much of the request had arrived at that moment:
 *
 * - If all of it had arrived, Node.js has let go of the socket. `parseAgain` returns the socket to the server.
 * - Otherwise Node.js goes on reading the body into the request, and gives the listeners a wrapper of the socket. It
 *   would send a later upgrade on that socket to the same wrapper, so the socket cannot be returned. `serveAndClose`
 *   therefore serves this one request, and tells the client to use a new connection for the next.
 */
import { ServerResponse, type IncomingMessage, type Server } from 'node:http'
import type { Duplex } from 'node:stream'
import { TLSSocket } from 'node:tls'

/**
 * Puts a complete request back into the socket's read buffer, without its offer. Then announces the socket to the
 * server as a new connection, so that the server parses the request again.
 *
 * @param following the bytes after the request that Node.js has already read from the socket.
 */
export function parseAgain(server: Server, request: IncomingMessage, following: Buffer): void {
  const { socket } = request
  socket.unshift(Buffer.concat([Buffer.from(withoutOffer(request), 'latin1'), following]))
  server.emit(socket instanceof TLSSocket ? 'secureConnection' : 'connection', socket)
}

/** The headers that `withoutOffer` does not copy. It writes `Connection` and `Content-Length` anew. */
const NOT_COPIED = new Set(['upgrade', 'http2-settings', 'connection', 'content-length'])

/** Rebuilds a complete request without the offer of an upgrade. Each character of the result stands for one byte. */
function withoutOffer(request: IncomingMessage): string {
  const { method, url, httpVersion, headers, rawHeaders, rawTrailers } = request
  const body = Buffer.concat([...bufferedChunks(request)]).toString('latin1')
  let head = `${method} ${url} HTTP/${httpVersion}\r\n${linesOf(rawHeaders)}`
  if (/\bclose\b/i.test(headers.connection ?? '')) head += 'Connection: close\r\n'
  if (headers['transfer-encoding'] !== undefined) {
    const chunk = body === '' ? '' : `${body.length.toString(16)}\r\n${body}\r\n`
    return `${head}\r\n${chunk}0\r\n${linesOf(rawTrailers)}\r\n`
  }
  if (body !== '' || headers['content-length'] !== undefined) head += `Content-Length: ${body.length}\r\n`
  return `${head}\r\n${body}`
}

function* bufferedChunks(request: IncomingMessage): Generator<Buffer> {
  while (request.readableLength > 0) yield request.read() as Buffer
}

/** @param fields alternating names and values. */
function linesOf(fields: readonly string[]): string {
  let lines = ''
  for (let at = 0; at < fields.length; at += 2) {
    const name = fields[at]!
    if (!NOT_COPIED.has(name.toLowerCase())) lines += `${name}: ${fields[at + 1]!}\r\n`
  }
  return lines
}

/**
 * Gives a request whose body is still arriving to the server's listeners, and closes the connection after the response.
 *
 * @param wrapper what Node.js gave the `upgrade` listeners in place of the socket.
 */
export function serveAndClose(server: Server, request: IncomingMessage, wrapper: Duplex): void {
  const { socket } = request
  const response = new ServerResponse(request)
  response.shouldKeepAlive = false
  response.assignSocket(socket)

  // The server passes these events on only for the responses that it has created itself.
  socket.setTimeout(server.timeout)
  socket.on('drain', () => response.emit('drain'))
  socket.once('end', () => socket.end())
  socket.once('close', () => request.destroy(Object.assign(new Error('aborted'), { code: 'ECONNRESET' })))
  response.once('finish', () => {
    // Discards the rest of the body, and any requests behind it.
    wrapper.resume()
    socket.destroySoon()
  })

  if (/\b100-continue\b/i.test(request.headers.expect ?? '')) {
    if (server.emit('checkContinue', request, response)) return
    response.writeContinue()
  }
  server.emit('request', request, response)
}
