import { once } from 'node:events'
import type { Server as HttpServer } from 'node:http'
import { Server } from 'node:net'

/** Stops accepting, and resolves when all connections have ended. Cuts those that are left after `timeoutMs`. */
export async function drain(server: HttpServer, timeoutMs: number): Promise<void> {
  // A connection in use ends after its next response, and an idle one after the server's keepAliveTimeout.
  server.prependListener('request', (_request, response) => response.setHeader('Connection', 'close'))
  // server.close() would also cut idle connections at once, and fail a request that is on its way over one.
  Server.prototype.close.call(server)
  const timer = setTimeout(() => server.closeAllConnections(), timeoutMs)
  await once(server, 'close')
  clearTimeout(timer)
}
