/** Connections to a node over HTTP that `fetch` cannot make: with any bytes, and through a server in front of the node. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import type { TestContext } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'

/** The status line, the headers and the body of all responses on one connection, until it is closed. */
export async function responsesTo(t: TestContext, url: string, request: string | Buffer): Promise<string> {
  const { hostname, port } = new URL(url)
  const socket = connect(Number(port), hostname.replace(/^\[|\]$/g, ''))
  t.after(() => socket.destroy())
  let received = ''
  socket.on('data', (chunk) => (received += chunk.toString('latin1')))
  socket.on('error', () => undefined)
  socket.write(request)
  await once(socket, 'close')
  return received
}

/**
 * Serves the API below `/store`, by a server that removes this from the path without telling the node, as `proxy_pass` of nginx
 * does. Returns the URL.
 */
export async function serveBelowPath(t: TestContext, db: Concord): Promise<string> {
  const server = createServer((request, response) => {
    if (!request.url!.startsWith('/store/')) return void response.writeHead(404).end()
    request.url = request.url!.slice('/store'.length)
    db.plugin('http').handler(request, response)
  }).listen(0, '127.0.0.1')
  t.after(() => {
    server.close()
    server.closeAllConnections()
  })
  await once(server, 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/store`
}
