/** Options in the config under `plugins.http`. */
import { optionsSchema } from '../../core/plugin.ts'

export interface HttpOptions {
  /** TCP port; 0 selects any free port. Default 4000. */
  readonly port?: number | undefined
  /** Address to listen on. Default 127.0.0.1. Any address except loopback requires the plugin `auth`, or `insecure`. */
  readonly host?: string | undefined
  /**
   * URL at which clients reach the API of this node, such as `https://n1.example.com:4000`, or `https://example.com/n1`
   * behind a proxy. Other nodes use it in redirects to the leader (307). Default: the address on which the node listens, if peers can derive it.
   */
  readonly advertise?: string | undefined
  /** False opens no port: the application mounts `handler` in its own server. Default true. */
  readonly listen?: boolean | undefined
  /** Allows `host` to be reachable from other machines without authentication. Default false. */
  readonly insecure?: boolean | undefined
  /** PEM files, read again when they change. With `ca`, only clients with a certificate signed by it are accepted. */
  readonly tls?: { readonly cert: string; readonly key: string; readonly ca?: string | undefined } | undefined
  /** Origins whose pages may use the API, such as `https://console.example.com`. Default none. */
  readonly corsOrigins?: readonly string[] | undefined
  /**
   * Names that the `Host` of a request may have, such as `localhost`; IP addresses are always accepted. Protects a node
   * without auth against DNS rebinding. Default: any name.
   */
  readonly allowedHosts?: readonly string[] | undefined
  /** Maximum requests per window for one valid token, or one address without a token; 0 means no limit. Default 0. */
  readonly rateLimit?: number | undefined
  /** Length of the window of `rateLimit`, in ms. Default 1000. */
  readonly rateWindowMs?: number | undefined
  /** Maximum size of a request body, in bytes. Default 16 MiB. */
  readonly bodyBytes?: number | undefined
  /** Maximum number of open connections; the first request on a further one is refused with 503. Default 1024. */
  readonly connections?: number | undefined
  /**
   * Time in ms after which an idle connection is closed. It must be longer than the idle timeout of a load balancer in
   * front of the node. Default 75000.
   */
  readonly keepAliveMs?: number | undefined
  /** Maximum number of requests in progress; further ones are refused with 503. Default 4096. */
  readonly requests?: number | undefined
  /** Maximum number of streaming responses that one client can read at once. Default 16. */
  readonly streams?: number | undefined
  /** Serves the documentation page of the API at `/api/docs`. Default true. */
  readonly docs?: boolean | undefined
}

export interface HttpConfig {
  readonly port: number
  readonly host: string
  readonly advertise?: string | undefined
  readonly listen: boolean
  readonly insecure: boolean
  readonly tls?: { readonly cert: string; readonly key: string; readonly ca?: string } | undefined
  readonly corsOrigins: readonly string[]
  readonly allowedHosts?: readonly string[] | undefined
  readonly rateLimit: number
  readonly rateWindowMs: number
  readonly bodyBytes: number
  readonly connections: number
  readonly keepAliveMs: number
  readonly requests: number
  readonly streams: number
  readonly docs: boolean
}

const file = (description: string, variable: string) =>
  ({ type: 'string', minLength: 1, description, 'x-path': true, 'x-env': variable }) as const

