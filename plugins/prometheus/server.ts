/** The plugin's own HTTP server, which serves only `GET /metrics`. */
import cluster from 'node:cluster'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { hostToBind } from '../../engine/helpers/address.ts'
import { ConcordError } from '../../engine/plugin.ts'
import { NAMES, type Names, type PrometheusConfig, wrongNames } from './options.ts'

/** Maximum number of open connections: there are few scrapers, and they reuse their connections. */
const MAX_CONNECTIONS = 64

/** Writes a page with these names, in the format that the client accepts. */
type WritePage = (
  names: Names | undefined,
  accept: string | undefined,
) => Promise<{ readonly type: string; readonly body: string }>

export class MetricsServer {
  readonly #server: Server
  readonly #config: PrometheusConfig

  constructor(config: PrometheusConfig, write: WritePage) {
    this.#config = config
    this.#server = createServer({ requestTimeout: 10_000, headersTimeout: 5000 }, (request, response) => {
      answer(request, response, write).catch((error: Error) => {
        send(response, 503, PLAIN, `${error.message}\n`)
      })
    })
    this.#server.maxConnections = MAX_CONNECTIONS
  }

  /**
   * Resolves with the URL of the metrics.
   *
   * @throws `PLUGIN_FAILED` - the address cannot be used; the message names it.
   */
  async listen(): Promise<string> {
    const { host, port } = this.#config
    const server = this.#server
    await new Promise<void>((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => reject(cannotListen(host, port, error)))
      // Workers of `node:cluster` would share the port, and the counters of their nodes would alternate in each series.
      server.listen({ host: hostToBind(host), port, exclusive: true }, resolve)
    })
    // If a connection cannot be accepted because there are no file descriptors left, the server and the process
    // continue.
    server.removeAllListeners('error').on('error', () => {})
    const { address, family, port: taken } = server.address() as AddressInfo
    return `http://${family === 'IPv6' ? `[${address}]` : address}:${taken}/metrics`
  }

  async close(): Promise<void> {
    if (!this.#server.listening) return
    const closed = new Promise((resolve) => this.#server.close(resolve))
    this.#server.closeAllConnections()
    await closed
  }
}

const PLAIN = 'text/plain; charset=utf-8'

async function answer(request: IncomingMessage, response: ServerResponse, write: WritePage): Promise<void> {
  const { method, url = '/', headers } = request
  const at = url.indexOf('?')
  const path = at < 0 ? url : url.slice(0, at)
  if (path !== '/metrics') return send(response, 404, PLAIN, 'not found: the metrics are at /metrics\n')
  if (method !== 'GET' && method !== 'HEAD') {
    return send(response, 405, PLAIN, 'expected GET\n', { allow: 'GET, HEAD' })
  }
  const asked = new URLSearchParams(at < 0 ? '' : url.slice(at)).get('names') ?? undefined
  const names = NAMES.find((known) => known === asked)
  if (asked !== names) return send(response, 400, PLAIN, `${wrongNames(asked)}\n`)
  const { type, body } = await write(names, headers.accept)
  return send(response, 200, type, body, { 'cache-control': 'no-store' })
}

/** Node.js omits the body of a response to HEAD. */
function send(
  response: ServerResponse,
  status: number,
  type: string,
  body: string,
  more: Readonly<Record<string, string>> = {},
): void {
  response.writeHead(status, { 'content-type': type, 'content-length': Buffer.byteLength(body), ...more })
  response.end(body)
}

const FOR_WORKERS =
  '. Workers of node:cluster or pm2 cannot share this port, because each has its own metrics: add the index of the worker to it (in pm2, NODE_APP_INSTANCE), and scrape each port'

function cannotListen(host: string, port: number, error: NodeJS.ErrnoException): ConcordError {
  const why =
    error.code === 'EADDRINUSE'
      ? `the port is in use by another process or server. Stop that one, or set another plugins.prometheus.port${cluster.isWorker ? FOR_WORKERS : ''}`
      : error.message
  const text = `plugins.prometheus: cannot listen on ${host}:${port}: ${why}`
  return new ConcordError('PLUGIN_FAILED', text, { cause: error })
}
