/**
 * The HTTP API, for all clients outside this process. Routes are data (core/host/routes/routes.ts): those of the store are
 * in this folder, other plugins offer their own, and all are served, validated and documented in the same way.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { definePlugin } from '../../core/plugin.ts'
import { checks } from './checks.ts'
import { options } from './options.ts'
import { loadPeers, packages } from './optional-packages.ts'
import { Server } from './server/server.ts'

/** The service behind `db.plugin('http')`. */
export interface HttpService {
  /** URL of the API, such as `http://127.0.0.1:4000`; undefined with `listen: false`. */
  readonly url: string | undefined
  /** URL of the documentation page; undefined if it is off, or if `swagger-ui-dist` is not installed. */
  readonly docsUrl: string | undefined
  /**
   * Handles one request in the application's own server: `createServer(http.handler)`, `app.use(http.handler)`. The
   * paths stay the same: `/api/v1/…`, `/livez`.
   */
  readonly handler: (request: IncomingMessage, response: ServerResponse) => void
  /**
   * For the `upgrade` event of such a server, so that clients can use `connect`: `server.on('upgrade',
   * http.upgrade)`.
   */
  readonly upgrade: (request: IncomingMessage, socket: Duplex, head: Buffer) => void
  /** The OpenAPI document. */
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

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    http: typeof http
  }
}
