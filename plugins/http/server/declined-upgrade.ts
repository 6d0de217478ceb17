/**
 * A server may ignore an upgrade (RFC 9110, 7.8): it then handles the request as an ordinary one, as clients expect that
 * offer HTTP/2 with every request. Node.js lets a server choose only since 24.9 and 22.21, and otherwise has left the
 * connection to the listeners of `upgrade`. This gives it back: the same request arrives again, without its `Upgrade`.
 */
import type { IncomingMessage, Server } from 'node:http'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'

/** Headers for the connection itself, which name the protocol that is not used. */
const OFFER = new Set(['upgrade', 'connection', 'http2-settings'])

/** @returns false if the server of the connection is not known. */
export function declineUpgrade(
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
