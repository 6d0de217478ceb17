/**
 * A small HTTP server from which Prometheus fetches ("scrapes") a node's metrics. It has a port of its own, so the
 * metrics are available even if the node does not serve Concord's HTTP API.
 *
 * The server answers only `GET` and `HEAD` for `/metrics`, and asks for no credentials. It gets the text of the metrics
 * from a function that the plugin passes in. If that function fails, the response has the status 503.
 *
 * The query `?names=` chooses how the metrics are named: `current` for Concord's own names, `seed` for those of the
 * Elixir library that Concord descends from, or `both`. Without the query, the plugin's config decides.
 */
import cluster from 'node:cluster'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { hostToBind } from '../../engine/helpers/address.ts'
import { ConcordError } from '../../engine/plugin.ts'
import { NAMES, type Names, type PrometheusConfig, wrongNames } from './options.ts'

/** Maximum number of open connections. It can be low, because there are few scrapers, and they reuse connections. */
const MAX_CONNECTIONS = 64

/** Returns the text of the metrics and its content type. `accept` is the request's `Accept` header. */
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
   * Starts to listen, and resolves with the URL of the metrics.
   *
   * @throws `PLUGIN_FAILED` - the address cannot be used; the message names it.
   */
  async listen(): Promise<string> {
    const { host, port } = this.#config
    const server = this.#server
    await new Promise<void>((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => reject(cannotListen(host, port, error)))
      // `exclusive` keeps the workers of `node:cluster` from sharing the port. Each worker's node has its own counters.
      // With a shared port, scrapes would reach different workers, and a series would jump between their values.
      server.listen({ host: hostToBind(host), port, exclusive: true }, resolve)
    })
    // Ignore errors from now on. The server emits one if it cannot accept a connection, for example because no file
    // descriptors are left. Without a listener, that error would end the process.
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
  const rawNames = new URLSearchParams(at < 0 ? '' : url.slice(at)).get('names') ?? undefined
  const names = NAMES.find((choice) => choice === rawNames)
  // The two differ only if the query has an unknown value. Without the query, both are undefined.
  if (rawNames !== names) return send(response, 400, PLAIN, `${wrongNames(rawNames)}\n`)
  const { type, body } = await write(names, headers.accept)
  return send(response, 200, type, body, { 'cache-control': 'no-store' })
}

/** Sends a whole response. This also works for `HEAD`, because Node.js then leaves out the body. */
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
  const reason =
    error.code === 'EADDRINUSE'
      ? `the port is in use by another process or server. Stop that one, or set another plugins.prometheus.port${cluster.isWorker ? FOR_WORKERS : ''}`
      : error.message
  const text = `plugins.prometheus: cannot listen on ${host}:${port}: ${reason}`
  return new ConcordError('PLUGIN_FAILED', text, { cause: error })
}