export const options = optionsSchema<HttpOptions, HttpConfig>({
  title: 'HttpOptions',
  type: 'object',
  description: 'The HTTP API.',
  additionalProperties: false,
  properties: {
    port: {
      type: 'integer',
      description: 'TCP port; 0 selects any free port.',
      minimum: 0,
      maximum: 65_535,
      default: 4000,
      'x-env': 'CONCORD_HTTP_LISTEN_PORT',
    },
    host: {
      type: 'string',
      description:
        'Address to listen on. Any address except loopback requires the plugin `auth`, or `insecure`.',
      minLength: 1,
      default: '127.0.0.1',
      'x-env': 'CONCORD_HTTP_HOST',
    },
    advertise: {
      type: 'string',
      description:
        'URL at which clients reach the API of this node. Default: the address on which it listens, if peers can derive it.',
      pattern: '^https?://[^/\\s?#]+(/[^/\\s?#]+)*$',
      'x-expected': 'a URL such as "https://n1.example.com:4000" or "https://example.com/n1"',
      'x-env': 'CONCORD_HTTP_ADVERTISE',
    },
    listen: {
      type: 'boolean',
      description: 'False opens no port: the application mounts the handler in its own server.',
      default: true,
      'x-env': 'CONCORD_HTTP_LISTEN',
    },
    insecure: {
      type: 'boolean',
      description: 'Allows `host` to be reachable from other machines without authentication.',
      default: false,
      'x-env': 'CONCORD_HTTP_INSECURE',
    },
    tls: {
      type: 'object',
      description:
        'PEM files, read again when they change. With `ca`, only clients with a certificate signed by it are accepted.',
      additionalProperties: false,
      required: ['cert', 'key'],
      properties: {
        cert: file(
          'Certificate of this node, followed by intermediate certificates.',
          'CONCORD_HTTP_TLS_CERT',
        ),
        key: file('Private key of the certificate.', 'CONCORD_HTTP_TLS_KEY'),
        ca: file('Authority that must have signed the certificates of clients.', 'CONCORD_HTTP_TLS_CA'),
      },
    },
    corsOrigins: {
      type: 'array',
      description: 'Origins whose pages may use the API.',
      items: {
        type: 'string',
        pattern: '^(\\*|https?://[^/*\\s]+)$',
        'x-expected': 'an origin such as "https://console.example.com", or "*" for all',
      },
      default: [],
    },
    allowedHosts: {
      type: 'array',
      description: 'Names that the `Host` of a request may have, besides IP addresses. Default: any name.',
      items: {
        type: 'string',
        pattern: '^[A-Za-z0-9_.-]+$',
        'x-expected': 'a host name without a port, such as "localhost"',
      },
    },
    rateLimit: {
      type: 'integer',
      description:
        'Maximum requests per window for one valid token, or one address without a token; 0 means no limit.',
      minimum: 0,
      default: 0,
      'x-env': 'CONCORD_HTTP_RATE_LIMIT',
    },
    rateWindowMs: {
      type: 'integer',
      description: 'Length of the window of `rateLimit`.',
      minimum: 10,
      maximum: 3_600_000,
      default: 1000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_HTTP_RATE_WINDOW_MS',
    },
    bodyBytes: {
      type: 'integer',
      description: 'Maximum size of a request body. A value of 1 MiB may be larger as JSON.',
      minimum: 1024,
      maximum: 64 * 1024 * 1024,
      default: 16 * 1024 * 1024,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_HTTP_BODY_BYTES',
    },
    connections: {
      type: 'integer',
      description:
        'Maximum number of open connections; the first request on a further one is refused with 503.',
      minimum: 1,
      default: 1024,
      'x-env': 'CONCORD_HTTP_CONNECTIONS',
    },
    keepAliveMs: {
      type: 'integer',
      description:
        'Time after which an idle connection is closed. It must be longer than the idle timeout of a load balancer in front of the node.',
      minimum: 1000,
      maximum: 3_600_000,
      default: 75_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_HTTP_KEEP_ALIVE_MS',
    },
    requests: {
      type: 'integer',
      description: 'Maximum number of requests in progress; further ones are refused with 503.',
      minimum: 1,
      default: 4096,
      'x-env': 'CONCORD_HTTP_REQUESTS',
    },
    streams: {
      type: 'integer',
      description: 'Maximum number of streaming responses that one client can read at once.',
      minimum: 1,
      default: 16,
      'x-env': 'CONCORD_HTTP_STREAMS',
    },
    docs: {
      type: 'boolean',
      description: 'Serves the documentation page of the API at `/api/docs`.',
      default: true,
      'x-env': 'CONCORD_HTTP_DOCS',
    },
  },
})
