/**
 * The HTTP API, for all clients outside this process. Routes are data (engine/plugin-host/routes/routes.ts): those of the store are
 * in this folder, other plugins offer their own, and all are served, validated and documented in the same way.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { definePlugin } from '../../engine/plugin.ts'
import { checks } from './checks.ts'
import { options } from './options.ts'
import { loadPeers, packages } from './optional-packages.ts'
import { Server } from './server/server.ts'

/** The service behind `db.plugin('http')`. */
export interface HttpService {
  /** The URL of the API, such as `http://127.0.0.1:4000`. It is undefined if the config has `listen: false`. */
  readonly url: string | undefined
  /**
   * The URL of the page that documents the API. It is undefined if that page is turned off, or if the package
   * `swagger-ui-dist` is not installed.
   */
  readonly docsUrl: string | undefined
  /**
   * A request handler with which you can serve Concord's HTTP API from your own server. Pass it to `createServer()` or
   * `app.use()`. The routes keep their usual paths, such as `/api/v1/…` and `/livez`. Without the plugin `auth`, other
   * machines can reach only the health probes and the metrics, and get 403 on other routes.
   */
  readonly handler: (request: IncomingMessage, response: ServerResponse) => void
  /**
   * A listener for the `upgrade` event of your own HTTP server. If you serve the API through `handler`, add this
   * listener too, so that clients can reach the node with `connect()`. Write
   * `server.on('upgrade', db.plugin('http').upgrade)`.
   *
   * Some clients, such as `curl --http2`, offer an upgrade to HTTP/2 with every request. If your server has no other
   * `upgrade` listener, Concord passes these requests on to your server, but may close the connection afterwards. To
   * keep it open, create the server with the option
   * `shouldUpgradeCallback: (request) => request.headers.upgrade !== 'h2c'`.
   */
  readonly upgrade: (request: IncomingMessage, socket: Duplex, head: Buffer) => void
  /** Returns the OpenAPI document that describes this node's HTTP API. */
  openapi(): Record<string, unknown>
}

/** The plugin. `plugins.http` turns it on by its name; applications need not import it. */
export const http = definePlugin({
  name: 'http',
  version: '1.0.0',
  apiVersion: 1,
  options,
  packages,
  after: ['auth'],
  async setup(ctx, config): Promise<HttpService> {
    return new Server(ctx, config, await loadPeers(config)).service
  },
  checks,
})

declare module '../../engine/plugin.ts' {
  interface PluginRegistry {
    http: typeof http
  }
}
